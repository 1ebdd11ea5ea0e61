//! Reads.

use bytes::Bytes;
use raft_types::Consistency;
use serde::{Deserialize, Serialize};

use crate::api::{Hint, KEY_SIZE_MAX, KvError, Limited};
use crate::into_bytes::IntoBytes;

/// Request to read a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetRequest {
    /// Key, with 1 to [`crate::api::KEY_SIZE_MAX`] bytes.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// Required freshness of the answer.
    #[serde(rename = "c")]
    pub consistency: Consistency,
}

/// Request to read a page of keys, in the order of their bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    /// Range of keys.
    #[serde(rename = "k")]
    pub keys: KeyRange,
    /// Maximum number of keys. The answer has at most [`crate::api::PAGE_KEYS_MAX`].
    #[serde(rename = "n")]
    pub limit: u32,
    /// Include the values.
    #[serde(rename = "v")]
    pub values: bool,
    /// Required freshness of the answer.
    #[serde(rename = "c")]
    pub consistency: Consistency,
}

/// Range of keys between two bounds of at most [`crate::api::KEY_SIZE_MAX`] bytes each. The default contains all
/// keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// First key, inclusive.
    #[serde(rename = "f")]
    pub from: Bytes,
    /// End of the range, exclusive; `None` if it is unbounded.
    #[serde(rename = "t")]
    pub to: Option<Bytes>,
}

impl KeyRange {
    /// Returns the range that contains exactly one key.
    pub fn of_key<K>(key: impl IntoBytes<K>) -> Self {
        let from = key.into_bytes();
        let to = [from.as_ref(), &[0]].concat().into();
        Self { from, to: Some(to) }
    }

    /// Returns the range of all keys that begin with `prefix`.
    pub fn of_prefix<K>(prefix: impl IntoBytes<K>) -> Self {
        let from = prefix.into_bytes();
        // The range ends at the next greater prefix. A byte 0xff cannot be increased.
        let last = from.iter().rposition(|byte| *byte != 0xff);
        let to = last.map(|last| {
            let mut to = from[..=last].to_vec();
            to[last] += 1;
            to.into()
        });
        Self { from, to }
    }

    /// Returns whether the range contains a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from.as_ref() <= key && self.to.as_ref().is_none_or(|to| key < to.as_ref())
    }

    /// Checks both bounds against the size limit of keys. The end may have one byte more, as that of a range
    /// with a single key has.
    ///
    /// # Errors
    /// [`KvError::TooLarge`].
    pub fn check(&self) -> Result<(), KvError> {
        let end = self.to.as_ref().map_or(0, Bytes::len).saturating_sub(1);
        let size = self.from.len().max(end);
        if size > KEY_SIZE_MAX {
            return Err(KvError::too_large(Limited::Key, size, KEY_SIZE_MAX));
        }
        Ok(())
    }
}

/// Page of keys at one revision. The next page may be from a later revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeReply {
    /// Keys in ascending order. They are complete up to `next`.
    #[serde(rename = "k")]
    pub entries: Vec<Entry>,
    /// First key of the next page; `None` if this is the last one.
    #[serde(rename = "n")]
    pub next: Option<Bytes>,
    /// Revision of the last applied write that the read reflects.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Maximum age of the page.
    #[serde(rename = "a")]
    pub age: Age,
    /// Leader, if it is not the node that answered.
    #[serde(rename = "l")]
    pub leader: Option<Hint>,
}

/// One key in a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// Value of the key, if it was requested.
    #[serde(rename = "v")]
    pub value: Option<Bytes>,
    /// Revision of the last write to the key.
    #[serde(rename = "m")]
    pub mod_revision: u64,
}

/// Result of reading a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetReply {
    /// Value of the key; `None` if the key does not exist.
    #[serde(rename = "v")]
    pub value: Option<Versioned>,
    /// Revision of the last applied write that the read reflects.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Maximum age of the result.
    #[serde(rename = "a")]
    pub age: Age,
    /// Leader, if it is not the node that answered.
    #[serde(rename = "l")]
    pub leader: Option<Hint>,
}

/// Value with the revision that wrote it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioned {
    /// Value.
    #[serde(rename = "v")]
    pub value: Bytes,
    /// Revision of the last write to the key.
    #[serde(rename = "m")]
    pub mod_revision: u64,
}

/// Maximum age of a read. A greater value is older.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Age {
    /// The read reflects every write that was answered before it started.
    #[serde(rename = "l")]
    Linearizable,
    /// The read reflects every write that was answered at least this many milliseconds before it started.
    #[serde(rename = "m")]
    AtMostMs(u64),
    /// The node cannot determine the age.
    #[serde(rename = "u")]
    Unbounded,
}
