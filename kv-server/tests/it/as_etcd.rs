//! The server as a process with the name and the flags of `etcd`, and its messages to systemd.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use tokio::net::UnixDatagram;
use tokio::process::Command;

use crate::http::request;
use crate::process::{Client, DEADLINE, free_ports, kv_server, lines, member};

const READY: &str = "ready to serve client requests";
/// The key `a` with the value `b`.
const PAIR: &str = r#"{"key":"YQ==","value":"Yg=="}"#;

/// Returns the command for a node that has its clients at `port`, and its peers at the next one.
fn etcd(name: &str, port: u16, folder: &Path) -> Command {
    let mut command = kv_server(&["etcd", "-name", name, "--log-level=info"]);
    command.arg("--data-dir").arg(folder.join(name));
    command.arg(format!("--listen-client-urls=http://localhost:{port}"));
    command.env("ETCD_LISTEN_PEER_URLS", format!("http://127.0.0.1:{}", port + 1));
    command.stderr(Stdio::piped());
    command
}

async fn message(client: &Client, systemd: &UnixDatagram) -> String {
    let mut buffer = [0; 64];
    let size = client.runtime.timeout(DEADLINE, systemd.recv(&mut buffer)).await.unwrap().unwrap();
    String::from_utf8_lossy(&buffer[..size]).into_owned()
}

#[tokio::test]
async fn under_the_name_etcd_it_reports_the_version_that_it_serves() {
    let (client, port, folder) = (Client::start(), free_ports(2), tempfile::tempdir().unwrap());
    let link = folder.path().join("etcd");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_kv-server"), &link).unwrap();
    let output =
        String::from_utf8(Command::new(link).arg("--version").output().await.unwrap().stdout).unwrap();
    let version = output.lines().next().unwrap().strip_prefix("etcd Version: ").unwrap();

    let mut node = etcd("a", port, folder.path()).spawn().unwrap();
    let (_, served) = request(&client, port, "GET", "/version", "").await;
    assert!(version.starts_with("3.6.") && served.contains(&format!("\"{version}\"")), "{output} {served}");
    client.stop("TERM", &mut node).await;
}

#[tokio::test]
async fn a_node_is_ready_when_it_says_so_and_keeps_clients_off_its_peer_port() {
    let (client, port, folder) = (Client::start(), free_ports(2), tempfile::tempdir().unwrap());
    let (socket, log) = (folder.path().join("notify"), folder.path().join("log"));
    let systemd = UnixDatagram::bind(&socket).unwrap();
    let mut command = etcd("a", port, folder.path());
    command.env("NOTIFY_SOCKET", socket).args(["--snapshot-count", "5", "--log-outputs"]).arg(&log);
    let mut node = command.spawn().unwrap();

    assert_eq!(message(&client, &systemd).await, "READY=1");
    assert_eq!(request(&client, port, "GET", "/health", "").await.0, 200);
    assert_eq!(request(&client, port, "POST", "/v3/kv/put", PAIR).await.0, 200);
    let get = kv_client::api::GetRequest {
        key: "a".into(),
        consistency: kv_client::api::Consistency::Linearizable,
    };
    assert!(client.status(port + 1).await.is_some());
    assert!(client.at(port + 1).get(get).timeout(DEADLINE).await.is_err());

    client.stop("TERM", &mut node).await;
    assert_eq!(message(&client, &systemd).await, "STOPPING=1");
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("no effect here: --snapshot-count\n") && log.contains(READY), "{log}");
}

#[tokio::test]
async fn run_is_ready_for_systemd_without_a_quorum() {
    let (client, port, folder) = (Client::start(), free_ports(3), tempfile::tempdir().unwrap());
    let socket = folder.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    let mut node = member(port, 1, folder.path()).env("NOTIFY_SOCKET", socket).spawn().unwrap();
    assert_eq!(message(&client, &systemd).await, "READY=1");
    client.stop("TERM", &mut node).await;
}

#[tokio::test]
async fn with_data_the_initial_cluster_no_longer_counts() {
    let (client, port, folder) = (Client::start(), free_ports(4), tempfile::tempdir().unwrap());
    let entry = |name, port: u16| format!("{name}=http://127.0.0.1:{}", port + 1);
    let both = format!("--initial-cluster={},{}", entry("b", port + 2), entry("a", port));
    let mut first = etcd("a", port, folder.path()).arg(&both).spawn().unwrap();
    let mut second = etcd("b", port + 2, folder.path()).arg(&both).spawn().unwrap();
    client.line_with(&mut lines(second.stderr.take()), READY).await;
    assert_eq!(request(&client, port + 2, "POST", "/v3/kv/put", PAIR).await.0, 200);
    client.stop("TERM", &mut second).await;

    // Alone, `b` would be the first member, and might make a key that `a` does not have.
    let mut with_tls = etcd("b", port + 2, folder.path());
    with_tls.env("ETCD_LISTEN_PEER_URLS", format!("https://127.0.0.1:{}", port + 3));
    client.refused(with_tls, 2, &["ETCD_LISTEN_PEER_URLS", "--peer-cert-file", "kv-server keygen"]).await;
    let mut second = etcd("b", port + 2, folder.path()).spawn().unwrap();
    client.line_with(&mut lines(second.stderr.take()), READY).await;
    let (_, found) = request(&client, port + 2, "POST", "/v3/kv/range", r#"{"key":"YQ=="}"#).await;
    assert!(found.contains("Yg=="), "{found}");
    client.stop("TERM", &mut second).await;

    fs::remove_dir_all(folder.path().join("b")).unwrap();
    let mut lost = etcd("b", port + 2, folder.path());
    lost.arg(&both);
    let (code, said) = client.failure(lost).await;
    assert!(code == 1 && said.contains("etcdctl member add b --peer-urls"), "{code}: {said}");
    client.stop("TERM", &mut first).await;
}

#[tokio::test]
async fn a_damaged_folder_of_etcd_is_refused_and_left_as_it_is() {
    let (client, folder) = (Client::start(), tempfile::tempdir().unwrap());
    fs::create_dir_all(folder.path().join("a/member/snap")).unwrap();
    fs::write(folder.path().join("a/member/snap/db"), "").unwrap();
    let mut command = etcd("a", free_ports(2), folder.path());
    command.arg("--peer-auto-tls");
    client.refused(command, 1, &["cannot be taken over, and is unchanged", "restore a snapshot"]).await;
    assert_eq!(fs::read_dir(folder.path().join("a")).unwrap().count(), 1);
}
