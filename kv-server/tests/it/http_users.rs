//! Users at the HTTP port of a real node.

use kv_client::api::{AuthChange, ROOT};

use crate::support::http::request_with;
use crate::support::http_users::change;
use crate::support::process::{Client, address, free_ports, single};

/// The counterpart for the UDP port is in `peer_port.rs`.
#[tokio::test]
async fn each_method_of_etcd_refuses_a_stranger_unless_it_is_listed_as_open() {
    // They change nothing, and show no stored key, value or user.
    const OPEN: [&str; 3] = ["auth/authenticate", "health/check", "health/watch"];
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let _node = single(port, folder.path()).args(["--http", &address(port).to_string()]).spawn().unwrap();
    client.put(port, "k", "v").await;
    for step in [
        AuthChange::AddUser { name: ROOT.to_owned(), password: None },
        AuthChange::GrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() },
        AuthChange::Enable,
    ] {
        change(&client, port, step).await;
    }

    let mut served = Vec::new();
    for path in kv_http::testing::ETCD_PATHS.iter().filter(|path| !OPEN.contains(path)) {
        let (status, answer) = request_with(&client, port, "POST", &format!("/v3/{path}"), "", "{}").await;
        if !answer.contains("user name is empty") {
            served.push(format!("{path}: {status} {answer}"));
        }
    }
    assert!(served.is_empty(), "{served:#?}");
}
