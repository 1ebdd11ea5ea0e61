//! Space of old snapshot files, and of removed rows on a node with few writes. A busy store uses the latter again as it
//! writes; a quiet one would keep it for ever.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::disk::ValueSpace;
use crate::lifecycle::Lifecycle;
use crate::requests::defragment;

/// Gives unused space back whenever there is much of it and the node is quiet, until the node stops.
pub(super) async fn watch(lifecycle: Arc<Lifecycle>) {
    let mut appended = lifecycle.log.size_appended();
    while lifecycle.pause_for_state(INTERVAL).await {
        if lifecycle.log.size_appended() - appended < QUIET_SIZE_MAX
            && let Err(error) = give_back(&lifecycle).await
        {
            tracing::warn!(%error, "the space of deleted keys was not given back");
        }
        appended = lifecycle.log.size_appended();
    }
}

/// Removes unused snapshot files until the node stops.
pub(super) async fn expire_snapshots(lifecycle: Arc<Lifecycle>) {
    while lifecycle.pause(SNAPSHOTS_INTERVAL).await {
        if let Err(error) = lifecycle.engine.snapshots.expire(lifecycle.space.shortage().is_some()).await {
            tracing::warn!(%error, "an old snapshot file was not removed");
        }
    }
}

async fn give_back(lifecycle: &Lifecycle) -> io::Result<()> {
    let space = lifecycle.disk.store.value_space()?;
    if space.is_reclaiming {
        return Ok(());
    }
    // The store learns what a removal frees only when it saves it.
    if lifecycle.engine.removed_size().min(space.used) >= GAIN_MIN {
        defragment::save_removals(lifecycle).await?;
    }
    if is_worth_copying(lifecycle.disk.store.value_space()?) {
        defragment::begin(lifecycle).await?;
    }
    Ok(())
}

/// Returns whether enough would be given back for the values that may have to be copied.
fn is_worth_copying(space: ValueSpace) -> bool {
    space.unused >= GAIN_MIN.max(space.used / COPIED_PER_GAINED_MAX)
}

/// Time between two checks of the snapshot files.
const SNAPSHOTS_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two checks of the rows.
const INTERVAL: Duration = Duration::from_secs(15);
/// Size in bytes of the log entries between two checks up to which a node is quiet.
const QUIET_SIZE_MAX: u64 = 8 << 20;
/// Number of bytes from which on space is given back.
const GAIN_MIN: u64 = 16 << 20;
/// Number of bytes that may be copied for one that is given back.
const COPIED_PER_GAINED_MAX: u64 = 4;
