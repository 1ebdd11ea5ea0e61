//! Writes that this node has answered, and that its stale reads must therefore include.
//!
//! A follower answers a write as soon as the leader does, and applies it later. The write does not wait for that, because few
//! are followed by a stale read. The read waits instead. A leader applies each write before it answers, so it notes nothing.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rpc_core::runtime::BootTime;

use crate::lifecycle::Lifecycle;
use crate::network::messages::AppliedAt;
use crate::outcome::Age;

/// Writes that this node has answered.
#[derive(Default)]
pub(crate) struct OwnWrites {
    /// Newest of those that a leader has applied for this node since it started.
    newest: Mutex<Newest>,
    /// The applied state includes those from before the start.
    has_earlier: AtomicBool,
}

#[derive(Clone, Copy, Default)]
struct Newest {
    /// State that includes all writes whose answers have named one.
    applied_at: Option<AppliedAt>,
    /// Arrival time of the last answer that has named none.
    unplaced_at: Option<BootTime>,
}

/// Writes that the applied state may lack.
pub(super) enum Missing {
    Nothing,
    UpTo(AppliedAt),
    /// Only the leader knows an index that includes them.
    Unplaced,
}

impl OwnWrites {
    /// Notes a write that is part of this state of the leader. Must be called before the write is answered.
    pub(crate) fn note(&self, applied_at: AppliedAt) {
        let mut newest = self.newest.lock();
        newest.applied_at = newest.applied_at.max(Some(applied_at));
    }

    /// As [`OwnWrites::note`], for an answer without a place in the log, which has arrived `now`.
    pub(crate) fn note_unplaced(&self, now: BootTime) {
        let mut newest = self.newest.lock();
        newest.unplaced_at = newest.unplaced_at.max(Some(now));
    }

    /// Returns the revision that a stale read will have at least.
    pub(crate) fn revision(&self, lifecycle: &Lifecycle) -> u64 {
        let applied = lifecycle.engine.applied();
        let ahead = self.newest.lock().applied_at.filter(|at| applied.index() < Some(at.index));
        ahead.map_or(applied.revision, |at| at.revision)
    }

    /// Returns whether the applied state may lack writes that this node answered before it started. A crash loses their places.
    pub(super) fn may_lack_earlier(&self, lifecycle: &Lifecycle) -> bool {
        if self.has_earlier.load(Ordering::Relaxed) {
            return false;
        }
        let uptime = lifecycle.runtime.now() - lifecycle.start.at;
        let age = lifecycle.age(lifecycle.engine.applied().index());
        let has_earlier = lifecycle.start.began_empty || matches!(age, Age::AtMost(age) if age < uptime);
        self.has_earlier.fetch_or(has_earlier, Ordering::Relaxed);
        !has_earlier
    }

    pub(super) fn missing(&self, lifecycle: &Lifecycle) -> Missing {
        let Newest { applied_at, unplaced_at } = *self.newest.lock();
        let applied = lifecycle.engine.applied().index();

        if let Some(answered) = unplaced_at {
            // Read before the age, so that the time between the two steps counts against the state.
            let elapsed = lifecycle.runtime.boot_time().since(answered);
            if !matches!(lifecycle.age(applied), Age::AtMost(age) if age < elapsed) {
                return Missing::Unplaced;
            }
        }

        match applied_at {
            Some(at) if applied < Some(at.index) => Missing::UpTo(at),
            _ => Missing::Nothing,
        }
    }
}
