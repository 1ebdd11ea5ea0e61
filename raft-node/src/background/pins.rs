//! Upkeep of pins: stalled readers lose theirs, and what no pin needs any more is removed.

use std::sync::Arc;
use std::time::Duration;

use crate::lifecycle::Lifecycle;
use crate::snapshot::breathe;

/// Checks the pins until the node stops.
pub(super) async fn watch(lifecycle: Arc<Lifecycle>) {
    while lifecycle.pause_for_state(INTERVAL).await {
        lifecycle.engine.check_pins();
        while lifecycle.engine.remove_unpinned() {
            breathe().await;
        }
    }
}

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
