//! Reads of present and earlier states, and changes of keys with their metadata.
//!
//! The store keeps every change for a while (docs/reference/guarantees.md). A request that names a revision also names
//! its cluster, because revisions of different clusters are unrelated. Requests for a revision that is no
//! longer kept fail with [`crate::api::KvError::Compacted`].

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::{Age, Consistency, Hint, KeyRange};

/// Key with its metadata at one revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// Value, if it was requested.
    #[serde(rename = "v")]
    pub value: Option<Bytes>,
    /// Revision of the write that created the key. A key that is deleted and set again gets a new one.
    #[serde(rename = "c")]
    pub created: u64,
    /// Revision of the last write to the key.
    #[serde(rename = "m")]
    pub modified: u64,
    /// Number of writes to the key since its creation: 1 for the write that created it.
    #[serde(rename = "n")]
    pub version: u64,
    /// Lease that the key belongs to.
    #[serde(rename = "l")]
    pub lease: Option<u64>,
}

/// Revision of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct At {
    /// Id of the cluster, if the caller knows it. A node of another cluster refuses the request.
    #[serde(rename = "c")]
    pub cluster: Option<u128>,
    /// Revision.
    #[serde(rename = "r")]
    pub revision: u64,
}

/// Request to read a page of keys, in the order of their bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRequest {
    /// Range of keys.
    #[serde(rename = "k")]
    pub keys: KeyRange,
    /// Revision whose state is read; `None` for the present one.
    #[serde(rename = "r")]
    pub at: Option<At>,
    /// Maximum number of keys. A page has at most [`crate::api::PAGE_KEYS_MAX`].
    #[serde(rename = "n")]
    pub limit: u32,
    /// Data to return.
    #[serde(rename = "w")]
    pub what: Wanted,
    /// Required freshness. A stale read of an earlier revision may miss that it was compacted.
    #[serde(rename = "c")]
    pub consistency: Consistency,
}

impl ReadRequest {
    /// Returns the request for the page after `page`, at the same revision; `None` if it was the last one.
    ///
    /// ```
    /// # use kv_client::{Client, Refusal, api::{Item, ReadRequest}};
    /// async fn read_all(client: &Client, first: ReadRequest) -> Result<Vec<Item>, Refusal> {
    ///     let (mut items, mut next) = (Vec::new(), Some(first));
    ///     while let Some(request) = next {
    ///         let page = client.read(request.clone()).await?;
    ///         next = request.next(&page);
    ///         items.extend(page.items);
    ///     }
    ///     Ok(items)
    /// }
    /// ```
    pub fn next(&self, page: &ReadReply) -> Option<Self> {
        let keys = KeyRange { from: page.next.clone()?, to: self.keys.to.clone() };
        let at = Some(At { cluster: Some(page.cluster), revision: page.revision });
        Some(Self { keys, at, ..self.clone() })
    }
}

/// Data that a read returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wanted {
    /// Keys with metadata and values.
    #[default]
    #[serde(rename = "v")]
    Values,
    /// Keys with metadata.
    #[serde(rename = "k")]
    Keys,
    /// Only the number of keys. One page counts up to [`crate::api::PAGE_COUNT_MAX`] keys.
    #[serde(rename = "n")]
    Count,
}

/// Page of keys at one revision. With `at` set to that revision, the next pages belong to the same state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadReply {
    /// Keys in ascending order; none if only their number was requested.
    #[serde(rename = "k")]
    pub items: Vec<Item>,
    /// Number of keys in this page.
    #[serde(rename = "n")]
    pub count: u64,
    /// First key of the next page; `None` if this is the last one.
    #[serde(rename = "x")]
    pub next: Option<Bytes>,
    /// Revision of the state that was read.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Id of the cluster.
    #[serde(rename = "c")]
    pub cluster: u128,
    /// Maximum age of the present state; [`Age::Linearizable`] if a revision was requested.
    #[serde(rename = "a")]
    pub age: Age,
    /// Leader, if it is not the node that answered.
    #[serde(rename = "l")]
    pub leader: Option<Hint>,
}

/// Request for the kept versions of one key, newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionsRequest {
    /// Key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// Only versions before this revision; `None` begins with the newest.
    #[serde(rename = "b")]
    pub before: Option<At>,
    /// Maximum number of versions. A page has at most [`crate::api::PAGE_KEYS_MAX`].
    #[serde(rename = "n")]
    pub limit: u32,
}

/// Versions of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionsReply {
    /// Versions, newest first.
    #[serde(rename = "v")]
    pub versions: Vec<Version>,
    /// True if there are older versions: request those before the last one.
    #[serde(rename = "x")]
    pub more: bool,
    /// Oldest revision whose state can be read.
    #[serde(rename = "o")]
    pub oldest: u64,
    /// Revision of the present state.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Id of the cluster.
    #[serde(rename = "c")]
    pub cluster: u128,
}

/// One version of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "KeyVersion")] // for schemas, which also have the version of a node
pub struct Version {
    /// State of the key after the write; `None` if the write removed it.
    #[serde(rename = "i")]
    pub item: Option<Item>,
    /// Revision of the write.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Wall clock of the leader at the write, in milliseconds since the Unix epoch. It is only for people.
    #[serde(rename = "t")]
    pub time_ms: u64,
}

/// Request for the changes of keys after a revision. If there are none yet, the answer waits for one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesRequest {
    /// Range of keys.
    #[serde(rename = "k")]
    pub keys: KeyRange,
    /// Revision after which changes are returned.
    #[serde(rename = "r")]
    pub after: At,
    /// Maximum time to wait for a change, in milliseconds. Afterwards, the answer has no changes.
    #[serde(rename = "w")]
    pub wait_ms: u32,
    /// Return the previous state of each key as well.
    #[serde(rename = "p")]
    pub previous: bool,
}

/// Next changes, in the order of their revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesReply {
    /// Changes. Those of one revision are never split between two answers.
    #[serde(rename = "c")]
    pub changes: Vec<Change>,
    /// Revision up to which the changes are complete, at which the next request continues.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Id of the cluster.
    #[serde(rename = "u")]
    pub cluster: u128,
}

/// Change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// New state of the key; `None` if it was removed.
    #[serde(rename = "i")]
    pub item: Option<Item>,
    /// Revision of the write. All changes of one transaction have the same revision.
    #[serde(rename = "r")]
    pub revision: u64,
    /// State before the change, if it was requested and the key existed. It has no value if the answer has no
    /// room for it, because the previous values of one revision have more than 4 MiB:
    /// [`Change::previous_request`] reads it.
    #[serde(rename = "p")]
    pub previous: Option<Item>,
}

impl Change {
    /// Returns the request that reads the state before the change, if the answer had no room for its value.
    /// `cluster` is that of the answer.
    pub fn previous_request(&self, cluster: u128) -> Option<ReadRequest> {
        self.previous.as_ref().filter(|previous| previous.value.is_none())?;
        let at = At { cluster: Some(cluster), revision: self.revision.saturating_sub(1) };
        Some(ReadRequest {
            keys: KeyRange::of_key(self.key.clone()),
            at: Some(at),
            limit: 1,
            what: Wanted::Values,
            consistency: Consistency::Linearizable,
        })
    }
}
