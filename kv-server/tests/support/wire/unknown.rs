//! Helpers of the tests in `wire::unknown`.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use kv_client::Token;
use kv_http::testing::message::{
    DeleteRangeRequest, Empty, LeaderKey, LeadershipRequest, LeaseGrantRequest, LeaseRequest, LockRequest,
    NameRequest, PutRequest, RequestOp, TxnRequest, UnlockRequest,
};
use raft_node::disk::sim::SimDiskOptions;

use super::grpc_client::{GrpcClient, Received, frame};
use super::{Port, SECOND};

pub(crate) const TIMED_OUT: &str = "etcdserver: request timed out";
/// Stall that is longer than the default timeout of a write.
pub(crate) const STALL: Duration = Duration::from_secs(7);
/// Stall that is longer than the port waits for any caller.
pub(crate) const LONG_STALL: Duration = Duration::from_secs(31);

/// Returns a request for each way in which the port writes through a session.
pub(crate) fn writes() -> Vec<(&'static str, Bytes)> {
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

/// Performs a request while the next sync of each disk takes `time`. Returns once the cluster has recovered.
pub(crate) async fn stalled<T>(port: &Port, time: Duration, request: impl Future<Output = T>) -> T {
    port.cluster.set_sync_times(SimDiskOptions { sync_time_min: time, sync_time_max: time });
    let recovery = async {
        port.runtime.sleep(SECOND).await;
        port.cluster.set_sync_times(SimDiskOptions::default());
        port.runtime.sleep(time + SECOND).await;
    };
    join(request, recovery).await.0
}

/// Sends a request whose outcome must stay unknown. Returns the token in its error.
pub(crate) async fn time_out(port: &Port, method: &str, request: Bytes) -> Option<Token> {
    let client = GrpcClient::new(port).await.with("grpc-timeout", "1H");
    let response = client.send(method, request.into()).await;
    let token = response.headers().get("kv-token").map(|token| token.to_str().unwrap().parse().unwrap());
    let mut answers = Received::new(response);
    answers.next::<()>().await;
    assert_eq!(answers.end().await, Err((2, TIMED_OUT.to_owned())), "{method}");
    token
}

pub(crate) async fn client_with(port: &Port, timeout: Option<&'static str>) -> GrpcClient {
    let client = GrpcClient::new(port).await;
    match timeout {
        Some(timeout) => client.with("grpc-timeout", timeout),
        None => client,
    }
}
