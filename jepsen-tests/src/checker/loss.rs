//! Writes that a forced switch may lose. The other checkers judge the rest as one history.

use raft_node::offline::REVISION_STEP;

use super::fencing::{self, Guarded, Hold};
use super::leasing::Leased;
use super::watching::Watched;
use crate::history::Operation;

/// Forced switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Last revision that the follower had of its source.
    pub last_kept: u64,
    /// Time of the history after the last answer of the source, and before the first write of its successor.
    pub time: u64,
}

impl Loss {
    /// Returns whether only the lost source can have had this revision.
    pub fn has(&self, revision: u64) -> bool {
        revision > self.last_kept && !self.precedes(revision)
    }

    /// Returns whether this revision comes after the skipped ones.
    pub fn precedes(&self, revision: u64) -> bool {
        revision >= self.last_kept + REVISION_STEP
    }

    /// Returns whether an operation made or saw a lost change.
    pub fn has_operation(&self, operation: &Operation) -> bool {
        operation.ret < self.time && operation.rev.is_some_and(|revision| self.has(revision))
    }

    /// Cuts off the lost changes of a watch that has ended among them.
    pub fn trim_watch(&self, watched: &mut Watched) {
        if self.has(watched.upto) {
            watched.upto = self.last_kept;
            watched.changes.retain(|change| change.revision <= self.last_kept);
        }
    }

    /// Removes what the successor said about a lease of the source, whose grant or end may be lost.
    pub fn trim_lease(&self, leased: &mut Leased) {
        if leased.granted < self.time {
            leased.sights.retain(|sight| sight.ret < self.time);
        }
    }

    /// Checks a lock. Holders take turns across the switch, with rising tokens. The guard of a holder whose release is
    /// lost works again, so guarded writes are checked on each side.
    ///
    /// # Errors
    /// As [`fencing::check`].
    pub fn check_lock(&self, holds: &[Hold], writes: &[Guarded]) -> Result<(), String> {
        fencing::check(holds, &[])?;
        for is_later in [false, true] {
            let holds: Vec<_> =
                holds.iter().filter(|it| (it.acquired >= self.time) == is_later).cloned().collect();
            let writes: Vec<_> =
                writes.iter().filter(|it| self.precedes(it.revision) == is_later).copied().collect();
            fencing::check(&holds, &writes)?;
        }
        Ok(())
    }
}
