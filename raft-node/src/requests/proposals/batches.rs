//! Batches of proposals. Each append costs the nodes a sync and some messages, however few entries it has. So a
//! node first receives the requests that have already arrived, and logs them together. Under load, it also lets the
//! next batch fill while the last one is being committed.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use openraft::alias::{OneshotReceiverOf, WriteResponderOf};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use tokio::sync::oneshot;

use super::room::LARGE_SIZE_MIN;
use crate::lifecycle::{Lifecycle, Running};
use crate::network::batch::Batch;
use crate::types::{Proposal, TypeConfig};

/// Maximum number of entries that wait for the task. They outlast their callers, and would pile up while openraft
/// takes none.
const WAITING_MAX: usize = 1_024;
/// Number of entries in a batch from which on the next one waits for it. A few callers never wait for each other.
pub(super) const LOADED_COUNT: usize = 4;
/// Maximum time of that wait. With a slow disk or distant members, several batches are under way.
pub(super) const FILLING_TIME_MAX: Duration = Duration::from_millis(5);

/// Proposals of one node that wait for their batch.
#[derive(Clone, Default)]
pub(super) struct Batches(Arc<Batch<(Bytes, WriteResponderOf<TypeConfig>)>>);

impl Batches {
    /// Proposes an entry. Returns the channel for its result, which closes if openraft ends.
    pub(super) async fn propose(
        &self,
        life: &Arc<Lifecycle>,
        running: &Running,
        entry: Bytes,
    ) -> OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>> {
        let (responder, result) = ProgressResponder::complete_only();
        if entry.len() >= LARGE_SIZE_MIN || self.0.count() >= WAITING_MAX {
            // Here the entry is dropped with its caller: a large write must not be logged after its turn has ended.
            // Boxed so that the others are small.
            Box::pin(hand_over(running, entry, responder)).await;
        } else if self.0.add((entry, responder)) {
            let task = self.clone().propose_all(Arc::downgrade(life), running.clone());
            running.network.runtime.spawn("proposal batch", task);
        }
        result
    }

    /// Proposes the waiting entries, until none is left.
    async fn propose_all(self, life: Weak<Lifecycle>, running: Running) {
        tokio::task::yield_now().await;
        while !self.0.is_done() {
            let batch = self.0.take();
            let is_loaded = batch.len() >= LOADED_COUNT;
            for (entry, responder) in batch {
                hand_over(&running, entry, responder).await;
            }
            if is_loaded {
                let _ =
                    running.network.runtime.timeout(FILLING_TIME_MAX, await_applied(&life, &running)).await;
            }
        }
    }
}

/// Waits until the entries that were handed over are applied. Returns `None` if the node has stopped.
async fn await_applied(life: &Weak<Lifecycle>, running: &Running) -> Option<()> {
    // openraft processes its requests in order, so this one sees these entries.
    let (sender, last) = oneshot::channel();
    let request = running.raft.external_request(move |state| _ = sender.send(state.log_ids.last().copied()));
    running.call(request).await.ok()?;
    let last = last.await.ok()??;
    let applied = life.upgrade()?.host.wait_applied(last.index);
    applied.await.ok()
}

async fn hand_over(running: &Running, entry: Bytes, responder: WriteResponderOf<TypeConfig>) {
    // An error drops the responder, which tells the caller.
    let _ = running.call(running.raft.client_write_ff(Proposal(entry), Some(responder))).await;
}
