//! Put, delete and cas in the log, and their answers in the session table. These are durable formats.

use bytes::Bytes;
use kv_client_protocol::api::{Caller, Login};
use rpc_core::rpc::codec::{self, CodecError};
use serde::{Deserialize, Serialize};

use crate::{FORMAT, KEY_SIZE_MAX, decode, encode_after, encode_as, sender, value_size_max};

/// Command of this state machine in a log entry. Encoded as the format number [`FORMAT`] in one byte, then this as CBOR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyCommand {
    /// Sets a key, whether it exists or not.
    Put {
        /// Key to set.
        key: Bytes,
        /// New value.
        value: Bytes,
    },
    /// Removes a key, if it exists.
    Delete {
        /// Key to remove.
        key: Bytes,
    },
    /// Sets a key if the condition holds.
    Cas {
        /// Key to set.
        key: Bytes,
        /// Condition on the current state of the key.
        expect: Expect,
        /// New value.
        value: Bytes,
    },
    /// Changes several keys if all conditions hold; otherwise changes none.
    Txn {
        /// Conditions on the current state of keys.
        conditions: Vec<(Bytes, Expect)>,
        /// New values of keys, applied in this order. `None` removes a key.
        changes: Vec<(Bytes, Option<Bytes>)>,
    },
}

/// Condition of a [`KeyCommand::Cas`] or [`KeyCommand::Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// The key does not exist.
    Absent,
    /// The key was last written at this revision.
    Revision(u64),
    /// The key holds exactly these bytes.
    Value(Bytes),
}

/// Result of a command, kept in the session table. Encoded as the format number in one byte, then this as
/// CBOR. It takes a few bytes and never contains values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandAnswer {
    /// The keys were set.
    Written {
        /// True if any of them existed before.
        existed: bool,
    },
    /// The key does not exist any more.
    Deleted {
        /// True if it existed before.
        existed: bool,
    },
    /// A condition did not hold; nothing was changed.
    ConditionFailed {
        /// Revision of the last write of the key; `None` if the key does not exist.
        mod_revision: Option<u64>,
        /// Number of the first condition of a transaction that did not hold, counted from 1. `None` for a
        /// compare-and-set.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        number: Option<u32>,
    },
    /// The command cannot be decoded or exceeds a limit; nothing was changed.
    Refused,
}

impl KeyCommand {
    /// Encodes the command for the log.
    ///
    /// # Errors
    /// Never fails in practice: plain data always has an encoding.
    pub fn encode(&self) -> Result<Bytes, CodecError> {
        self.encode_for(&Caller::Root.into())
    }

    /// As [`KeyCommand::encode`], for a command of this client. Others than [`Caller::Root`] need format level 5.
    pub(crate) fn encode_for(&self, sender: &Login) -> Result<Bytes, CodecError> {
        self.encode_after(&sender::head(sender))
    }

    /// As [`KeyCommand::encode`], after the bytes `head`: the digest and the sender.
    pub fn encode_after(&self, head: &[u8]) -> Result<Bytes, CodecError> {
        let size = match self {
            Self::Put { key, value } | Self::Cas { key, value, .. } => key.len() + value.len(),
            Self::Delete { .. } | Self::Txn { .. } => 0,
        };
        encode_after(head, FORMAT, self, size)
    }

    /// Decodes the output of [`KeyCommand::encode`]. Returns `None` if the bytes do not have this format.
    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        Self::decode_put_or_cas(bytes).or_else(|| decode(bytes))
    }

    /// Decodes a put or a cas, without a search for its fields by their names. The value shares the memory of
    /// `bytes`. Returns `None` for everything else.
    pub(crate) fn decode_put_or_cas(bytes: &Bytes) -> Option<Self> {
        let value = |field: &[u8]| codec::byte_string(&bytes.slice_ref(field.strip_prefix(b"\x65value")?));
        if let Some(fields) = bytes.strip_prefix(b"\x01\xa1\x63Put\xa2\x63key") {
            let (key, size) = codec::decode_first(fields).ok()?;
            return Some(Self::Put { key, value: value(&fields[size..])? });
        }
        let fields = bytes.strip_prefix(b"\x01\xa1\x63Cas\xa3\x63key")?;
        let (key, size) = codec::decode_first(fields).ok()?;
        let fields = fields[size..].strip_prefix(b"\x66expect")?;
        let (expect, size) = codec::decode_first(fields).ok()?;
        Some(Self::Cas { key, expect, value: value(&fields[size..])? })
    }

    /// Returns the number of conditions and changes.
    pub(crate) fn count(&self) -> usize {
        if let Self::Txn { conditions, changes } = self { conditions.len() + changes.len() } else { 1 }
    }

    /// Returns whether all keys and values are within the limits of a format level.
    pub(crate) fn is_within_limits(&self, level: u8) -> bool {
        let is_key = |key: &Bytes| (1..=KEY_SIZE_MAX).contains(&key.len());
        let is_value = |value: &Bytes| value.len() <= value_size_max(level);
        match self {
            Self::Put { key, value } | Self::Cas { key, value, .. } => is_key(key) && is_value(value),
            Self::Delete { key } => is_key(key),
            Self::Txn { conditions, changes } => {
                conditions.iter().all(|(key, _)| is_key(key))
                    && changes.iter().all(|(key, value)| is_key(key) && value.as_ref().is_none_or(is_value))
            }
        }
    }
}

impl CommandAnswer {
    /// Encodes the answer. Most are the same two, the answers to puts, and need no memory.
    pub(crate) fn encode(&self) -> Result<Bytes, CodecError> {
        match self {
            Self::Written { existed: false } => Ok(Bytes::from_static(CREATED)),
            Self::Written { existed: true } => Ok(Bytes::from_static(REPLACED)),
            answer => encode_as(FORMAT, answer, 0),
        }
    }

    /// Decodes the detail of a settled write. Returns `None` if it does not have this format.
    pub fn decode(detail: &[u8]) -> Option<Self> {
        match detail {
            CREATED => Some(Self::Written { existed: false }),
            REPLACED => Some(Self::Written { existed: true }),
            _ => decode(detail),
        }
    }
}

/// Encoded answer to a put that created its key.
const CREATED: &[u8] = b"\x01\xa1\x67Written\xa1\x67existed\xf4";
/// Encoded answer to a put that replaced a value.
const REPLACED: &[u8] = b"\x01\xa1\x67Written\xa1\x67existed\xf5";
