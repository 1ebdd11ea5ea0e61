//! Tests of the HTTP port of `kv-server run` and `kv-server dev`.

use std::process::Stdio;

use crate::support::http::request;
use crate::support::process::{Client, free_ports, kv_server, lines};

#[tokio::test]
async fn dev_prints_the_http_address_of_each_node() {
    let client = Client::start();
    let mut command = kv_server(&["dev", "--port", &free_ports(3).to_string()]);
    let mut dev = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = lines(dev.stdout.take());
    let line = client.line_with(&mut output, "http://127.0.0.1:").await;
    let ports = line.split("http://127.0.0.1:").skip(1).map(|port| port.trim().parse::<u16>().unwrap());
    let ports: Vec<u16> = ports.collect();
    assert_eq!(ports.len(), 3, "{line}");
    client.line_with(&mut output, &format!("curl http://127.0.0.1:{}/kv/greeting", ports[0])).await;
    assert_eq!(request(&client, ports[0], "PUT", "/kv/greeting", "hello").await.0, 200);
    for port in ports {
        let (status, answer) = request(&client, port, "GET", "/kv/greeting", "").await;
        assert!(status == 200 && answer.ends_with("\r\n\r\nhello"), "{status}{answer}");
    }
    client.stop("INT", &mut dev).await;
}
