//! Outcomes of requests: three for writes, with their reasons.

use std::fmt;

use raft_types::Token;

use crate::api::{AuthError, Denial, KvError, WriteReply};

/// Outcome of a write. [`Outcome::committed`] converts it to a `Result`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a write may be not committed, or its outcome unknown"]
pub enum Outcome {
    /// The write took effect, and is durable on a majority.
    Committed {
        /// Revision of the write.
        revision: u64,
        /// True if the key existed before. For a transaction: true if any changed key existed.
        existed: bool,
    },
    /// The write has no effect and never will. It may be repeated as a new write.
    NotCommitted(Reason),
    /// The write may have taken effect, or may still do so: [`crate::Client::resolve`] settles it.
    Unknown(Token),
}

/// Write that took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Revision of the write.
    pub revision: u64,
    /// True if the key existed before. For a transaction: true if any changed key existed.
    pub existed: bool,
}

impl Outcome {
    /// Converts every outcome except *committed* to an error.
    ///
    /// # Errors
    /// Fails if the write is certainly not committed, or its outcome is unknown. [`WriteError`] distinguishes
    /// the two.
    ///
    /// ```no_run
    /// # async fn write(client: kv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let written = client.put("greeting", "hello").await.committed()?;
    /// println!("committed at revision {}", written.revision);
    /// # Ok(())
    /// # }
    /// ```
    pub fn committed(self) -> Result<Committed, WriteError> {
        match self {
            Self::Committed { revision, existed } => Ok(Committed { revision, existed }),
            Self::NotCommitted(reason) => Err(WriteError::NotCommitted(reason)),
            Self::Unknown(token) => Err(WriteError::Unknown(token)),
        }
    }
}

/// Error for a write that is not known to be committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The write has no effect and never will. It may be repeated as a new write.
    #[error("not committed: {0}")]
    NotCommitted(Reason),
    /// The write may have taken effect, or may still do so: [`crate::Client::resolve`] settles it.
    #[error("outcome unknown until it is resolved with token {0}")]
    Unknown(Token),
}

impl WriteError {
    /// As [`Refusal::is_denial`].
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::NotCommitted(Reason::Refused(refusal)) if refusal.is_denial())
    }

    /// Returns whether the write with this token has failed only for its session, and may be sent in another one.
    pub(crate) fn needs_another_session(&self, token: &Token) -> bool {
        let Self::NotCommitted(Reason::Refused(Refusal::Node(error))) = self else { return false };
        match error {
            KvError::SessionExpired | KvError::ForeignCluster { .. } => true,
            KvError::Stale => token.has_stamp(),
            _ => false,
        }
    }
}

impl From<Refusal> for WriteError {
    fn from(refusal: Refusal) -> Self {
        Self::NotCommitted(Reason::Refused(refusal))
    }
}

impl From<WriteError> for Outcome {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::NotCommitted(reason) => Self::NotCommitted(reason),
            WriteError::Unknown(token) => Self::Unknown(token),
        }
    }
}

impl From<WriteReply> for Outcome {
    fn from(settled: WriteReply) -> Self {
        match settled {
            WriteReply::Committed { revision, existed } => Self::Committed { revision, existed },
            WriteReply::ConditionFailed { revision, mod_revision, number } => {
                Self::NotCommitted(Reason::ConditionFailed { revision, mod_revision, number })
            }
            WriteReply::RolledBack { revision } => Self::NotCommitted(Reason::RolledBack { revision }),
            WriteReply::Rejected { revision } => Self::NotCommitted(Reason::Rejected { revision }),
        }
    }
}

/// Reason why a write was not committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The condition did not hold.
    ConditionFailed {
        /// Revision at which the condition was checked.
        revision: u64,
        /// Revision of the last write to the key; `None` if the key did not exist.
        mod_revision: Option<u64>,
        /// Number of the first condition that did not hold in a transaction, counted from 1. `None` for a
        /// cas.
        number: Option<u32>,
    },
    /// The write was resolved before it was applied.
    RolledBack {
        /// Revision of the tombstone.
        revision: u64,
    },
    /// The state machine refused the command.
    Rejected {
        /// Revision at which it was refused.
        revision: u64,
    },
    /// The write was refused before it was proposed.
    Refused(Refusal),
}

