//! Verdict of a checker, with its evidence.

use std::fmt;

use bytes::Bytes;

use crate::history::{Completion, Operation};

/// Verdict of a checker on a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryVerdict {
    /// An order exists that explains every answer.
    Linearizable {
        /// Number of operations in the history, including those without an effect or an answer.
        operations: usize,
    },
    /// No order explains this operation.
    Violation(Box<Violation>),
    /// The checker reached no decision.
    Undecided {
        /// Reason, as a sentence.
        why: String,
    },
}

impl HistoryVerdict {
    /// Returns the rank of the verdict: a violation outweighs undecided, which outweighs linearizable.
    pub(super) const fn severity(&self) -> u8 {
        match self {
            Self::Linearizable { .. } => 0,
            Self::Undecided { .. } => 1,
            Self::Violation(_) => 2,
        }
    }

    /// Returns the name of the verdict.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Linearizable { .. } => "linearizable",
            Self::Violation(_) => "violation",
            Self::Undecided { .. } => "undecided",
        }
    }
}

/// Evidence that a history is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Key with the violation.
    pub key: String,
    /// Operation that cannot be explained. The history before its return can be.
    pub operation: Operation,
    /// Description of the contradiction, as a sentence.
    pub explanation: String,
    /// Operations that the explanation refers to, each with its role, in reading order.
    pub evidence: Vec<(&'static str, Operation)>,
}

impl Violation {
    /// Adds writes that failed although their value was read. They are the most serious evidence.
    pub(super) fn show_failed_writes<'a>(&mut self, operations: impl IntoIterator<Item = &'a Operation>) {
        let Some(seen) = self.operation.action.sees().map(Option::<&Bytes>::cloned) else { return };
        let after_culprit = self
            .evidence
            .iter()
            .position(|(role, _)| *role == "impossible")
            .map_or(self.evidence.len(), |at| at + 1);
        for operation in operations {
            let failed = operation.action.result() == Completion::Fail && operation.key == self.key;
            if failed && operation.action.leaves() == Some(seen.as_ref()) {
                self.evidence.insert(after_culprit, ("failed", operation.clone()));
            }
        }
    }
}

impl fmt::Display for Violation {
    /// Prints the explanation on the first line, then one line of evidence each, with the roles in a column.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key \"{}\": {}", self.key.escape_debug(), self.explanation)?;
        for (role, operation) in self.evidence.iter().take(EVIDENCE_LINES_MAX) {
            write!(f, "\n  {role:<10} {operation}")?;
        }
        match self.evidence.len().saturating_sub(EVIDENCE_LINES_MAX) {
            0 => Ok(()),
            more => write!(f, "\n  ... and {more} more"),
        }
    }
}

/// Maximum number of operations printed as evidence.
const EVIDENCE_LINES_MAX: usize = 24;
