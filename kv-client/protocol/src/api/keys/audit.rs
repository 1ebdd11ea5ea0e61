//! Changes and versions of keys with the user who made them.
//!
//! The store knows the writer of a version since format level 6, and only while authentication is on.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{At, KeyRange, VersionsReply};

/// Request for the changes of keys after a revision. If there are none yet, the answer waits for one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRequest {
    /// Range of keys.
    #[serde(rename = "k")]
    pub keys: KeyRange,
    /// Revision after which changes are returned.
    #[serde(rename = "r")]
    pub after: At,
    /// Maximum time to wait for a change, in milliseconds. Afterwards, the answer has no changes.
    #[serde(rename = "w")]
    pub wait_ms: u32,
}

/// Next changes, in the order of their revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditReply {
    /// Changes. Those of one revision are never split between two answers.
    #[serde(rename = "c")]
    pub changes: Vec<AuditedChange>,
    /// Revision up to which the changes are complete, at which the next request continues.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Id of the cluster.
    #[serde(rename = "u")]
    pub cluster: u128,
}

/// Change of one key, without its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedChange {
    /// Key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// Revision of the write. All changes of one transaction have the same revision.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Number of writes to the key since its creation; 0 if this one removed it.
    #[serde(rename = "n")]
    pub version: u64,
    /// Wall clock of the leader at the write, in milliseconds since the Unix epoch. It is only for people.
    #[serde(rename = "t")]
    pub time_ms: u64,
    /// User who made the change, or [`crate::api::ROOT`] for a client with the cluster's key. `None` if no user
    /// did, as at the end of a lease, or if the store does not know it.
    #[serde(rename = "w")]
    pub writer: Option<String>,
}

/// Versions of one key with their writers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryReply {
    /// Versions, newest first.
    #[serde(rename = "v")]
    pub versions: VersionsReply,
    /// Writer of each version, as in [`AuditedChange::writer`].
    #[serde(rename = "w")]
    pub writers: Vec<Option<String>>,
}
