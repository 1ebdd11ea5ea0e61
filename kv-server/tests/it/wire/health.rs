//! Probes of health, and metrics.

use kv_server::server::LocalServer;

use crate::support::cluster::{Cluster, on_cluster};
use crate::support::wire::{Port, on_leader_of_three, on_port};

/// Returns the status and the body of a probe.
async fn probe(port: &Port, path: &str) -> (u16, String) {
    let answer = port.plain("GET", path, "").await;
    (answer.status.as_u16(), answer.text().to_owned())
}

#[test]
fn checks_have_the_names_and_parameters_of_etcd() {
    on_port(async |port: Port| {
        let all = "[+]data_corruption ok\n[+]serializable_read ok\n\
            [+]linearizable_read ok\n[+]non_learner ok\nok\n";
        for (path, body) in [
            ("/readyz?verbose", all),
            ("/readyz?exclude=unknown&exclude=", "ok\n"),
            ("/readyz/non_learner", "ok\n"),
            ("/livez?verbose=false", "[+]serializable_read ok\nok\n"),
            ("/livez?verbose&exclude=serializable%5Fread", "ok\n"),
            ("/livez/serializable_read?verbose&exclude=serializable_read", "[+]serializable_read ok\nok\n"),
        ] {
            assert_eq!(probe(&port, path).await, (200, body.to_owned()), "{path}");
        }
        for path in ["/livez/", "/livez/linearizable_read", "/readyz/unknown", "/readyzz", "/health/x"] {
            assert_eq!(probe(&port, path).await.0, 404, "{path}");
        }
    });
}

#[test]
fn a_node_without_a_leader_passes_the_checks_of_itself() {
    on_leader_of_three(async |port: Port| {
        port.lose_leader().await;
        for (path, status) in [
            ("/health?exclude=NOSPACE&serializable=true", 200),
            ("/health?serializable=false", 503),
            ("/readyz?exclude=data_corruption&exclude=linearizable_read", 200),
            ("/readyz/serializable_read", 200),
            ("/readyz/linearizable_read", 503),
        ] {
            assert_eq!(probe(&port, path).await.0, status, "{path}");
        }
        assert_eq!(probe(&port, "/health").await.1, r#"{"health":"false","reason":"RAFT NO LEADER"}"#);
        let (_, report) = probe(&port, "/readyz").await;
        assert!(report.contains("[+]serializable_read ok\n[-]linearizable_read failed: "), "{report}");
        assert!(report.contains("it must be a member, and a majority must run"), "{report}");
    });
}

#[test]
fn health_is_told_to_load_balancers() {
    on_leader_of_three(async |port: Port| {
        for (path, expected) in
            [("/livez", "ok\n"), ("/readyz", "ok\n"), ("/health", r#"{"health":"true","reason":""}"#)]
        {
            assert_eq!(port.plain("GET", path, "").await.text(), expected);
        }
        port.lose_leader().await;
        for (path, status) in [("/livez", 200), ("/readyz", 503), ("/health", 503)] {
            assert_eq!(port.plain("GET", path, "").await.status, status, "{path}");
        }
    });
}

#[test]
fn a_node_without_the_data_is_alive_and_answers_no_read() {
    on_cluster(1, 3, async |cluster: Cluster| {
        cluster.session_of_leader().await;
        cluster.crash(1);
        cluster.wipe(1);
        cluster.start(1).await;
        let port = Port::open(cluster, 0, |_| {});

        assert_eq!(probe(&port, "/livez").await.0, 200);
        for path in
            ["/health?serializable=true", "/readyz/serializable_read", "/kv/k?stale", "/cluster", "/whoami"]
        {
            assert_eq!(probe(&port, path).await.0, 503, "{path}");
        }
    });
}

#[test]
fn a_node_is_alive_while_it_starts_but_not_while_it_hangs() {
    on_cluster(1, 1, async |cluster: Cluster| {
        cluster.leader(&[1]).await;
        // The port has its own runtime, so that it answers while the node is paused.
        let node = LocalServer::new(cluster.clock.clone(), None);
        let port = Port::serve(cluster.clock.clone(), node, cluster.clone(), 0, |_| {});
        assert_eq!(probe(&port, "/livez").await.0, 200);

        port.node.start(&cluster.server(1));
        assert_eq!(probe(&port, "/livez").await.0, 200);
        cluster.world.pause(1);
        let (status, report) = probe(&port, "/livez").await;
        assert!(status == 503 && report.starts_with("[-]serializable_read failed: "), "{status} {report}");
        cluster.world.resume(1);
    });
}

#[test]
fn metrics_have_those_of_the_node_and_end_once() {
    on_port(async |port: Port| {
        port.plain("GET", "/kv/%3Cb%3E", "").await;
        port.plain("GET", "/no-such-path", "").await;
        let (_, text) = probe(&port, "/metrics").await;
        assert!(text.starts_with("up 1\n") && text.ends_with("\n# EOF\n"), "{text}");
        assert!(text.contains("kv_http_requests_total{api=\"plain\",status=\"404\"} 2\n"), "{text}");
        assert!(text.contains("kv_http_request_seconds_count{api=\"plain\"} 2\n"), "{text}");
    });
}
