//! The three outcomes of a command.

use raft_types::Token;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::encoding;
use crate::command::{Record, Verdict};
use crate::outcome::NodeRefusal;

/// Outcome of a command. A method can return it to its own callers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[must_use = "the command may not be committed"]
pub enum Outcome<T> {
    /// A majority has the command on disk, and it was applied exactly once, with this output.
    Committed(T),
    /// The command has no effect, and never will.
    NotCommitted(Reason),
    /// The command may be committed now, later or never. [`Replica::resolve`](super::Replica::resolve) settles it, at
    /// any node. Writing it again could apply it twice.
    Unknown(Token),
}

impl<T: DeserializeOwned> Outcome<T> {
    /// Returns the outcome that the log has recorded for the write with this token.
    pub(super) fn of(record: &Record, token: Token) -> Self {
        match record.verdict {
            Verdict::RolledBack if record.detail.is_empty() => Self::NotCommitted(Reason::RolledBack),
            Verdict::RolledBack => {
                Self::NotCommitted(Reason::Invalid(String::from_utf8_lossy(&record.detail).into_owned()))
            }
            Verdict::Applied => match encoding::decode("an output", &record.detail) {
                Ok(output) => Self::Committed(output),
                Err(error) => {
                    // A node with the leader's version can resolve it.
                    tracing::error!(%token, "{error}");
                    Self::Unknown(token)
                }
            },
        }
    }
}

/// Reason why a command is not committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// The cluster could not take the command in time, for example without a quorum. Writing it again may succeed.
    #[error("{0}")]
    Unavailable(NodeRefusal),
    /// The outcome was in doubt, and the cluster has decided against the command. Writing it again may succeed.
    #[error("rolled back")]
    RolledBack,
    /// The command exceeds a limit, cannot be encoded, or has made the state machine panic. The text says which.
    #[error("{0}")]
    Invalid(String),
}

impl From<NodeRefusal> for Reason {
    fn from(refusal: NodeRefusal) -> Self {
        match refusal {
            NodeRefusal::TooLarge { .. } => Self::Invalid(refusal.to_string()),
            refusal => Self::Unavailable(refusal),
        }
    }
}

/// Error for a token whose outcome can no longer be determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the cluster has no record of this token: it has expired, or belongs to another cluster")]
pub struct Forgotten;
