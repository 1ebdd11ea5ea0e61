//! Checks whether a history is linearizable: whether one register per key could have given every answer.
//! There are two checkers. They share only the model of an operation, and must agree.
//!
//! [`linearizability`] searches for an order and ignores revisions, so a wrong revision cannot mislead it.
//! [`witness`] takes the order from the revisions, which is fast, and detects wrong revisions.
//! The checkers depend on [`History`] only, not on its source.

pub mod linearizability;
pub mod model;
#[cfg(test)]
mod notation;
mod verdict;
pub mod witness;

use crate::history::History;

pub use self::verdict::{HistoryVerdict, Violation};

/// Verdicts of both checkers on one history.
#[derive(Clone, Debug)]
pub struct Judgement {
    /// Verdict of the black-box search.
    pub linearizability: HistoryVerdict,
    /// Verdict on the order of revisions; `None` if no operation carries a revision.
    pub witness: Option<HistoryVerdict>,
}

impl Judgement {
    /// Returns the combined verdict: a violation if either checker found one; linearizable only if every
    /// checker that ran says so.
    pub fn verdict(&self) -> &HistoryVerdict {
        match &self.witness {
            Some(witness) if witness.severity() > self.linearizability.severity() => witness,
            _ => &self.linearizability,
        }
    }
}

/// Runs both checkers. `steps_max` limits the steps of each checker per key.
pub fn judge(history: &History, steps_max: u64) -> Judgement {
    let revisions = history.operations.iter().any(|operation| operation.rev.is_some());
    Judgement {
        linearizability: linearizability::check(history, steps_max),
        witness: revisions.then(|| witness::check(history, steps_max)),
    }
}

/// Default limit on the steps of a checker per key. The search keeps about 100 bytes per step, so half a
/// gigabyte at most. A key whose history needs more steps is *undecided*.
pub const STEPS_MAX: u64 = 5_000_000;
