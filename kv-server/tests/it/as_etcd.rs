//! The server as a process with the name and the flags of `etcd`, and its messages to systemd.

use std::fs;

use tokio::net::UnixDatagram;
use tokio::process::Command;

use crate::support::as_etcd::{PAIR, READY, etcd};
use crate::support::http::request;
use crate::support::process::{Client, DEADLINE, free_ports, member};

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
async fn a_damaged_folder_of_etcd_is_refused_and_left_as_it_is() {
    let (client, folder) = (Client::start(), tempfile::tempdir().unwrap());
    fs::create_dir_all(folder.path().join("a/member/snap")).unwrap();
    fs::write(folder.path().join("a/member/snap/db"), "").unwrap();
    let mut command = etcd("a", free_ports(2), folder.path());
    command.arg("--peer-auto-tls");
    client.refused(command, 1, &["cannot be taken over, and is unchanged", "restore a snapshot"]).await;
    assert_eq!(fs::read_dir(folder.path().join("a")).unwrap().count(), 1);
}
