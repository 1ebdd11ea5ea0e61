//! Effects of past changes on the time to live (TTL) of their keys.
//!
//! The released answers to writes and watches cannot gain a field, so a client asks for these afterwards.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{KvError, check_key};

/// Maximum number of changes in a [`TtlEventsRequest`].
pub const TTL_EVENTS_MAX: usize = 256;

/// Request for one [`TtlEvent`] per change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TtlEventsRequest {
    /// Cluster of the revisions, if the caller knows it. Another cluster refuses the request.
    #[serde(rename = "u")]
    pub cluster: Option<u128>,
    /// Changes, at most [`TTL_EVENTS_MAX`].
    #[serde(rename = "c")]
    pub changes: Vec<ChangeId>,
}

/// Name of a change in the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeId {
    /// Key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// Revision that changed the key.
    #[serde(rename = "r")]
    pub revision: u64,
}

/// Answer to a [`TtlEventsRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TtlEventsReply {
    /// Events in the order of the changes.
    #[serde(rename = "e")]
    pub events: Vec<TtlEvent>,
}

/// Relation of a change to the TTL of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TtlEvent {
    /// The key was removed because its lease expired.
    #[serde(rename = "x")]
    Expired,
    /// A put has made an expiring key permanent.
    #[serde(rename = "p")]
    Persisted,
    /// Any other change, including a delete and the revocation of a lease.
    #[serde(rename = "n")]
    Neither,
    /// The history does not tell, or the client is not allowed to read the key.
    #[serde(rename = "u")]
    Unknown,
}

impl TtlEventsRequest {
    /// Checks the request against the limits.
    ///
    /// # Errors
    /// [`KvError::TooManyKeys`], [`KvError::EmptyKey`] or [`KvError::TooLarge`].
    pub fn check(&self) -> Result<(), KvError> {
        if self.changes.len() > TTL_EVENTS_MAX {
            return Err(KvError::TooManyKeys {
                count: self.changes.len() as u64,
                max: TTL_EVENTS_MAX as u64,
            });
        }
        self.changes.iter().try_for_each(|change| check_key(&change.key))
    }
}

impl TtlEvent {
    /// Returns whether the key has expired, or `None` if that is not known.
    pub fn is_expiry(self) -> Option<bool> {
        match self {
            Self::Expired => Some(true),
            Self::Persisted | Self::Neither => Some(false),
            Self::Unknown => None,
        }
    }
}
