//! Wait sets: one call that waits for changes in many ranges, as `epoll` does for files
//! (kv-client/PROTOCOL.md, "Many watches").

use serde::{Deserialize, Serialize};

use crate::api::{At, KeyRange, KvError};

/// Request to change a set, which is answered at once, or else to wait until one of its ranges is ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitRequest {
    /// Random id of the set.
    #[serde(rename = "s")]
    pub set: u64,
    /// Number of earlier requests that have changed the set.
    #[serde(rename = "v")]
    pub version: u64,
    /// Ranges to add.
    #[serde(rename = "a")]
    pub added: Vec<Awaited>,
    /// Ids of the ranges to drop. Unknown ones are ignored.
    #[serde(rename = "d")]
    pub dropped: Vec<u64>,
    /// Maximum time to wait, in milliseconds.
    #[serde(rename = "w")]
    pub wait_ms: u32,
}

/// Range in a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Awaited {
    /// Id, which no other range of the set has had.
    #[serde(rename = "i")]
    pub id: u64,
    /// Keys.
    #[serde(rename = "k")]
    pub keys: KeyRange,
    /// Revision after which a change makes the range ready.
    #[serde(rename = "r")]
    pub after: At,
}

/// State of a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitReply {
    /// Ids of all ranges for which a long poll would return a change or an error.
    #[serde(rename = "c")]
    pub ready: Vec<u64>,
    /// Revision up to which the other ranges have no change.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Cluster of that revision.
    #[serde(rename = "u")]
    pub cluster: u128,
}

impl WaitRequest {
    /// Maximum number of ranges that one request adds.
    pub const ADDED_MAX: usize = 256;
    /// Maximum number of ranges that one request drops.
    pub const DROPPED_MAX: usize = 4_096;

    /// Returns whether the request changes the set.
    pub fn is_change(&self) -> bool {
        !self.added.is_empty() || !self.dropped.is_empty()
    }

    /// Checks the request against the limits.
    ///
    /// # Errors
    /// [`KvError::TooManyKeys`], or the error of a range.
    pub fn check(&self) -> Result<(), KvError> {
        for (count, max) in [(self.added.len(), Self::ADDED_MAX), (self.dropped.len(), Self::DROPPED_MAX)] {
            if count > max {
                return Err(KvError::TooManyKeys { count: count as u64, max: max as u64 });
            }
        }
        self.added.iter().try_for_each(|range| range.keys.check())
    }
}