impl Reason {
    /// Returns the reason as one word, for programs (listed in docs/reference/json.md).
    pub fn code(&self) -> &'static str {
        match self {
            Self::ConditionFailed { .. } => "condition_failed",
            Self::RolledBack { .. } => "rolled_back",
            Self::Rejected { .. } => "rejected",
            Self::Refused(refusal) => refusal.code(),
        }
    }

    /// Returns the reason as a cas reports it, for a transaction that has only one condition.
    #[must_use]
    pub fn without_number(self) -> Self {
        match self {
            Self::ConditionFailed { revision, mod_revision, .. } => {
                Self::ConditionFailed { revision, mod_revision, number: None }
            }
            other => other,
        }
    }

    /// Returns the revision at which the write was settled, if it was proposed.
    pub fn revision(&self) -> Option<u64> {
        match self {
            Self::ConditionFailed { revision, .. }
            | Self::RolledBack { revision }
            | Self::Rejected { revision } => Some(*revision),
            Self::Refused(_) => None,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ConditionFailed { revision, mod_revision, number } => {
                match number {
                    None => f.write_str("the condition")?,
                    Some(number) => write!(f, "condition {number}")?,
                }
                write!(f, " failed at revision {revision}: the key ")?;
                match mod_revision {
                    Some(found) => write!(f, "was last written at {found}"),
                    None => f.write_str("is not there"),
                }
            }
            Self::RolledBack { revision } => write!(f, "rolled back at revision {revision}"),
            Self::Rejected { revision } => {
                write!(f, "refused by the state machine at revision {revision}")
            }
            Self::Refused(refusal) => refusal.fmt(f),
        }
    }
}

/// Reason why a request has no effect, or was not served.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A node refused it, or it exceeds a limit that the client checks.
    #[error("{0}")]
    Node(KvError),
    /// No node was reachable, or none answered in time.
    #[error("{detail}")]
    Unreachable {
        /// Nodes that were tried, and the last error.
        detail: String,
    },
}

impl Refusal {
    /// Returns the reason as one word, for programs (listed in docs/reference/json.md).
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => "unreachable",
            Self::Node(error) if Denial::of(error) == Some(Denial::Increment) => "rejected",
            Self::Node(error) => error.code(),
        }
    }

    /// Returns whether the request was refused because of its user, which only an operator can change.
    /// [`KvError::Denied`] also covers what passes by itself, such as a cluster that is fenced.
    pub fn is_denial(&self) -> bool {
        matches!(
            self.denial(),
            Some(
                Denial::UnknownKey
                    | Denial::Auth { error: AuthError::PermissionDenied | AuthError::UserEmpty, .. }
            )
        )
    }

    pub(crate) fn denial(&self) -> Option<Denial<'_>> {
        let Self::Node(error) = self else { return None };
        Denial::of(error)
    }

    /// Returns whether the same request would be refused again, at any node and at any time.
    pub const fn is_final(&self) -> bool {
        matches!(
            self,
            Self::Node(
                KvError::Compacted { .. }
                    | KvError::Denied { .. }
                    | KvError::EmptyKey
                    | KvError::ForeignCluster { .. }
                    | KvError::TooLarge { .. }
                    | KvError::TooManyKeys { .. }
            )
        )
    }
}

impl From<KvError> for Refusal {
    fn from(error: KvError) -> Self {
        Self::Node(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_every_node_refuses_at_any_time_is_final() {
        let is_final = |error| Refusal::Node(error).is_final();
        assert!(is_final(KvError::EmptyKey) && is_final(KvError::Compacted { after: 7 }));
        assert!(!is_final(KvError::NoQuorum) && !is_final(KvError::SessionsFull));
        assert!(!Refusal::Unreachable { detail: String::new() }.is_final());
    }

    #[test]
    fn each_settled_reply_has_its_word() {
        let table = [
            (
                WriteReply::Committed { revision: 1, existed: false },
                Outcome::Committed { revision: 1, existed: false },
            ),
            (
                WriteReply::ConditionFailed { revision: 2, mod_revision: Some(1), number: Some(3) },
                Outcome::NotCommitted(Reason::ConditionFailed {
                    revision: 2,
                    mod_revision: Some(1),
                    number: Some(3),
                }),
            ),
            (
                WriteReply::RolledBack { revision: 3 },
                Outcome::NotCommitted(Reason::RolledBack { revision: 3 }),
            ),
            (WriteReply::Rejected { revision: 4 }, Outcome::NotCommitted(Reason::Rejected { revision: 4 })),
        ];
        for (reply, outcome) in table {
            assert_eq!(Outcome::from(reply), outcome);
        }
    }
}
