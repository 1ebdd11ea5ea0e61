//! Clients that send requests about the shared keys, each to a random node.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kv_http::testing::message::{PutRequest, RangeRequest, RequestOp};

use super::caller::Caller;
use super::generator::{self, Generator};
use super::has_given_up;
use super::registers::Open;
use crate::checker::etcd::{Outcome, Request};

pub(super) async fn run(mut caller: Caller) {
    let mut generator = Generator::new(caller.worker.random.fork(), caller.worker.recorder.process());
    while !caller.worker.is_over() {
        let node = caller.any_node();
        let random = &mut caller.worker.random;
        let timeout = Duration::from_millis(TIMEOUTS_MS[random.below(TIMEOUTS_MS.len() as u64) as usize]);
        let past = caller.shared.past(random);
        if random.below(REQUESTS_PER_COMPACTION) == 0 {
            let revision = past.min(caller.shared.recorded.load(Ordering::Relaxed));
            caller.perform(node, Request::Compact(revision), caller.worker.recorder.now(), timeout).await;
        } else {
            let keys = caller.shared.keys();
            caller.shared.requests.fetch_add(1, Ordering::Relaxed);
            let op = generator.request(keys.clone(), past);
            if let Outcome::Answered { response, .. } = perform(&mut caller, node, &keys, op, timeout).await {
                generator.see(&response);
            }
        }
        // Half of the requests follow at once, while other nodes have not yet applied the last write.
        caller.worker.recorder.clock().sleep(MOMENT).await;
        if caller.worker.random.below(2) == 0 {
            caller.worker.rest().await;
            caller.worker.rest().await;
        }
    }
    caller.finish().await;
}

/// Writes and reads through the port of every node, which must succeed once the faults are over.
pub(super) async fn probe_every_port(mut caller: Caller) {
    let keys = caller.shared.keys();
    let nodes: Vec<u64> = caller.worker.nodes.iter().map(|(node, _)| *node).collect();
    for node in nodes {
        loop {
            let value = format!("probe.{}", caller.worker.recorder.process()).into();
            let put = generator::put(PutRequest { key: keys[0].clone(), value, ..PutRequest::default() });
            let get = generator::range(RangeRequest { key: keys[0].clone(), ..RangeRequest::default() });
            let outcomes = [
                perform(&mut caller, node, &keys, put, PROBE_TIMEOUT).await,
                perform(&mut caller, node, &keys, get, PROBE_TIMEOUT).await,
            ];
            if outcomes.iter().all(|outcome| matches!(outcome, Outcome::Answered { .. })) {
                break;
            }
            if has_given_up(&caller.worker) {
                let what = format!("after the faults, the port of node {node} does not serve: {outcomes:?}");
                caller.worker.recorder.contradiction(what);
                break;
            }
            caller.worker.rest().await;
        }
    }
    caller.finish().await;
}

/// Performs a request, and adds it to the history too.
async fn perform(
    caller: &mut Caller,
    node: u64,
    keys: &[Bytes],
    op: RequestOp,
    timeout: Duration,
) -> Outcome {
    let now = caller.worker.recorder.now();
    let open = Open::begin(&caller.worker.recorder, keys, &op, now);
    let call = caller.perform(node, Request::Keys(Box::new(op.clone())), now, timeout).await;
    open.end(&call);
    call.outcome
}

/// Deadlines of the calls. Some end before a new leader can be elected, others long after.
const TIMEOUTS_MS: [u64; 5] = [150, 600, 600, 1_000, 3_000];
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Shortest pause. Without one, two calls would count as concurrent.
const MOMENT: Duration = Duration::from_micros(100);
/// One in this many requests is a compaction.
const REQUESTS_PER_COMPACTION: u64 = 80;
