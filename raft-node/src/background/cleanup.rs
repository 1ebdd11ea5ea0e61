//! Removal of old data that is damaged and has no repair: log entries that the state contains, and lost versions.
//!
//! Lost versions stay as long as they can, because the log can drop them only together with all earlier history, on all members.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use rpc_core::runtime::Runtime;

use super::{DUTY_TIMEOUT, ticks};
use crate::lifecycle::{Lifecycle, Running};
use crate::requests::proposals::Proposals;
use crate::state::any_machine::AnyEngine;

/// Time between two attempts to repair the lost versions. A member that has them may be back.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after a tick that has left lost versions. Such ticks keep the last seconds of the history.
const TICK_PAUSE: Duration = Duration::from_millis(250);

/// Removes what the repair and the snapshots ask for, until the node stops.
pub(super) async fn keep(lifecycle: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    tokio::select! {
        biased;
        () = keep_purging(&lifecycle.engine, &lifecycle.runtime, &running) => {}
        () = tend_lost_versions(&lifecycle, &running, &proposals) => {}
    }
}

async fn keep_purging(engine: &AnyEngine, runtime: &Runtime, running: &Running) {
    loop {
        let last = engine.damage().purge_asked().await;
        let is_purged = running.metrics.borrow_watched().purged.is_some_and(|purged| purged.index >= last);
        if is_purged || engine.applied().index() < Some(last) {
            continue;
        }
        // If this fails, the next round of repairs asks again.
        if runtime.timeout(DUTY_TIMEOUT, purge_log(engine, running, last)).await.unwrap_or(false) {
            engine.damage().note_repair(&format!("the log up to entry {last}"), "the saved state");
        }
    }
}

/// Purges the entries up to `last`, which is applied. Returns false if Raft has stopped.
pub(super) async fn purge_log(engine: &AnyEngine, running: &Running, last: u64) -> bool {
    // The whole state is saved first. Snapshots that end before this index are useless from now on.
    let mut metrics = running.metrics.clone();
    if running.raft.trigger().snapshot().await.is_err()
        || metrics.wait_until(|now| now.snapshot.map(|id| id.index) >= Some(last)).await.is_err()
    {
        return false;
    }
    engine.snapshots.set_log_purged(last);
    running.raft.trigger().purge_log(last).await.is_ok()
}

/// Asks the other members for the lost versions now and then, and drops them if they are in the way.
async fn tend_lost_versions(lifecycle: &Lifecycle, running: &Running, proposals: &Proposals) {
    let engine = &lifecycle.engine;
    loop {
        let is_asked = tokio::select! {
            biased;
            () = engine.damage().compaction_asked() => true,
            goes_on = lifecycle.pause(RETRY_INTERVAL) => if goes_on { false } else { return },
        };
        if engine.only_member().is_none() {
            engine.repair_lost_versions().await;
        }
        if is_asked && engine.lost_version_count() > 0 && running.leads() {
            drop_lost_history(lifecycle, running, proposals).await;
        }
    }
}

/// Shortens the history of the cluster until it has no version that this leader has lost.
async fn drop_lost_history(lifecycle: &Lifecycle, running: &Running, proposals: &Proposals) {
    tracing::warn!("the oldest history is dropped early, because a version in it is damaged");
    while lifecycle.engine.lost_version_count() > 0 && running.leads() {
        let has_more = ticks::tick(&lifecycle.runtime, running, proposals, true).await;
        if !has_more && !lifecycle.pause(TICK_PAUSE).await {
            return;
        }
    }

    // Otherwise a start after a crash would meet the damaged rows again.
    let saved = lifecycle.repairer.run(|rows, _| rows.save()).await;
    if let Err(error) = saved.and(lifecycle.log.sync().await) {
        lifecycle.fail(error);
    }
}
