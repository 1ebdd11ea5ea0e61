//! Writes while the cluster stands still: gRPC waits for their outcome, and never asks for a repetition.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::KvError;
use rpc_core::runtime::BoxFuture;

use super::Port;
use super::grpc_client::{GrpcClient, Received, frame};
use super::memory::STALLED;
use crate::Compactions;
use crate::etcd::message::{
    CompactionRequest, DeleteRangeRequest, Done, Empty, LeaderKey, LeadershipRequest, LeaseGrantRequest,
    LeaseRequest, LockRequest, MemberAddRequest, MemberRequest, MoveLeaderRequest, NameRequest, PutRequest,
    RequestOp, TxnRequest, UnlockRequest,
};
use crate::limits::Limits;

const TIMED_OUT: &str = "etcdserver: request timed out";

/// Returns a request for each way in which the port writes through a session.
fn writes() -> Vec<(&'static str, Bytes)> {
    let key = Bytes::from("a");
    let put = PutRequest { key: key.clone(), ..<_>::default() };
    let operation = RequestOp { request_put: Some(put.clone()), ..<_>::default() };
    let txn = TxnRequest { success: vec![operation], ..<_>::default() };
    let create = r#"{"compare":[{"target":"MOD","key":"Yg=="}],"success":[{"request_put":{"key":"Yg=="}}]}"#;
    let create: TxnRequest = serde_json::from_str(create).unwrap();
    let queue = |name: &'static str| frame(&LockRequest { name: name.into(), ..<_>::default() });
    let leader = Some(LeaderKey { key: key.clone(), rev: 99, ..<_>::default() });
    vec![
        ("etcdserverpb.KV/Put", frame(&put)),
        ("etcdserverpb.KV/Txn", frame(&txn)),
        ("etcdserverpb.KV/Txn", frame(&create)),
        ("etcdserverpb.KV/DeleteRange", frame(&DeleteRangeRequest { key: key.clone(), ..<_>::default() })),
        ("etcdserverpb.Lease/LeaseGrant", frame(&LeaseGrantRequest { ttl: 60, id: 77 })),
        ("etcdserverpb.Lease/LeaseRevoke", frame(&LeaseRequest { id: 77, keys: false })),
        ("v3lockpb.Lock/Lock", queue("lock")),
        ("v3lockpb.Lock/Unlock", frame(&UnlockRequest { key })),
        ("v3electionpb.Election/Campaign", queue("election")),
        ("v3electionpb.Election/Resign", frame(&LeadershipRequest { leader, ..<_>::default() })),
        ("etcdserverpb.Auth/RoleAdd", frame(&NameRequest { name: "reader".to_owned() })),
        ("etcdserverpb.Auth/AuthEnable", frame(&Empty {})),
    ]
}

fn member_changes() -> Vec<(&'static str, Bytes)> {
    let add = MemberAddRequest { peer_urls: vec!["http://10.0.0.9:7301".to_owned()], is_learner: false };
    vec![
        ("etcdserverpb.Cluster/MemberAdd", frame(&add)),
        ("etcdserverpb.Cluster/MemberRemove", frame(&MemberRequest { id: 2 })),
        ("etcdserverpb.Maintenance/MoveLeader", frame(&MoveLeaderRequest { target_id: 1 })),
    ]
}

#[tokio::test]
async fn a_caller_that_outwaits_a_stall_gets_the_outcome() {
    for timeout in [Some("25S"), None] {
        let port = Port::open();
        port.store.state().stall = Duration::from_secs(7);
        let client = GrpcClient::new(&port).await;
        let client = timeout.map_or_else(|| client.clone(), |timeout| client.with("grpc-timeout", timeout));
        for (method, request) in writes().into_iter().chain(member_changes()) {
            let mut answers = Received::new(client.send(method, request.into()).await);
            answers.next::<()>().await;
            match answers.end().await {
                Ok(()) => {}
                // The store in memory refuses all changes of users.
                Err((code, text)) => assert!(code == 9 && method.contains("Auth"), "{method}: {code} {text}"),
            }
        }
    }
}

#[tokio::test]
async fn an_outcome_that_stays_unknown_has_a_code_that_no_client_repeats() {
    let port = Port::open();
    port.store.state().stall = Duration::from_secs(31);
    let client = GrpcClient::new(&port).await.with("grpc-timeout", "1H");
    for (requests, token) in [(writes(), Some(STALLED.to_string())), (member_changes(), None)] {
        for (method, request) in requests {
            let response = client.send(method, request.into()).await;
            let told = response.headers().get("kv-token").map(|token| token.to_str().unwrap().to_owned());
            assert_eq!(Received::new(response).end().await, Err((2, TIMED_OUT.to_owned())), "{method}");
            assert_eq!(told, token, "{method}");
        }
    }
    let (status, error) = port.etcd("/v3/kv/put", r#"{"key":"YQ=="}"#).await;
    assert_eq!((status, error["code"].as_u64()), (504, Some(4)), "JSON keeps its code");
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
async fn a_compaction_is_settled_as_well() {
    for (later, timeout, expected) in
        [(Ok(()), "25S", Ok(())), (Err(KvError::NoQuorum), "700m", Err((2, TIMED_OUT.to_owned())))]
    {
        let compactions = Arc::new(Stalled { attempts: AtomicU32::new(0), later });
        let port = Port::with(Limits::default(), |config| config.compactions = Some(compactions));
        port.store.put("a", "1");
        let client = GrpcClient::new(&port).await.with("grpc-timeout", timeout);
        let answer = client.call::<Done>("etcdserverpb.KV/Compact", &CompactionRequest { revision: 1 }).await;
        assert_eq!(answer.map(drop), expected);
    }
}
