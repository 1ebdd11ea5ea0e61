//! Writes that this node has answered, and that its stale reads must therefore include.
//!
//! A follower answers a write as soon as the leader does, and applies it later. The write does not wait for that, because few
//! are followed by a stale read. The read waits instead. A leader applies each write before it answers, so it notes nothing.

use parking_lot::Mutex;
use rpc_core::runtime::BootTime;

use crate::lifecycle::Lifecycle;
use crate::network::messages::AppliedAt;
use crate::outcome::Age;

/// Newest writes that a leader has applied for this node since it started.
#[derive(Default)]
pub(crate) struct OwnWrites(Mutex<Newest>);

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
        let mut newest = self.0.lock();
        newest.applied_at = newest.applied_at.max(Some(applied_at));
    }

    /// As [`OwnWrites::note`], for an answer without a place in the log, which has arrived `now`.
    pub(crate) fn note_unplaced(&self, now: BootTime) {
        let mut newest = self.0.lock();
        newest.unplaced_at = newest.unplaced_at.max(Some(now));
    }

    /// Returns the revision that a stale read will have at least.
    pub(crate) fn revision(&self, lifecycle: &Lifecycle) -> u64 {
        let applied = lifecycle.host.applied();
        let ahead = self.0.lock().applied_at.filter(|at| applied.index() < Some(at.index));
        ahead.map_or(applied.revision, |at| at.revision)
    }

    pub(super) fn missing(&self, lifecycle: &Lifecycle) -> Missing {
        let Newest { applied_at, unplaced_at } = *self.0.lock();
        let applied = lifecycle.host.applied().index();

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
