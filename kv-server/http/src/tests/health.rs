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
