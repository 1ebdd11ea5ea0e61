//! Metrics of `kv-server run`, and their page.

use std::collections::BTreeMap;

use expect_test::expect_file;

use crate::support::http::request;
use crate::support::metrics::{samples, total};
use crate::support::process::{Client, address, free_ports, member, single};

/// Line of the page below which everything is generated. `UPDATE_EXPECT=1 cargo test` rewrites it.
const GENERATED: &str = "<!-- The rest of this page is generated: see CONTRIBUTING.md. -->\n";

/// Returns the tables for the manual, from the lines `# HELP` and `# TYPE`.
fn tables(text: &str) -> String {
    let described = |kind: &str| -> BTreeMap<&str, &str> {
        text.lines().filter_map(|line| line.strip_prefix(kind)?.split_once(' ')).collect()
    };
    let helps = described("# HELP ");
    let head = "| metric | type | meaning |\n| --- | --- | --- |\n";
    let mut own = format!("\n## The store's own metrics\n\n{head}");
    let mut of_etcd = format!("\n## With etcd's names\n\n{head}");
    for (name, kind) in described("# TYPE ") {
        let suffix = if kind == "counter" { "_total" } else { "" };
        let is_of_etcd = name.starts_with("etcd_") || name.starts_with("grpc_");
        let table = if is_of_etcd { &mut of_etcd } else { &mut own };
        table.push_str(&format!("| `{name}{suffix}` | {kind} | {} |\n", helps[name].trim_end_matches('.')));
    }
    own + &of_etcd
}

#[tokio::test]
async fn the_manual_has_the_metrics_of_a_node() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let mut node = single(port, folder.path()).args(["--http", &address(port).to_string()]).spawn().unwrap();
    client.put(port, "k", "v").await;
    // The port counts a request after its answer.
    assert_eq!(request(&client, port, "GET", "/readyz", "").await.0, 200);
    let (_, answer) = request(&client, port, "GET", "/metrics", "").await;
    let (head, text) = answer.split_once("\r\n\r\n").unwrap();
    assert!(head.contains("application/openmetrics-text") && text.ends_with("\n# EOF\n"), "{answer}");

    // The page includes the usage of the process, which only Linux reports.
    if cfg!(all(target_os = "linux", not(kv_portable))) {
        let page = expect_file!["../../../docs/reference/metrics.md"];
        let written = page.data();
        let (written, _) = written.split_once(GENERATED).unwrap();
        page.assert_eq(&[written, GENERATED, &tables(text)].concat());
    }

    let samples = samples(text);
    let committed = r#"kv_requests_total{method="write",code="committed",outcome="committed"}"#;
    assert_eq!(samples.get(committed), Some(&1.0), "{text}");
    assert_eq!(samples[r#"kv_request_seconds_count{method="write"}"#], 1.0);
    assert_eq!((samples["kv_ready"], samples["etcd_server_has_leader"]), (1.0, 1.0));
    assert_eq!((samples["kv_raft_elections_total"], samples["kv_raft_leader_changes_total"]), (1.0, 1.0));
    assert!(samples["kv_fsync_seconds_count"] > 0.0 && samples["kv_data_bytes"] > 0.0, "{text}");
    client.stop("TERM", &mut node).await;
}

#[tokio::test]
async fn keys_and_stuck_flows_are_counted() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let start = || single(port, folder.path()).args(["--http", &address(port).to_string()]).spawn().unwrap();
    let counts = async || {
        client.leader(port).await;
        let keys = total(&client, port, "kv_keys").await;
        assert_eq!(total(&client, port, "etcd_debugging_mvcc_keys_total").await, keys);
        [keys.unwrap(), total(&client, port, "kv_flows_stuck").await.unwrap()]
    };
    let mut node = start();
    for key in ["a", "a", "b", "flows/stuck/1", "flows/stuck/2", "flows/stuck0", "flows/steps/1/"] {
        client.put(port, key, "v").await;
    }
    assert_eq!(request(&client, port, "POST", "/v3/lease/grant", r#"{"TTL":600}"#).await.0, 200);
    assert_eq!(counts().await, [6.0, 2.0], "leases and earlier versions are not keys");

    // All keys from `flows/` to `flows0`.
    let flows = r#"{"key":"Zmxvd3Mv","range_end":"Zmxvd3Mw"}"#;
    assert_eq!(request(&client, port, "POST", "/v3/kv/deleterange", flows).await.0, 200);
    assert_eq!(counts().await, [2.0, 0.0]);

    client.stop("TERM", &mut node).await;
    node = start();
    client.get(port, "a").await;
    assert_eq!(request(&client, port, "GET", "/kv/a", "").await.0, 200);
    assert_eq!(counts().await, [2.0, 0.0]);
    client.stop("TERM", &mut node).await;
}

#[tokio::test]
async fn the_successor_of_a_dead_leader_reports_its_silence() {
    let client = Client::start();
    let (first, folder) = (free_ports(3), tempfile::tempdir().unwrap());
    let start = |id| {
        let http = address(first + id - 1).to_string();
        member(first, id, folder.path()).args(["--http", &http]).spawn().unwrap()
    };
    let mut nodes = [1, 2, 3].map(start);
    for port in first..first + 3 {
        client.put(port, "k", "v").await;
    }
    let dead = client.leader(first).await as u16;
    nodes[usize::from(dead) - 1].kill().await.unwrap();

    let series = format!("kv_raft_member_contact_seconds{{member=\"{dead}\"}}");
    let is_reported = async || {
        for id in (1..=3).filter(|id| *id != dead) {
            let (_, answer) = request(&client, first + id - 1, "GET", "/metrics", "").await;
            if samples(answer.split_once("\r\n\r\n").unwrap().1).get(&*series).is_some_and(|age| *age > 10.0)
            {
                return Some(());
            }
        }
        None
    };
    client.eventually("the silence that the alert waits for", is_reported).await;
}

#[tokio::test]
async fn the_metrics_port_works_without_a_port_for_clients() {
    let client = Client::start();
    let (port, folder) = (free_ports(1), tempfile::tempdir().unwrap());
    let mut node =
        single(port, folder.path()).args(["--http-metrics", &address(port).to_string()]).spawn().unwrap();
    client.put(port, "k", "v").await;
    assert_eq!(request(&client, port, "GET", "/readyz/linearizable_read", "").await.0, 200);
    assert_eq!(total(&client, port, "kv_keys").await, Some(1.0));
    assert_eq!(request(&client, port, "GET", "/kv/k", "").await.0, 404);
    client.stop("TERM", &mut node).await;
}
