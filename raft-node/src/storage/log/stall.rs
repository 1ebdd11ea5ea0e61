//! Detection of a disk that does not complete its syncs.
//!
//! The writer of the log reports the start and the end of each wait for the disk, and a task checks on it at
//! intervals. Time is counted in checks, so a process that was paused or starved does not blame its disk.
//!
//! The disk is *blocked* while one wait is overdue. It is *stalled* from then until a sync completes in time. Consensus
//! acts on the first, so that a very slow disk still contributes. Operators see the second, which does not flap.
//!
//! While a sync is overdue, the node refuses all Raft messages. So everything that counts acknowledgements
//! also counts working disks: the leader's quorum, the choice of a successor, and the safety of a removal.
//! Such a node cannot save a new leader's vote, so `network::roles` remembers that leader for forwarded
//! requests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::config::SYNC_TIME_MAX;
use crate::disk::STALL_TIME;
use crate::plant;

/// Time between two calls of [`StallDetector::check`].
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

const _: () = assert!(SYNC_TIME_MAX.as_millis() + CHECK_INTERVAL.as_millis() < STALL_TIME.as_millis());

/// Progress of the log's writer.
#[derive(Default)]
pub(crate) struct StallDetector {
    state: Mutex<State>,
    /// Changed only under the lock, but kept outside, because each request reads it.
    is_blocked: AtomicBool,
}

#[derive(Default)]
struct State {
    is_waiting: bool,
    /// Time since the writer last began or ended a wait.
    unchanged_for: Duration,
    /// Time since the start of the first overdue wait.
    stalled_for: Option<Duration>,
}

impl StallDetector {
    /// Returns whether the writer's present wait for the disk is overdue.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked.load(Ordering::Relaxed)
    }

    /// Returns for how long the disk has not completed a sync in time, if it is stalled.
    pub(crate) fn stalled_for(&self) -> Option<Duration> {
        self.state.lock().stalled_for
    }

    /// Records that the writer starts to wait for the disk.
    pub(super) fn begin(&self) {
        let mut state = self.state.lock();
        state.is_waiting = true;
        state.unchanged_for = Duration::ZERO;
    }

    /// Records that the sync has returned. The writer's remaining work counts as a new wait.
    pub(super) fn synced(&self) {
        let mut state = self.state.lock();
        state.unchanged_for = Duration::ZERO;
        let was_overdue = self.is_blocked.swap(false, Ordering::Relaxed);
        if !was_overdue {
            state.stalled_for = None;
        }
    }

    /// Records that the writer no longer waits for the disk.
    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        state.is_waiting = false;
        state.unchanged_for = Duration::ZERO;
        self.is_blocked.store(false, Ordering::Relaxed);
    }

    /// Counts one [`CHECK_INTERVAL`]. Returns whether the disk needs a probe, because nothing else shows that it works.
    pub(super) fn check(&self, idle_time_max: Duration) -> bool {
        let mut state = self.state.lock();
        state.unchanged_for += CHECK_INTERVAL;
        if let Some(time) = &mut state.stalled_for {
            *time += CHECK_INTERVAL;
        }

        if !state.is_waiting {
            return state.unchanged_for >= idle_time_max || state.stalled_for.is_some();
        }
        if state.unchanged_for >= STALL_TIME && !plant::STALL_UNNOTICED.is_planted() {
            state.stalled_for.get_or_insert(STALL_TIME);
            self.is_blocked.store(true, Ordering::Relaxed);
        }
        false
    }
}
