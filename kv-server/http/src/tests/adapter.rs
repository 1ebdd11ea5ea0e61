//! The deprecated adapter, which released programs use: its calls of a client, its long polls and its hooks.

#![allow(deprecated, reason = "these are the tests of the deprecated items")]

#[path = "../../../../kv-client/tests/support/keyspace.rs"]
mod keyspace;
mod memory;
mod status;
mod users;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{KeyRange, KvError};
use rpc_core::runtime::BoxFuture;
use serde_json::json;

use self::memory::{Memory, STALLED};
use super::grpc_client::{GrpcClient, Received, frame};
use super::http_client::Lines;
use super::{Port, config, runtime};
use crate::compat::adapter::Adapter;
use crate::compat::store::Store;
use crate::etcd::message::{
    CompactionRequest, Done, Empty, MemberAddRequest, MoveLeaderRequest, PutRequest, RangeRequest,
    WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use crate::memory::limits::Limits;
use crate::{Compactions, Config};

const TIMED_OUT: &str = "etcdserver: request timed out";
const WATCH: &str = "etcdserverpb.Watch/Watch";

fn open() -> (Port, Memory) {
    open_with(Limits::default(), |_| ())
}

/// Opens a port whose node is the adapter, and returns it with the store behind that.
fn open_with(limits: Limits, change: impl FnOnce(&mut Config)) -> (Port, Memory) {
    let config = config(change);
    let store = Memory::new();
    let adapter = Adapter::new(store.clone(), config.clone(), runtime());
    (Port::of(Arc::new(adapter), limits, config), store)
}

#[tokio::test]
async fn each_kind_of_request_reaches_the_store() {
    let (port, store) =
        open_with(Limits::default(), |config| config.data_size = Some(Arc::new(|| Some(4_096))));
    for key in ["a", "b", "c", "d", "e"] {
        store.put(key, "1");
    }
    // Counts have pages too. Those of a real node have 50,000 keys.
    store.state().page = 2;
    let header = json!({"cluster_id": "12", "member_id": "1", "revision": "6", "raft_term": "3"});
    for (path, body, field, expected) in [
        ("kv/range", r#"{"key":"YQ==","range_end":"AA==","limit":1}"#, "/count", json!("5")),
        ("kv/put", r#"{"key":"Yg=="}"#, "/header", header),
        ("lease/grant", r#"{"TTL":30,"ID":7}"#, "/ID", json!("7")),
        ("kv/put", r#"{"key":"YQ==","lease":7,"prev_kv":true}"#, "/prev_kv/value", json!("MQ==")),
        ("lease/keepalive", r#"{"ID":7}"#, "/result/TTL", json!("30")),
        ("lease/timetolive", r#"{"ID":7,"keys":true}"#, "/keys", json!(["YQ=="])),
        ("lock/lock", r#"{"name":"am9i"}"#, "/key", json!("am9iLzY1")),
        ("maintenance/status", "{}", "/dbSize", json!("4096")),
        ("maintenance/hash", "{}", "/hash", json!(0)),
        ("auth/enable", "{}", "/error", json!("etcdserver: root user does not exist")),
        ("auth/authenticate", "{}", "/error", json!("etcdserver: authentication is not enabled")),
        // This member takes long to copy the state.
        ("cluster/member/add", r#"{"peerURLs":["http://10.0.0.9:7301"]}"#, "/member/isLearner", json!(true)),
    ] {
        let (_, answer) = port.etcd(&format!("/v3/{path}"), body).await;
        assert_eq!(answer.pointer(field), Some(&expected), "{path}: {answer}");
    }
    let (status, negative) = port.etcd("/v3/lease/grant", r#"{"TTL":5,"ID":"-7"}"#).await;
    assert!(status == 400 && negative.to_string().contains("must not be negative"), "{negative}");
    let range = RangeRequest { key: "a".into(), ..<_>::default() };
    let streamed = GrpcClient::new(&port).await.call::<()>("etcdserverpb.KV/RangeStream", &range).await;
    assert_eq!(streamed, Err((12, "this port cannot serve the request yet".to_owned())));
    let (_, promoted) = port.etcd("/v3/cluster/member/promote", r#"{"ID":9}"#).await;
    let member = &promoted["members"][2];
    assert_eq!((&member["ID"], member.get("isLearner")), (&json!("9"), None));
    assert_eq!(port.plain("PUT", "/kv/f?ttl=30s", "").await.json()["lease"], "66");
    assert_eq!(port.plain("GET", "/history?key=a", "").await.json()["versions"][1]["value"], "1");
    assert_eq!(port.plain("POST", &format!("/resolve/{STALLED}"), "").await.json()["reason"], "rolled_back");
}

#[tokio::test]
async fn a_write_has_the_timeout_of_its_caller() {
    let (port, store) = open();
    store.state().stall = Duration::from_secs(7);
    let client = GrpcClient::new(&port).await;
    let put = PutRequest { key: "a".into(), ..<_>::default() };
    let add = MemberAddRequest { peer_urls: vec!["http://10.0.0.9:7301".to_owned()], is_learner: false };
    for (method, request, token) in [
        ("etcdserverpb.KV/Put", frame(&put), Some(STALLED.to_string())),
        ("etcdserverpb.Cluster/MemberAdd", frame(&add), None),
        ("etcdserverpb.Maintenance/MoveLeader", frame(&MoveLeaderRequest { target_id: 1 }), None),
    ] {
        let hasty = client.with("grpc-timeout", "6S").send(method, request.clone().into()).await;
        assert_eq!(hasty.headers().get("kv-token").map(|token| token.to_str().unwrap()), token.as_deref());
        assert_eq!(Received::new(hasty).end().await, Err((2, TIMED_OUT.to_owned())), "{method}");
        let patient = client.send(method, request.into()).await;
        assert_eq!(Received::new(patient).next().await, Some(()), "{method}");
    }
}

/// Returns a request to watch all keys from `a` on, with their previous values.
fn watch(start_revision: i64) -> WatchRequest {
    let create = WatchCreateRequest {
        key: "a".into(),
        range_end: "\0".into(),
        start_revision,
        prev_kv: true,
        ..<_>::default()
    };
    WatchRequest { create_request: Some(create), ..<_>::default() }
}

async fn next(answers: &mut Received) -> WatchResponse {
    answers.next().await.unwrap()
}

#[tokio::test]
async fn long_polls_are_limited_and_report_events_before_progress() {
    let (port, store) = open_with(Limits { watches: 1, ..Limits::default() }, |_| ());
    let (requests, mut answers) = GrpcClient::new(&port).await.open(WATCH, &watch(2)).await;
    assert!(next(&mut answers).await.created);
    requests.send(&watch(0));
    let refused = next(&mut answers).await;
    assert_eq!((refused.watch_id, refused.canceled), (-1, true));
    assert!(refused.cancel_reason.contains("too many watches"), "{refused:?}");

    for key in ["a", "b", "0"] {
        store.put(key, "1");
    }
    requests.send(&WatchRequest { progress_request: Some(Empty {}), ..<_>::default() });
    assert_eq!(next(&mut answers).await.events[0].kv.as_ref().unwrap().key, "b");
    let progress = next(&mut answers).await;
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, 3));
    requests
        .send(&WatchRequest { cancel_request: Some(WatchCancelRequest { watch_id: 0 }), ..<_>::default() });
    assert!(next(&mut answers).await.canceled);
}

/// The answer to a long poll has room for 4 MiB of previous values.
#[tokio::test]
async fn previous_values_that_a_long_poll_omits_are_read() {
    let large = "v".repeat(1 << 20);
    for count in [6, 9] {
        let (port, store) = open();
        for number in 0..count {
            store.put(&format!("k{number}"), &large);
        }
        port.etcd("/v3/kv/deleterange", r#"{"key":"aw==","range_end":"bA=="}"#).await;
        let (_requests, mut answers) = GrpcClient::new(&port).await.open(WATCH, &watch(count + 1)).await;
        assert!(next(&mut answers).await.created);
        let events = next(&mut answers).await.events;
        let sizes: Vec<_> = events.into_iter().map(|event| event.prev_kv.unwrap().value.len()).collect();
        assert_eq!(sizes, vec![large.len(); count as usize]);
    }
}

/// Compactions of a store that has no other node.
#[derive(Default)]
struct Compacted(AtomicU64);

impl Compactions for Compacted {
    fn compact(&self, revision: u64) -> BoxFuture<Result<(), KvError>> {
        self.0.store(revision, Ordering::Relaxed);
        Box::pin(std::future::ready(Ok(())))
    }

    fn last(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[tokio::test]
async fn compacted_and_forgotten_revisions_are_refused() {
    let (port, store) =
        open_with(Limits::default(), |config| config.compactions = Some(Arc::new(Compacted::default())));
    for value in ["1", "2", "3"] {
        store.put("a", value);
    }
    assert_eq!(port.etcd("/v3/kv/compaction", r#"{"revision":2}"#).await.0, 200);
    assert_eq!(port.etcd("/v3/kv/compaction", r#"{"revision":2}"#).await.1["code"], 11);
    assert_eq!(port.etcd("/v3/kv/range", r#"{"key":"YQ==","revision":1}"#).await.1["code"], 11);

    for (oldest, start, first_known) in [(0, 1, "2"), (2, 2, "3")] {
        store.state().keyspace.oldest = oldest;
        let create = json!({"create_request": {"key": "YQ==", "start_revision": start}}).to_string();
        let response = port.client().await.begin("POST", "/v3/watch", &[], Bytes::from(create).into()).await;
        let mut lines = Lines::new(response.into_body());
        assert_eq!(lines.next().await.unwrap()["result"]["created"], true);
        assert_eq!(lines.next().await.unwrap()["result"]["compact_revision"], first_known);
    }
}

/// Compactions of which the first has an unknown outcome.
struct Stalled {
    attempts: AtomicU32,
    later: Result<(), KvError>,
}

impl Compactions for Stalled {
    fn compact(&self, _: u64) -> BoxFuture<Result<(), KvError>> {
        let is_first = self.attempts.fetch_add(1, Ordering::Relaxed) == 0;
        Box::pin(std::future::ready(if is_first { Err(KvError::Unknown) } else { self.later.clone() }))
    }

    fn last(&self) -> u64 {
        0
    }
}

#[tokio::test]
async fn a_compaction_of_unknown_outcome_is_repeated() {
    for (later, timeout, expected) in
        [(Ok(()), "25S", Ok(())), (Err(KvError::NoQuorum), "700m", Err((2, TIMED_OUT.to_owned())))]
    {
        let compactions = Arc::new(Stalled { attempts: AtomicU32::new(0), later });
        let (port, store) = open_with(Limits::default(), |config| config.compactions = Some(compactions));
        store.put("a", "1");
        let client = GrpcClient::new(&port).await.with("grpc-timeout", timeout);
        let answer = client.call::<Done>("etcdserverpb.KV/Compact", &CompactionRequest { revision: 1 }).await;
        assert_eq!(answer.map(drop), expected);
    }
}

#[tokio::test]
async fn what_the_own_node_does_not_answer_is_read_elsewhere() {
    let own = Memory::new();
    own.put("a", "own");
    let (port, store) = open_with(Limits::default(), |config| {
        config.local_read = Some(Arc::new(move |request| {
            let own = own.clone();
            Some(Box::pin(async move {
                if request.keys == KeyRange::of_key("b") {
                    return Err(KvError::NotLeader { leader: None });
                }
                own.read(request).await.map_err(|_| KvError::NoQuorum)
            }))
        }));
    });
    for (key, expected) in [("a", "own"), ("b", "other")] {
        store.put(key, "other");
        assert_eq!(port.plain("GET", &format!("/kv/{key}"), "").await.text(), expected);
    }
}

#[tokio::test]
async fn metrics_have_those_of_the_node_and_end_once() {
    let metrics: crate::Metrics = Arc::new(|| "up 1\n".to_owned());
    let (port, _) = open_with(Limits::default(), |config| config.metrics = Some(metrics));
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
    let (port, store) = open_with(Limits::default(), |config| config.starting = Arc::clone(&starting));
    store.state().silent = true;
    assert_eq!(port.plain("GET", "/livez", "").await.status, 200);
    starting.store(false, Ordering::Relaxed);
    let answer = port.plain("GET", "/livez", "").await;
    assert_eq!((answer.status.as_u16(), answer.text()), (503, "[-]serializable_read failed: no answer\n\n"));
}

/// As a removed member, whose reads another one answers.
#[tokio::test]
async fn a_node_that_hears_from_no_leader_is_not_ready() {
    let (port, store) = open();
    {
        let mut state = store.state();
        (state.ready, state.phase) = (false, "running");
    }
    assert_eq!(port.plain("GET", "/kv/k", "").await.status, 404);
    let answer = port.plain("GET", "/readyz", "").await;
    assert!(answer.status == 503 && answer.text().contains("it must be a member"), "{}", answer.text());
}
