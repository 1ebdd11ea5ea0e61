//! Writes, their limits, and their outcomes.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{Hint, KEY_SIZE_MAX, KvError, Limited, TXN_KEYS_MAX, TXN_SIZE_MAX, VALUE_SIZE_MAX};
use crate::into_bytes::IntoBytes;

/// Request to write exactly once, however often it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRequest {
    /// Cluster of the session. Sessions of different clusters may have the same id.
    #[serde(rename = "c")]
    pub cluster: u128,
    /// Id of the session.
    #[serde(rename = "s")]
    pub session: u64,
    /// Number of the write in the session, from 1.
    #[serde(rename = "q")]
    pub sequence: u64,
    /// The client has received all answers with a lower sequence. The minimum is 1.
    #[serde(rename = "f")]
    pub floor: u64,
    /// Operation.
    #[serde(rename = "o")]
    pub op: WriteOp,
}

/// Operation of a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteOp {
    /// Sets a key, whether it exists or not.
    #[serde(rename = "p")]
    Put {
        /// Key, with 1 to [`KEY_SIZE_MAX`] bytes.
        #[serde(rename = "k")]
        key: Bytes,
        /// Value, with at most [`VALUE_SIZE_MAX`] bytes.
        #[serde(rename = "v")]
        value: Bytes,
    },
    /// Removes a key, if it exists.
    #[serde(rename = "d")]
    Delete {
        /// Key, with 1 to [`KEY_SIZE_MAX`] bytes.
        #[serde(rename = "k")]
        key: Bytes,
    },
    /// Sets a key if the condition holds.
    #[serde(rename = "c")]
    Cas {
        /// Key, with 1 to [`KEY_SIZE_MAX`] bytes.
        #[serde(rename = "k")]
        key: Bytes,
        /// Condition on the current state of the key.
        #[serde(rename = "e")]
        expect: Expect,
        /// Value, with at most [`VALUE_SIZE_MAX`] bytes.
        #[serde(rename = "v")]
        value: Bytes,
    },
    /// Changes several keys at one revision if all conditions hold; otherwise changes none.
    #[serde(rename = "t")]
    Txn(Txn),
}

/// Transaction. Its conditions and changes have at most [`TXN_KEYS_MAX`] keys and [`TXN_SIZE_MAX`] bytes in
/// total.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// Conditions on the current state of keys.
    #[serde(rename = "i")]
    pub conditions: Vec<(Bytes, Expect)>,
    /// New values of keys, applied in this order. `None` removes a key.
    #[serde(rename = "c")]
    pub changes: Vec<(Bytes, Option<Bytes>)>,
}

impl Txn {
    /// Adds a condition on the current state of `key`.
    #[must_use]
    pub fn when<K>(mut self, key: impl IntoBytes<K>, expect: Expect) -> Self {
        self.conditions.push((key.into_bytes(), expect));
        self
    }

    /// Adds a change that sets a key.
    #[must_use]
    pub fn put<K, V>(mut self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Self {
        self.changes.push((key.into_bytes(), Some(value.into_bytes())));
        self
    }

    /// Adds a change that removes a key, if it exists.
    #[must_use]
    pub fn delete<K>(mut self, key: impl IntoBytes<K>) -> Self {
        self.changes.push((key.into_bytes(), None));
        self
    }

    /// Returns the total size of its keys and values in bytes, including expected ones.
    pub fn size(&self) -> usize {
        self.sizes().map(|(key, value_size)| key.len() + value_size).sum()
    }

    /// Returns each key, with the size of its expected or new value.
    fn sizes(&self) -> impl Iterator<Item = (&Bytes, usize)> {
        let expected = self.conditions.iter().map(|(key, expect)| match expect {
            Expect::Value(value) => (key, value.len()),
            Expect::Absent | Expect::Revision(_) => (key, 0),
        });
        let new = self.changes.iter().map(|(key, value)| (key, value.as_ref().map_or(0, Bytes::len)));
        expected.chain(new)
    }

    fn check(&self) -> Result<(), KvError> {
        let count = self.conditions.len() + self.changes.len();
        if count > TXN_KEYS_MAX {
            return Err(KvError::TooManyKeys { count: count as u64, max: TXN_KEYS_MAX as u64 });
        }
        self.sizes().try_for_each(|(key, _)| check_key(key))?;
        let size = self.size();
        if size > TXN_SIZE_MAX {
            return Err(KvError::too_large(Limited::Request, size, TXN_SIZE_MAX));
        }
        Ok(())
    }
}

/// Condition of a [`WriteOp::Cas`] or [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// The key does not exist.
    #[serde(rename = "a")]
    Absent,
    /// The key was last written at this revision.
    #[serde(rename = "r")]
    Revision(u64),
    /// The key has exactly this value.
    #[serde(rename = "v")]
    Value(Bytes),
}

