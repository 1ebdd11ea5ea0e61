//! Batches of proposals. Each append costs the nodes a sync and some messages, however few entries it has. So a
//! node first receives the requests that have already arrived, and logs them together.

use std::sync::Arc;

use bytes::Bytes;
use openraft::alias::{OneshotReceiverOf, WriteResponderOf};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;

use super::room::LARGE_SIZE_MIN;
use crate::lifecycle::Running;
use crate::network::batch::Batch;
use crate::types::{Proposal, TypeConfig};

/// Maximum number of entries that wait for the task. They outlast their callers, and would pile up while openraft
/// takes none.
const WAITING_MAX: usize = 1_024;

/// Proposals of one node that wait for their batch.
#[derive(Clone, Default)]
pub(super) struct Batches(Arc<Batch<(Bytes, WriteResponderOf<TypeConfig>)>>);

impl Batches {
    /// Proposes an entry. Returns the channel for its result, which closes if openraft ends.
    pub(super) async fn propose(
        &self,
        running: &Running,
        entry: Bytes,
    ) -> OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>> {
        let (responder, result) = ProgressResponder::complete_only();
        if entry.len() >= LARGE_SIZE_MIN || self.0.count() >= WAITING_MAX {
            // Here the entry is dropped with its caller: a large write must not be logged after its turn has ended.
            // Boxed so that the others are small.
            Box::pin(hand_over(running, entry, responder)).await;
        } else if self.0.add((entry, responder)) {
            running.network.runtime.spawn("proposal batch", self.clone().propose_all(running.clone()));
        }
        result
    }

    /// Proposes the waiting entries, until none is left. No timer is involved.
    async fn propose_all(self, running: Running) {
        tokio::task::yield_now().await;
        while !self.0.is_done() {
            for (entry, responder) in self.0.take() {
                hand_over(&running, entry, responder).await;
            }
        }
    }
}

async fn hand_over(running: &Running, entry: Bytes, responder: WriteResponderOf<TypeConfig>) {
    // An error drops the responder, which tells the caller.
    let _ = running.call(running.raft.client_write_ff(Proposal(entry), Some(responder))).await;
}
