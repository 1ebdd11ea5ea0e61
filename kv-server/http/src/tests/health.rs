//! Health and metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Port;
use crate::limits::Limits;

#[tokio::test]
async fn metrics_have_those_of_the_node_and_end_once() {
    let metrics: crate::Metrics = Arc::new(|| "up 1\n".to_owned());
    let port = Port::with(Limits::default(), |config| config.metrics = Some(metrics));
    port.plain("GET", "/kv/%3Cb%3E", "").await;
    port.plain("GET", "/no-such-path", "").await;
    let answer = port.plain("GET", "/metrics", "").await;
    let text = answer.text();
    assert!(text.starts_with("up 1\n") && text.ends_with("\n# EOF\n"), "{text}");
    assert!(text.contains("kv_http_requests_total{api=\"plain\",status=\"404\"} 2\n"), "{text}");
    assert!(text.contains("kv_http_request_seconds_count{api=\"plain\"} 2\n"), "{text}");
}

#[tokio::test]
async fn a_node_that_is_starting_is_alive() {
    let starting = Arc::new(AtomicBool::new(true));
    let port = Port::with(Limits::default(), |config| config.starting = Arc::clone(&starting));
    port.store.state().silent = true;
    assert_eq!(port.plain("GET", "/livez", "").await.status, 200);
    starting.store(false, Ordering::Relaxed);
    let answer = port.plain("GET", "/livez", "").await;
    assert_eq!((answer.status.as_u16(), answer.text()), (503, "[-]serializable_read failed: no answer\n\n"));
}

/// As a removed member, whose reads another one answers.
#[tokio::test]
async fn a_node_that_hears_from_no_leader_is_not_ready() {
    let port = Port::open();
    {
        let mut state = port.store.state();
        (state.ready, state.phase) = (false, "running");
    }
    assert_eq!(port.plain("GET", "/kv/k", "").await.status, 404);
    let answer = port.plain("GET", "/readyz", "").await;
    assert!(answer.status == 503 && answer.text().contains("it must be a member"), "{}", answer.text());
}

/// Returns the status and the body of a probe.
async fn probe(port: &Port, path: &str) -> (u16, String) {
    let answer = port.plain("GET", path, "").await;
    (answer.status.as_u16(), answer.text().to_owned())
}

#[tokio::test]
async fn checks_have_the_names_and_parameters_of_etcd() {
    let port = Port::open();
    let all =
        "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n";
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
}

#[tokio::test]
async fn a_node_without_a_leader_passes_the_checks_of_itself() {
    let port = Port::open();
    port.store.state().ready = false;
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
}