impl WriteOp {
    /// Checks keys and values against their limits. Both the client and the server do this before a proposal.
    ///
    /// # Errors
    /// [`KvError::EmptyKey`], [`KvError::TooLarge`] or [`KvError::TooManyKeys`].
    pub fn check(&self) -> Result<(), KvError> {
        match self {
            Self::Put { key, value } => check_key(key).and_then(|()| check_value(value)),
            Self::Delete { key } => check_key(key),
            Self::Txn(txn) => txn.check(),
            Self::Cas { key, expect, value } => {
                check_key(key)?;
                if let Expect::Value(expected) = expect {
                    check_value(expected)?;
                }
                check_value(value)
            }
        }
    }
}

/// Checks a key against its size limits.
///
/// # Errors
/// [`KvError::EmptyKey`] or [`KvError::TooLarge`].
pub fn check_key(key: &[u8]) -> Result<(), KvError> {
    match key.len() {
        0 => Err(KvError::EmptyKey),
        size if size > KEY_SIZE_MAX => Err(KvError::too_large(Limited::Key, size, KEY_SIZE_MAX)),
        _ => Ok(()),
    }
}

/// Checks a value against its size limit.
///
/// # Errors
/// [`KvError::TooLarge`].
pub fn check_value(value: &[u8]) -> Result<(), KvError> {
    if value.len() > VALUE_SIZE_MAX {
        return Err(KvError::too_large(Limited::Value, value.len(), VALUE_SIZE_MAX));
    }
    Ok(())
}

/// Answer to a write that is settled permanently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteAnswer {
    /// Outcome of the write.
    #[serde(rename = "r")]
    pub reply: WriteReply,
    /// Leader, if it is not the node that answered.
    #[serde(rename = "l")]
    pub leader: Option<Hint>,
}

/// Permanent outcome of a write, with the revision at which it was settled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteReply {
    /// The write took effect.
    #[serde(rename = "c")]
    Committed {
        /// Revision of the write.
        #[serde(rename = "r")]
        revision: u64,
        /// True if the key existed before. For a transaction: true if any changed key existed.
        #[serde(rename = "x")]
        existed: bool,
    },
    /// The condition did not hold, and the write has no effect.
    #[serde(rename = "f")]
    ConditionFailed {
        /// Revision at which the condition was checked.
        #[serde(rename = "r")]
        revision: u64,
        /// Revision of the last write to the key; `None` if the key did not exist.
        #[serde(rename = "m")]
        mod_revision: Option<u64>,
        /// Number of the first condition that did not hold in a transaction, counted from 1. `None` for a
        /// cas.
        #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
        number: Option<u32>,
    },
    /// The write was resolved before it was applied. It has no effect and never will.
    #[serde(rename = "b")]
    RolledBack {
        /// Revision of the tombstone.
        #[serde(rename = "r")]
        revision: u64,
    },
    /// The state machine refused the command, because it exceeds a limit or has an unknown format. The write
    /// has no effect.
    #[serde(rename = "j")]
    Rejected {
        /// Revision at which the command was refused.
        #[serde(rename = "r")]
        revision: u64,
    },
}

impl WriteReply {
    /// Returns the revision at which the write was settled.
    pub fn revision(&self) -> u64 {
        match self {
            Self::Committed { revision, .. }
            | Self::ConditionFailed { revision, .. }
            | Self::RolledBack { revision }
            | Self::Rejected { revision } => *revision,
        }
    }
}

/// Request for the outcome of a write, which also settles it: a write without a record is rolled back
/// permanently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolveRequest {
    /// Cluster of the session.
    #[serde(rename = "c")]
    pub cluster: u128,
    /// Id of the session.
    #[serde(rename = "s")]
    pub session: u64,
    /// Number of the write.
    #[serde(rename = "q")]
    pub sequence: u64,
    /// As in [`WriteRequest`], if the owner of the session sends the request; 0 from clients that have only a
    /// token.
    #[serde(rename = "f")]
    pub floor: u64,
}

/// Result of resolving a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolved {
    /// The write is settled.
    #[serde(rename = "s")]
    Settled(WriteReply),
    /// The outcome can no longer be determined. This never means *not committed*.
    #[serde(rename = "u")]
    Unknowable(Unknowable),
}

/// Reason why the outcome of a write can no longer be determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unknowable {
    /// The session does not exist: it has expired or was closed.
    #[serde(rename = "x")]
    SessionExpired,
    /// The owner of the session had received the answer, so its record was removed.
    #[serde(rename = "s")]
    AnswerReceived,
    /// The write belongs to another cluster.
    #[serde(rename = "c")]
    ForeignCluster,
}

impl fmt::Display for Unknowable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SessionExpired => "its session has expired or was closed",
            Self::AnswerReceived => "its answer was received before, and dropped after that",
            Self::ForeignCluster => "it belongs to another cluster",
        })
    }
}
