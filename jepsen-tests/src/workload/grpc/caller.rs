//! Sends requests to the ports, and records them with their outcomes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_client::Token;
use kv_client::api::{Resolved, WriteReply};
use kv_http::testing::message::{
    CompactionRequest, DeleteRangeResponse, Done, LeaseRequest, PutResponse, RangeResponse, RequestOp,
    ResponseHeader, ResponseOp, TxnResponse,
};
use rpc_core::runtime::Task;

use super::Shared;
use super::client::{Failure, Ports};
use crate::checker::etcd::{Call, Outcome, Refusal, Request};
use crate::workload::Worker;

/// Client that has one request open at a time.
pub(super) struct Caller {
    pub worker: Worker,
    pub shared: Arc<Shared>,
    pub ports: Ports,
    /// Tasks that resolve the tokens of its writes.
    resolving: Vec<Task<()>>,
}

impl Caller {
    /// Creates a client that runs beside `worker`, and takes `window` bytes of an answer before it reads them.
    pub(super) fn beside(worker: &mut Worker, shared: &Arc<Shared>, window: u32) -> Self {
        let ports = Ports::new(worker.recorder.clock().clone(), Arc::clone(&worker.connect), window);
        let worker = worker.with_client(worker.client.clone());
        Self { worker, shared: Arc::clone(shared), ports, resolving: Vec::new() }
    }

    /// Returns a random node.
    pub(super) fn any_node(&mut self) -> u64 {
        let Worker { random, nodes, .. } = &mut self.worker;
        random.pick(nodes).expect("a cluster has a node").0
    }

    /// Performs a request at `node`, and records it as called at the time `call`.
    pub(super) async fn perform(
        &mut self,
        node: u64,
        request: Request,
        call: u64,
        timeout: Duration,
    ) -> Call {
        let (outcome, token) = match self.send(node, &request, timeout).await {
            Ok((header, response)) => {
                let revision = header.unwrap_or_default().revision;
                self.shared.revision.fetch_max(revision, Ordering::Relaxed);
                (Outcome::Answered { revision, response: Box::new(response) }, None)
            }
            Err(Failure::Unsent) => (Outcome::NotDone, None),
            Err(Failure::Lost) => (Outcome::Unknown, None),
            Err(Failure::Status { code, text, token }) => (outcome_of(code, &text), token),
        };
        let recorder = &self.worker.recorder;
        let call = Call { node, request, outcome, call, ret: recorder.now() };
        recorder.clock().trace(|| format!("grpc {call}"));
        let mut index = 0;
        recorder.observe(|observed| {
            index = observed.etcd.calls.len();
            observed.etcd.calls.push(call.clone());
        });
        if let Some(token) = token {
            let resolver = self.worker.with_client(self.worker.other.clone());
            let clock = self.worker.recorder.clock();
            self.resolving.push(clock.spawn("grpc resolve", resolve(resolver, index, token)));
        }
        call
    }

    /// Waits until all tokens are resolved.
    pub(super) async fn finish(self) {
        for task in self.resolving {
            // The task ends early only together with the run.
            let _ = task.await;
        }
    }

    async fn send(&mut self, node: u64, request: &Request, timeout: Duration) -> Result<Answer, Failure> {
        let done: Done = match request {
            Request::Keys(op) => return self.send_op(node, op, timeout).await,
            Request::Revoke(id) => {
                let revoke = LeaseRequest { id: *id, keys: false };
                self.ports.call(node, "Lease/LeaseRevoke", &revoke, timeout).await?
            }
            Request::Compact(revision) => {
                let compaction = CompactionRequest { revision: *revision };
                self.ports.call(node, "KV/Compact", &compaction, timeout).await?
            }
        };
        Ok((done.header, ResponseOp::default()))
    }

    /// Sends an operation by its own method.
    async fn send_op(&mut self, node: u64, op: &RequestOp, timeout: Duration) -> Result<Answer, Failure> {
        let mut response = ResponseOp::default();
        let header = if let Some(range) = &op.request_range {
            let answer: RangeResponse = self.ports.call(node, "KV/Range", range, timeout).await?;
            response.response_range.insert(answer).header
        } else if let Some(put) = &op.request_put {
            let answer: PutResponse = self.ports.call(node, "KV/Put", put, timeout).await?;
            response.response_put.insert(answer).header
        } else if let Some(delete) = &op.request_delete_range {
            let answer: DeleteRangeResponse =
                self.ports.call(node, "KV/DeleteRange", delete, timeout).await?;
            response.response_delete_range.insert(answer).header
        } else {
            let txn = op.request_txn.as_ref().expect("an operation has one request");
            let answer: TxnResponse = self.ports.call(node, "KV/Txn", txn, timeout).await?;
            response.response_txn.insert(answer).header
        };
        Ok((header, response))
    }
}

/// Header and contents of an answer.
type Answer = (Option<ResponseHeader>, ResponseOp);

/// Returns the meaning of a status, as docs/reference/etcd-api.md defines it.
fn outcome_of(code: u32, text: &str) -> Outcome {
    match (code, text) {
        (UNAVAILABLE | RESOURCE_EXHAUSTED, _) => Outcome::NotDone,
        (UNKNOWN | INTERNAL, _) => Outcome::Unknown,
        (INVALID_ARGUMENT, "etcdserver: key not found") => Outcome::Refused(Refusal::KeyNotFound),
        (NOT_FOUND, "etcdserver: requested lease not found") => Outcome::Refused(Refusal::LeaseNotFound),
        (OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted") => {
            Outcome::Refused(Refusal::Compacted)
        }
        _ => Outcome::Refused(Refusal::Other(format!("status {code}, {text}"))),
    }
}

/// Settles the call with this index by its token, at once or a little later.
async fn resolve(mut worker: Worker, index: usize, text: String) {
    let Ok(token) = text.parse::<Token>() else {
        return worker.recorder.contradiction(format!("the port sent `{text}` as a token"));
    };
    let reply = loop {
        worker.rest().await;
        let why = match worker.client.resolve(&token).await {
            Ok(Resolved::Settled(reply)) => break reply,
            Ok(Resolved::Unknowable(why)) => why.to_string(),
            Err(refusal) if super::has_given_up(&worker) => refusal.to_string(),
            Err(_) => continue,
        };
        return worker.recorder.contradiction(format!("the port's token {token} cannot be resolved: {why}"));
    };
    let outcome = match reply {
        WriteReply::Committed { revision, .. } => Outcome::Resolved(revision.cast_signed()),
        WriteReply::ConditionFailed { .. } | WriteReply::RolledBack { .. } | WriteReply::Rejected { .. } => {
            Outcome::NotDone
        }
    };
    worker.recorder.observe(|observed| observed.etcd.calls[index].outcome = outcome);
}

// Status codes of gRPC.
const UNKNOWN: u32 = 2;
const INVALID_ARGUMENT: u32 = 3;
const NOT_FOUND: u32 = 5;
const RESOURCE_EXHAUSTED: u32 = 8;
const OUT_OF_RANGE: u32 = 11;
const INTERNAL: u32 = 13;
const UNAVAILABLE: u32 = 14;
