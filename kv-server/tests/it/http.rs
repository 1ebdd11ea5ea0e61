//! Tests of the HTTP port of `kv-server run` and `kv-server dev`.

use std::net::TcpListener;

use kv_client::api::VALUE_SIZE_MAX;
use tokio::io::{AsyncReadExt, BufReader};
use tokio::net::TcpStream;

use crate::support::http::{connect_with, request};
use crate::support::process::{Client, address, free_ports, kv_server, single};

/// Sends the head of a request to an HTTP port as soon as it is open.
async fn connect(client: &Client, port: u16, method: &str, path: &str, size: usize) -> TcpStream {
    connect_with(client, port, method, path, "", size).await
}

#[tokio::test]
async fn a_node_serves_http_until_it_stops() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let http = address(port).to_string();
    let mut node = single(port, folder.path()).args(["--http", &http]).spawn().unwrap();
    client.put(port, "k", "v").await;
    let (status, answer) = request(&client, port, "GET", "/kv/k", "").await;
    assert!(status == 200 && answer.ends_with("\r\n\r\nv"), "{status}{answer}");
    // The limit of a value is that of the other clients.
    let value = "x".repeat(VALUE_SIZE_MAX);
    assert_eq!(request(&client, port, "PUT", "/kv/large", &value).await.0, 200);
    assert_eq!(request(&client, port, "PUT", "/kv/large", &format!("{value}x")).await.0, 413);
    let (_, members) = request(&client, port, "POST", "/v3/cluster/member/list", "{}").await;
    assert!(members.contains(&format!("\"clientURLs\":[\"http://{http}\"]")), "{members}");

    // Neither an open watch nor an idle connection delays the end of the node.
    let mut watch = BufReader::new(connect(&client, port, "GET", "/watch/k", 0).await);
    let _idle = TcpStream::connect(&http).await.unwrap();
    let mut first = [0; 12];
    watch.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 200");
    client.stop("TERM", &mut node).await;
    let mut rest = Vec::new();
    watch.read_to_end(&mut rest).await.unwrap();
    assert!(TcpStream::connect(&http).await.is_err(), "the port has ended with the node");
}

#[tokio::test]
async fn a_taken_http_port_is_one_sentence_and_leaves_no_folder() {
    let client = Client::start();
    let taken = TcpListener::bind(address(0)).unwrap();
    let http = taken.local_addr().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let mut command = single(free_ports(1), &data);
    command.args(["--http", &http.to_string()]);
    let (code, said) = client.failure(command).await;
    let expected = format!("kv-server: the HTTP port {http} cannot be opened: another program uses it\n");
    assert_eq!((code, said), (1, expected));

    let port = http.port().to_string();
    let mut command = kv_server(&["dev", "--nodes", "1", "--port", &free_ports(1).to_string()]);
    command.args(["--http-port", &port, "--data"]).arg(&data);
    client.refused(command, 1, &[&format!("TCP port {port} of 127.0.0.1 is taken")]).await;
    assert!(!data.exists());
}

#[cfg(feature = "http")]
#[tokio::test]
async fn the_limits_of_requests_are_settings_and_a_range_can_be_streamed() {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let http = address(port).to_string();
    let limits = ["--max-txn-ops", "200", "--max-request-bytes", "400KB"];
    let mut node = single(port, folder.path()).args(["--http", &http]).args(limits).spawn().unwrap();
    client.put(port, "a", "1").await;
    let puts = async |count: usize, size: usize| {
        let value = STANDARD.encode(vec![0; size]);
        let put =
            |number| json!({"request_put": {"key": STANDARD.encode(format!("k{number}")), "value": value}});
        let body = json!({"success": (0..count).map(put).collect::<Vec<_>>()}).to_string();
        request(&client, port, "POST", "/v3/kv/txn", &body).await
    };
    assert!(puts(201, 1).await.1.contains("too many operations in txn request"));
    assert!(puts(200, 2_100).await.1.contains("request is too large"));
    assert_eq!(puts(200, 1_900).await.0, 200);
    let range = r#"{"key":"aw==","range_end":"bA==","limit":199}"#;
    let (_, streamed) = request(&client, port, "POST", "/v3/kv/rangestream", range).await;
    let count = |text: &str| streamed.matches(text).count();
    assert_eq!((count("range_response"), count("mod_revision"), count("cluster_id")), (2, 199, 1));
    let last = streamed.rsplit("range_response").next().unwrap();
    assert!(last.contains("cluster_id") && last.contains(r#""more":true,"count":"200""#));
    client.stop("TERM", &mut node).await;
}
