//! Tests of the members as clients see them: through the library in a simulation, and through etcd's API of processes.

use kv_client::api::{MemberChange, RosterChange, RosterError};
use rpc_core::rpc::CallError;
use serde_json::{Value, json};

use crate::support::cluster::{ALL, Cluster, on_cluster};
use crate::support::http::request;
use crate::support::process::{Client, address, free_ports, kv_server, single};

fn adding(url: &str) -> RosterChange {
    RosterChange::Add { peer_urls: vec![url.to_owned()], learner: true }
}

#[test]
fn every_node_lists_a_change_at_once_and_a_replaced_member_keeps_its_id() {
    on_cluster(1, 3, async |cluster: Cluster| {
        cluster.leader(&ALL).await;
        let library = cluster.library();
        let id = library.roster_change(adding("https://127.0.0.1:2380")).await.unwrap().id;
        for node in ALL {
            assert_eq!(cluster.port(node).roster().await.unwrap().get(id).unwrap().node, None);
        }
        let invalid = library.roster_change(adding("https://nowhere")).await;
        assert!(matches!(invalid, Err(CallError::Method(RosterError::Invalid { .. }))), "{invalid:?}");

        cluster.crash(3);
        cluster.wipe(3);
        cluster.start(3).await;
        cluster.server(3).refused().await;
        let node = library.member_change(MemberChange::Replace { old: 3, address: None }).await.unwrap().id;
        assert_eq!(library.roster().await.unwrap().find("3").unwrap().node, Some(node));
        let port = cluster.port(3);
        port.roster().await.unwrap();
        assert_eq!(port.view().await.unwrap().id, 3);

        // Operators need the list most when there is no quorum.
        cluster.crash(1);
        cluster.crash(2);
        assert_eq!(port.roster().await.unwrap().members.len(), 4);
    });
}

/// Calls a method of etcd's API, and returns the answer or the error.
async fn etcd(client: &Client, port: u16, method: &str, body: Value) -> Value {
    let (_, answer) = request(client, port, "POST", &format!("/v3/{method}"), &body.to_string()).await;
    let (_, body) = answer.split_once("\r\n\r\n").expect("an answer has a head");
    serde_json::from_str(body).expect("the body is JSON")
}

#[tokio::test]
async fn a_member_joins_as_kubeadm_makes_it() {
    let client = Client::start();
    let (first, folder) = (free_ports(2), tempfile::tempdir().unwrap());
    let second = first + 1;
    let [one, two] = [first, second].map(|port| address(port).to_string());
    let mut founder = single(first, &folder.path().join("a"));
    founder.args(["--name", "a", "--http", &one, "--peer-advertise", &format!("https://{one}")]);
    let _founder = founder.spawn().unwrap();
    client.put(first, "k", "v").await;

    let peer_urls = json!([format!("https://{two}")]);
    let added =
        etcd(&client, first, "cluster/member/add", json!({"peerURLs": peer_urls, "isLearner": true})).await;
    let id = &added["member"]["ID"];
    assert_eq!(added["member"], json!({"ID": id, "peerURLs": peer_urls, "isLearner": true}));
    assert_eq!(added["members"][0]["name"], "a");
    assert_eq!(added["members"][0]["peerURLs"], json!([format!("https://{one}")]));
    let again = etcd(&client, first, "cluster/member/add", json!({"peerURLs": peer_urls})).await;
    assert_eq!(again["message"], "etcdserver: Peer URLs already exists");
    let promote = async || etcd(&client, first, "cluster/member/promote", json!({"ID": id})).await;
    let not_in_sync = "etcdserver: can only promote a learner member which is in sync with leader";
    assert_eq!(promote().await["message"], not_in_sync);

    let client_urls = [format!("http://{two}"), format!("http://b.example:{second}")];
    let mut joiner = kv_server(&["run", "--id", "1", "--members", &format!("1={two},2={one}"), "--join"]);
    joiner.args(["--name", "b", "--http", &two, "--http-advertise", &client_urls.join(",")]);
    let _joiner = joiner.arg("--data").arg(folder.path().join("b")).spawn().unwrap();
    let is_started = async || {
        let listed = etcd(&client, first, "cluster/member/list", json!({})).await["members"][1].clone();
        (listed["name"] == "b").then_some(listed)
    };
    let expected =
        json!({"ID": id, "name": "b", "peerURLs": peer_urls, "clientURLs": client_urls, "isLearner": true});
    assert_eq!(client.eventually("a started member", is_started).await, expected);
    assert_eq!(etcd(&client, second, "kv/range", json!({"key": "aw=="})).await["kvs"][0]["value"], "dg==");
    let status = etcd(&client, second, "maintenance/status", json!({})).await;
    assert_eq!((&status["header"]["member_id"], &status["isLearner"]), (id, &json!(true)));
    let (code, report) = request(&client, second, "GET", "/readyz", "").await;
    assert!(code == 503 && report.contains("[-]non_learner failed: not supported for learner"), "{report}");

    // A busy machine may delay the learner, and kubeadm repeats the request too.
    let is_promoted = async || Some(promote().await).filter(|answer| answer["message"] != not_in_sync);
    assert_eq!(client.eventually("a promotion", is_promoted).await["members"][1]["isLearner"], Value::Null);
    assert_eq!(promote().await["message"], "etcdserver: can only promote a learner member");
    let leads = async || {
        etcd(&client, first, "maintenance/transfer-leadership", json!({"targetID": id})).await;
        (etcd(&client, second, "maintenance/status", json!({})).await["leader"] == *id).then_some(())
    };
    client.eventually("the new leader", leads).await;

    let urls = json!([format!("http://{two}"), "http://127.0.0.1:1"]);
    let updated = etcd(&client, first, "cluster/member/update", json!({"ID": id, "peerURLs": urls})).await;
    assert_eq!(updated["members"][1]["peerURLs"], urls);
    let left = etcd(&client, second, "cluster/member/remove", json!({"ID": "1"})).await;
    assert_eq!((&left["members"][0]["ID"], &left["members"][1]), (id, &Value::Null), "{left}");
}
