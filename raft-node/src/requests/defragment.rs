//! Giving the space of removed rows back to the file system of this node. No other node takes part.

use std::io;
use std::time::Duration;

use rpc_core::runtime::Instant;

use crate::disk::Disk;
use crate::lifecycle::Lifecycle;
use crate::state::any_machine::AnyEngine;

/// Gives back the space of removed rows that is free without copying values, and returns when that is done.
pub(crate) async fn save_removals(lifecycle: &Lifecycle) -> io::Result<()> {
    save_state(&lifecycle.engine)?;
    lifecycle.disk.store.save_removals();
    lifecycle.log.sync().await?;
    wait_for_store(lifecycle).await
}

/// Begins to give back all space of removed rows. The store goes on with it in the background.
pub(crate) async fn begin(lifecycle: &Lifecycle) -> io::Result<()> {
    save_state(&lifecycle.engine)?;
    lifecycle.disk.store.reclaim();
    lifecycle.log.sync().await
}

/// Gives back all space of removed rows, and returns when that is done or the node has stopped.
pub(crate) async fn run(lifecycle: &Lifecycle) -> io::Result<()> {
    wait_for_history(lifecycle).await;
    begin(lifecycle).await?;
    wait_for_store(lifecycle).await
}

/// Returns whether so much was removed that a full disk should get its space back at once.
pub(crate) fn is_due(disk: &Disk, engine: &AnyEngine) -> bool {
    let Ok(space) = disk.store.value_space() else { return false };
    !space.is_reclaiming && engine.removed_size().min(space.used) >= DUE_SIZE
}

/// Waits while the disk is nearly full and this node is about to get space back. Returns false if that lasts
/// until `deadline`. A leader that already has its space back would fill the disks of its followers.
pub(crate) async fn wait_for_space(lifecycle: &Lifecycle, deadline: Instant) -> bool {
    let is_reclaiming = || lifecycle.disk.store.value_space().is_ok_and(|space| space.is_reclaiming);
    while lifecycle.space.shortage().is_some()
        && (is_reclaiming() || is_due(&lifecycle.disk, &lifecycle.engine))
        && lifecycle.space.is_critical()
    {
        if lifecycle.runtime.now() >= deadline || !lifecycle.pause(CHECK_PAUSE).await {
            return false;
        }
    }
    true
}

/// Passes all removals to the store.
fn save_state(engine: &AnyEngine) -> io::Result<()> {
    // In this order, a removal in between is counted once too often instead of never.
    engine.reset_removed_size();
    engine.save()
}

async fn wait_for_store(lifecycle: &Lifecycle) -> io::Result<()> {
    while lifecycle.disk.store.value_space()?.is_reclaiming && lifecycle.pause(CHECK_PAUSE).await {}
    Ok(())
}

/// Waits until the history is within its limits, which takes a moment after a large delete. Only a leader can
/// shorten it, so the wait also ends when nothing is applied.
async fn wait_for_history(lifecycle: &Lifecycle) {
    let mut applied = lifecycle.engine.applied().log_id;
    let mut deadline = lifecycle.runtime.now() + SILENCE_MAX;
    let end = lifecycle.runtime.now() + HISTORY_TIME_MAX;
    while lifecycle.engine.has_excess_history()
        && lifecycle.runtime.now() < deadline
        && lifecycle.pause(CHECK_PAUSE).await
    {
        if applied < lifecycle.engine.applied().log_id {
            applied = lifecycle.engine.applied().log_id;
            deadline = end.min(lifecycle.runtime.now() + SILENCE_MAX);
        }
    }
}

/// Size in bytes of the removed rows for which a full disk does not wait.
const DUE_SIZE: u64 = 4 << 20;
/// Time between two checks whether a step is done.
const CHECK_PAUSE: Duration = Duration::from_millis(20);
/// Time without an applied entry after which the history stays as it is. A leader looks at it every second.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Maximum time to wait for the history, which steady writes may keep just above its limits.
const HISTORY_TIME_MAX: Duration = Duration::from_secs(30);
