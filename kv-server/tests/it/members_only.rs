//! Processes whose UDP ports take no requests of clients.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kv_client::api::{AuthChange, KvError, ROOT};
use kv_client::{Outcome, Reason, Refusal};
use tokio::process::Command;

use crate::support::http::request;
use crate::support::http_users::change;
use crate::support::process::{Client, address, free_ports, member, single};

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

/// Returns the command for a node without a key, whose `members_only` has its default.
fn with_defaults(port: u16, data: &Path) -> Command {
    let mut command = single(port, data);
    command.env_remove("KV_MEMBERS_ONLY").args(["--http", &address(port).to_string()]);
    command
}

fn assert_names_both_ways_out(refusal: impl std::fmt::Debug) {
    let text = format!("{refusal:?}");
    assert!(text.contains("--key-file") && text.contains("--members-only=false"), "{text}");
}

#[tokio::test]
async fn authentication_closes_a_port_without_a_key_and_locks_out_no_client_that_turns_it_on() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let mut node = with_defaults(port, folder.path()).spawn().unwrap();
    client.put(port, "k", "v").await;
    change(&client, port, AuthChange::AddUser { name: ROOT.to_owned(), password: None }).await;
    change(&client, port, AuthChange::GrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() }).await;

    let library = client.library(&[port]);
    assert_names_both_ways_out(library.change_auth(AuthChange::Enable).await.unwrap_err());
    library.get("k").await.unwrap();

    assert_eq!(request(&client, port, "POST", "/v3/auth/enable", "{}").await.0, 200);
    assert_names_both_ways_out(library.get("k").await.unwrap_err());
    assert_names_both_ways_out(library.put("k", "w").await);
    assert_names_both_ways_out(library.change_auth(AuthChange::Disable).await.unwrap_err());

    client.stop("TERM", &mut node).await;
    let _node = with_defaults(port, folder.path()).arg("--members-only=false").spawn().unwrap();
    client.put(port, "k", "w").await;
}

#[tokio::test]
async fn a_token_closes_a_port_without_a_key() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let token = folder.path().join("token");
    fs::write(&token, "secret").unwrap();
    fs::set_permissions(&token, Permissions::from_mode(0o600)).unwrap();
    let mut command = with_defaults(port, &folder.path().join("data"));
    let _node = command.arg("--http-token-file").arg(token).spawn().unwrap();

    client.leader(port).await;
    assert_names_both_ways_out(client.library(&[port]).get("k").await.unwrap_err());
}
