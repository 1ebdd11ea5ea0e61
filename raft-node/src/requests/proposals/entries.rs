//! Hands entries to openraft. Each append costs the nodes a sync and some messages, however few entries it has, so
//! concurrent entries are handed over together.

use std::sync::{OnceLock, Weak};

use bytes::Bytes;
use openraft::alias::{OneshotReceiverOf, WriteResponderOf};
use openraft::errors::Fatal;
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use rpc_core::runtime::Runtime;
use tokio::sync::oneshot;

use super::capacity::LARGE_SIZE_MIN;
use crate::lifecycle::Running;
use crate::requests::batcher::{Batcher, FILLING_TIME_MAX, LOADED_COUNT};
use crate::state::any_machine::AnyEngine;
use crate::types::{Proposal, TypeConfig};

/// Maximum number of entries that wait for the task. They outlast their callers, and would pile up while openraft
/// takes none.
const WAITING_MAX: usize = 1_024;
/// One batch is replicated while the one before it is applied.
const ROUNDS_MAX: usize = 2;

/// Encoded entry, and the channel for its result.
pub(super) struct Entry {
    bytes: Bytes,
    responder: WriteResponderOf<TypeConfig>,
}

/// Starts the batcher. Its task has only weak references, so that it does not keep the node's disk open.
pub(super) fn batcher(
    runtime: &Runtime,
    running: Weak<OnceLock<Running>>,
    engine: Weak<AnyEngine>,
) -> Batcher<Entry> {
    Batcher::start(runtime, "entries", ROUNDS_MAX, move |entries| {
        Box::pin(round(running.clone(), engine.clone(), entries))
    })
}

/// Proposes an entry. Returns the channel for its result, which closes if openraft ends.
pub(super) async fn propose(
    batcher: &Batcher<Entry>,
    running: &Running,
    bytes: Bytes,
) -> OneshotReceiverOf<TypeConfig, ClientWriteResult<TypeConfig>> {
    let (responder, result) = ProgressResponder::complete_only();
    let entry = Entry { bytes, responder };
    if entry.bytes.len() >= LARGE_SIZE_MIN || batcher.count() >= WAITING_MAX {
        // Here the entry is dropped with its caller: a large write must not be logged after its turn has ended.
        running.network.runtime.enter(hand_over(running, vec![entry])).await;
    } else {
        batcher.add(entry);
    }
    result
}

async fn round(running: Weak<OnceLock<Running>>, engine: Weak<AnyEngine>, entries: Vec<Entry>) {
    let Some(engine) = engine.upgrade() else { return };
    let Some(running) = running.upgrade() else { return };
    let Some(running) = running.get() else { return };
    let is_loaded = entries.len() >= LOADED_COUNT;
    hand_over(running, entries).await;
    // Only a batch that fills needs to know the end of this one, which takes another request to openraft.
    if is_loaded {
        let _ = running.network.runtime.timeout(FILLING_TIME_MAX, await_applied(&engine, running)).await;
    }
}

/// Waits until the entries that were handed over are applied. Returns `None` if the node has stopped.
async fn await_applied(engine: &AnyEngine, running: &Running) -> Option<()> {
    // openraft processes its requests in order, so this one sees these entries.
    let (sender, last) = oneshot::channel();
    let request = running.raft.external_request(move |state| _ = sender.send(state.log_ids.last().copied()));
    running.call(request).await.ok()?;
    let last = last.await.ok()??;
    engine.wait_applied(last.index).await.ok()
}

async fn hand_over(running: &Running, entries: Vec<Entry>) {
    let all = async {
        for Entry { bytes, responder } in entries {
            running.raft.client_write_ff(Proposal(bytes), Some(responder)).await?;
        }
        Ok::<_, Fatal<TypeConfig>>(())
    };
    // An error drops the responders, which tells the callers.
    let _ = running.call(all).await;
}
