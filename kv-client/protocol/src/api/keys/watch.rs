//! Watches for changes of keys.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{At, Change, ChangesReply, ChangesRequest, KeyRange};

/// Request for the changes of keys after a revision. If there are none yet, the answer waits for one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchRequest {
    /// Range of keys.
    #[serde(rename = "k")]
    pub keys: KeyRange,
    /// Revision after which changes are returned.
    #[serde(rename = "r")]
    pub after: u64,
    /// Maximum time to wait for a change, in milliseconds. Afterwards, the answer has no changes.
    #[serde(rename = "w")]
    pub wait_ms: u32,
}

/// Next changes, in the order of their revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchReply {
    /// Changes. A transaction is never split between two answers.
    #[serde(rename = "c")]
    pub changes: Vec<KeyChange>,
    /// Revision up to which the changes are complete, at which the next request continues.
    #[serde(rename = "r")]
    pub revision: u64,
}

/// Key that was set or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    /// Key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// New value; `None` if the key was removed.
    #[serde(rename = "v")]
    pub value: Option<Bytes>,
    /// Revision of the write. All changes of one transaction have the same revision.
    #[serde(rename = "r")]
    pub revision: u64,
}

impl WatchRequest {
    /// Returns the same request in the form that has replaced this one.
    pub fn into_changes(self) -> ChangesRequest {
        let Self { keys, after, wait_ms } = self;
        ChangesRequest { keys, after: At { cluster: None, revision: after }, wait_ms, previous: false }
    }
}

impl ChangesReply {
    /// Returns the changes without their metadata.
    pub fn into_watch(self) -> WatchReply {
        let plain = |Change { key, item, revision, .. }| KeyChange {
            key,
            value: item.and_then(|item| item.value),
            revision,
        };
        WatchReply { changes: self.changes.into_iter().map(plain).collect(), revision: self.revision }
    }
}
