//! Processes whose UDP ports take no requests of clients.

use std::fs;

use kv_client::api::KvError;
use kv_client::{Outcome, Reason, Refusal};

use crate::support::http::request;
use crate::support::process::{Client, address, free_ports, member};

#[tokio::test]
async fn clients_are_refused_and_the_nodes_still_serve_each_other() {
    let client = Client::start();
    let (port, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let start = |id: u16| {
        let http = address(port + id - 1).to_string();
        let mut command = member(port, id, folder.path());
        command.args(["--members-only", "--replace-lost", "--http", &http]).spawn().unwrap()
    };
    let mut nodes = [1, 2, 3].map(start);
    let wait_for_vote = async |port: u16| {
        client.leader(port).await;
        let is_ready = async || (request(&client, port, "GET", "/readyz", "").await.0 == 200).then_some(());
        client.eventually("a ready voter", is_ready).await;
    };
    for port in port..port + 3 {
        wait_for_vote(port).await;
    }

    let library = client.library(&[port]);
    let reason = format!(
        "this UDP port is for members only: use etcdctl or another etcd client with http://{}",
        address(port)
    );
    let denied = Refusal::Node(KvError::Denied { reason });
    assert_eq!(library.get("k").await.unwrap_err(), denied);
    assert_eq!(library.put("k", "v").await, Outcome::NotCommitted(Reason::Refused(denied)));

    // For these requests, the node is a client itself.
    let (status, answer) = request(&client, port, "PUT", "/flows/o1?kind=order/1", "4").await;
    assert_eq!(status, 200, "{answer}");
    let url = format!("http://{}", address(port + 2));
    let members = async || request(&client, port, "POST", "/v3/cluster/member/list", "{}").await.1;
    client.eventually("the URL of node 3", async || members().await.contains(&url).then_some(())).await;
    nodes[2].kill().await.unwrap();
    fs::remove_dir_all(folder.path().join("node3")).unwrap();
    nodes[2] = start(3);
    wait_for_vote(port + 2).await;
}
