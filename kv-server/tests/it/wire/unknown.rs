//! Writes while the cluster stands still: gRPC waits for their outcome, and never asks for a repetition.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use kv_client::Token;
use kv_client::api::Resolved;
use kv_http::testing::message::{
    CompactionRequest, DeleteRangeRequest, Done, Empty, LeaderKey, LeadershipRequest, LeaseGrantRequest,
    LeaseRequest, LockRequest, MemberAddRequest, MemberRequest, MoveLeaderRequest, NameRequest, PutRequest,
    RequestOp, TxnRequest, UnlockRequest,
};
use kv_port::Node;
use raft_node::disk::sim::SimDiskOptions;

use super::grpc_client::{GrpcClient, Received, frame};
use super::{JOINER, Port, SECOND, on_leader_of_three, on_port};
use crate::cluster::address;

const TIMED_OUT: &str = "etcdserver: request timed out";
/// Stall that is longer than the default timeout of a write.
const STALL: Duration = Duration::from_secs(7);
/// Stall that is longer than the port waits for any caller.
const LONG_STALL: Duration = Duration::from_secs(31);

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
    let add = MemberAddRequest { peer_urls: vec![format!("http://{}", address(JOINER))], is_learner: false };
    vec![
        ("etcdserverpb.Cluster/MemberAdd", frame(&add)),
        ("etcdserverpb.Cluster/MemberRemove", frame(&MemberRequest { id: 2 })),
        ("etcdserverpb.Maintenance/MoveLeader", frame(&MoveLeaderRequest { target_id: 3 })),
    ]
}

/// Performs a request while the next sync of each disk takes `time`. Returns once the cluster has recovered.
async fn stalled<T>(port: &Port, time: Duration, request: impl Future<Output = T>) -> T {
    port.cluster.set_sync_times(SimDiskOptions { sync_time_min: time, sync_time_max: time });
    let recovery = async {
        port.runtime.sleep(SECOND).await;
        port.cluster.set_sync_times(SimDiskOptions::default());
        port.runtime.sleep(time + SECOND).await;
    };
    join(request, recovery).await.0
}

/// Checks that each request gets its outcome after a [`STALL`].
async fn outwait(port: &Port, client: GrpcClient, requests: Vec<(&'static str, Bytes)>) {
    for (method, request) in requests {
        let begun = port.runtime.now();
        let call = async { (client.send(method, request.into()).await, port.runtime.now() - begun) };
        let (response, waited) = stalled(port, STALL, call).await;
        let mut answers = Received::new(response);
        answers.next::<()>().await;
        let no_root = (9, "etcdserver: root user does not exist".to_owned());
        assert_eq!(
            answers.end().await.err(),
            method.ends_with("AuthEnable").then_some(no_root),
            "{method} after {waited:?}"
        );
        assert!(waited >= STALL, "{method} took only {waited:?}");
    }
}

/// Sends a request whose outcome must stay unknown. Returns the token in its error.
async fn time_out(port: &Port, method: &str, request: Bytes) -> Option<Token> {
    let client = GrpcClient::new(port).await.with("grpc-timeout", "1H");
    let response = client.send(method, request.into()).await;
    let token = response.headers().get("kv-token").map(|token| token.to_str().unwrap().parse().unwrap());
    let mut answers = Received::new(response);
    answers.next::<()>().await;
    assert_eq!(answers.end().await, Err((2, TIMED_OUT.to_owned())), "{method}");
    token
}

async fn client_with(port: &Port, timeout: Option<&'static str>) -> GrpcClient {
    let client = GrpcClient::new(port).await;
    match timeout {
        Some(timeout) => client.with("grpc-timeout", timeout),
        None => client,
    }
}

#[test]
fn a_caller_that_outwaits_a_stall_gets_the_outcome() {
    for timeout in [Some("25S"), None] {
        on_port(move |port| async move { outwait(&port, client_with(&port, timeout).await, writes()).await });
    }
}

/// The new leader is silent while it syncs its vote. That is no reason to call the transfer refused.
#[test]
fn a_change_of_members_outwaits_a_stall() {
    for timeout in [Some("25S"), None] {
        on_leader_of_three(move |port| async move {
            let _joiner = port.cluster.other_site(&[JOINER]).await;
            outwait(&port, client_with(&port, timeout).await, member_changes()).await;
        });
    }
}

#[test]
fn an_outcome_that_stays_unknown_has_a_code_that_no_client_repeats() {
    on_port(async |port: Port| {
        let calls = join_all(writes().into_iter().map(|(method, request)| time_out(&port, method, request)));
        let tokens = stalled(&port, LONG_STALL, calls).await;
        for ((method, _), token) in writes().into_iter().zip(tokens) {
            let resolved = port.node.resolve(token.expect(method)).await;
            assert!(matches!(resolved, Ok(Resolved::Settled(_))), "{method}: {resolved:?}");
        }
    });
}

#[test]
fn an_unknown_change_of_members_has_that_code_and_no_token() {
    on_leader_of_three(async |port: Port| {
        let _joiner = port.cluster.other_site(&[JOINER]).await;
        for (method, request) in member_changes() {
            assert_eq!(stalled(&port, LONG_STALL, time_out(&port, method, request)).await, None, "{method}");
        }
    });
}

#[test]
fn an_unknown_outcome_is_told_with_its_token() {
    on_port(async |port: Port| {
        let (status, error) = stalled(&port, STALL, port.etcd("/v3/kv/put", r#"{"key":"Zm9v"}"#)).await;
        assert_eq!((status, error["code"].as_u64()), (504, Some(4)), "JSON keeps its code");
        let token = error["details"][0]["metadata"]["token"].as_str().unwrap();
        let settled = port.plain("POST", &format!("/resolve/{token}"), "").await.json();
        assert_eq!((settled["outcome"].as_str(), settled["rev"].as_u64()), (Some("committed"), Some(11)));
    });
}

#[test]
fn a_compaction_is_settled_as_well() {
    on_port(async |port: Port| {
        for (revision, timeout, expected) in
            [(9, "25S", Ok(())), (10, "700m", Err((2, TIMED_OUT.to_owned())))]
        {
            let client = client_with(&port, Some(timeout)).await;
            let request = CompactionRequest { revision };
            let answer =
                stalled(&port, STALL, client.call::<Done>("etcdserverpb.KV/Compact", &request)).await;
            assert_eq!(answer.map(drop), expected);
        }
    });
}
