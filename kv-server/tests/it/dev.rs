//! Tests of `kv-server dev` as a process: three nodes in one command.

use std::process::Stdio;

use kv_client::api::Expect;
use kv_client::{Outcome, Reason};

use crate::support::dev::{Dev, typed};
use crate::support::process::{Client, address, bytes, free_ports, is_alive, kv_server, lines};

#[tokio::test]
async fn three_processes_serve_get_put_and_cas() {
    let client = Client::start();
    let mut dev = Dev::start(&client, None).await;
    let library = client.library(&[dev.port, dev.port + 1, dev.port + 2]);
    library.put("greeting", "hello").await.committed().unwrap();

    let is_hello = || Expect::Value(bytes("hello"));
    library.cas("greeting", is_hello(), "goodbye").await.committed().unwrap();
    let late = library.cas("greeting", is_hello(), "again").await;
    assert!(matches!(late, Outcome::NotCommitted(Reason::ConditionFailed { .. })), "{late:?}");
    for port in dev.ports() {
        assert_eq!(client.get(port, "greeting").await, Some(bytes("goodbye")));
    }
    client.stop("INT", &mut dev.child).await;
}

#[tokio::test]
async fn dev_serves_and_leaves_nothing_behind() {
    let client = Client::start();
    let mut dev = Dev::start(&client, None).await;
    assert!(dev.next.contains(&format!("--endpoints {}", address(dev.port))), "{}", dev.next);
    client.put(dev.port, "k", "v").await;
    for port in dev.ports() {
        assert_eq!(client.get(port, "k").await, Some(bytes("v")));
    }
    client.stop("INT", &mut dev.child).await;
    for (pid, folder) in &dev.nodes {
        assert!(!is_alive(*pid) && !folder.parent().unwrap().exists());
    }
}

#[tokio::test]
async fn a_node_with_a_lost_folder_is_refused_and_told_what_to_type() {
    let client = Client::start();
    let folder = tempfile::tempdir().unwrap();
    let mut dev = Dev::start(&client, Some(folder.path())).await;
    client.put(dev.port, "k", "v").await;
    let start = dev.stop(&client, 2).await;
    std::fs::remove_dir_all(&dev.nodes[1].1).unwrap();
    let mut node = typed(&start);
    let mut said = lines(node.stderr.take());
    client.line_with(&mut said, "this node's data is lost").await;
    client.line_with(&mut said, "member replace 2").await;
    client.put(dev.port, "k", "goes on").await;
    let status = client.status(dev.port + 1).await.unwrap();
    assert!(!status.ready, "{status:?}");
    client.stop("INT", &mut dev.child).await;
}

#[tokio::test]
async fn a_taken_port_leaves_nothing_behind() {
    let client = Client::start();
    let port = free_ports(3);
    let _taken = std::net::UdpSocket::bind(address(port + 2)).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let mut command = kv_server(&["dev", "--port", &port.to_string(), "--data"]);
    command.arg(&data);
    let taken = format!("UDP port {} of 127.0.0.1 is taken by another process", port + 2);
    client.refused(command, 1, &[&taken, " dev --port "]).await;
    assert!(!data.exists());
}

#[tokio::test]
async fn dev_names_the_settings_that_it_ignores() {
    let client = Client::start();
    let mut command = kv_server(&["dev", "--nodes", "1", "--port", &free_ports(1).to_string()]);
    let mut child = command.env("KV_QUOTA_FILE", "missing").stdout(Stdio::piped()).spawn().unwrap();
    let mut output = lines(child.stdout.take());
    client.line_with(&mut output, "dev ignores KV_QUOTA_FILE").await;
    client.line_with(&mut output, "ready: first write after ").await;
    client.stop("INT", &mut child).await;
}
