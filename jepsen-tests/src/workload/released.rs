//! The requests `kv.range`, `kv.watch` and the transaction of `kv.write`.
//!
//! Only clients of release 0.1.5 send them, so each function here makes a single attempt at the first node of a client.

use std::time::Duration;

use kv_client::api::{
    CloseRequest, KvClient, OpenRequest, RangeReply, RangeRequest, Txn, WatchReply, WatchRequest, WriteOp,
    WriteRequest,
};
use kv_client::{Client, Outcome, Reason, Refusal, Token};
use rpc_core::rpc::CallError;

/// Requests that an operation uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requests {
    Current,
    Released,
}

impl Requests {
    /// Returns the requests for one of the operations that a workload repeats.
    pub(super) fn of_round(round: u64) -> Self {
        if round.is_multiple_of(ROUNDS_PER_RELEASED) { Self::Released } else { Self::Current }
    }
}

pub(super) async fn range(client: &Client, request: RangeRequest) -> Option<RangeReply> {
    node(client).await?.range(request).timeout(client.timeout()).once().await.ok()
}

pub(super) async fn watch(client: &Client, request: WatchRequest) -> Option<WatchReply> {
    let timeout = client.timeout() + Duration::from_millis(request.wait_ms.into());
    node(client).await?.watch(request).timeout(timeout).once().await.ok()
}

/// Sends a transaction as the only write of a new session.
pub(super) async fn write(client: &Client, txn: Txn) -> Outcome {
    let not_sent = |detail: String| Outcome::NotCommitted(Reason::Refused(Refusal::Unreachable { detail }));
    let Some(node) = node(client).await else { return not_sent("the node has no address".to_owned()) };
    let (runtime, timeout) = (client.runtime(), client.timeout());
    let open = OpenRequest { nonce: runtime.random_u128() };
    let opened = match node.open_session(open).timeout(timeout).once().await {
        Ok(opened) => opened,
        Err(error) => return not_sent(error.to_string()),
    };

    let (cluster, session, sequence) = (opened.cluster, opened.session, 1);
    let request = WriteRequest { cluster, session, sequence, floor: sequence, op: WriteOp::Txn(txn) };
    let outcome = match node.write(request).timeout(timeout).once().await {
        Ok(answer) => answer.reply.into(),
        Err(CallError::Method(error)) if error.is_definite() => {
            Outcome::NotCommitted(Reason::Refused(error.into()))
        }
        Err(_) => {
            let expires_ms = runtime.wall_ms() + opened.lifetime_ms;
            return Outcome::Unknown(Token { cluster, session, sequence, expires_ms });
        }
    };
    // A session that stays open expires.
    let _ = node.close_session(CloseRequest { cluster, session }).timeout(timeout).once().await;
    outcome
}

async fn node(client: &Client) -> Option<KvClient> {
    let addresses = client.addresses(client.endpoints().first()?.as_str()).await.ok()?;
    Some(client.service(*addresses.first()?))
}

/// One round in this many uses the released requests.
const ROUNDS_PER_RELEASED: u64 = 5;
