//! Backups of a running cluster, and keys as they were earlier.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Point in the past of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Point {
    /// State after the change with this revision.
    Revision(u64),
    /// State before the first change that is later than this time, in milliseconds since the Unix epoch.
    TimeMs(u64),
}

/// Request of [`KvBackup::past_keys`](crate::api::KvBackup::past_keys).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRequest {
    /// Prefix of the keys.
    pub prefix: Bytes,
    /// Point to read. Later pages name the revision of the first.
    pub point: Point,
    /// First key of the page; empty for the first page.
    pub from: Bytes,
}

/// Answer of [`KvBackup::past_keys`](crate::api::KvBackup::past_keys).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PastReply {
    /// Page of keys.
    Page(PastPage),
    /// The node is reading the backups. Ask the same node again: it has waited a moment before this answer.
    Reading,
    /// Neither the history nor a backup has this point. The text says why, and what can be reached.
    Unreachable(String),
}

/// Keys as they were at a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastPage {
    /// Revision of the point.
    pub revision: u64,
    /// The keys come from a backup, not from the history.
    pub is_from_backup: bool,
    /// Keys, ascending. A page may be empty although more follow.
    pub keys: Vec<PastKey>,
    /// [`PastRequest::from`] of the next page, if there is one.
    pub next: Option<Bytes>,
}

/// Key in a [`PastPage`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastKey {
    /// Key.
    pub key: Bytes,
    /// Value.
    pub value: Bytes,
    /// Lease that the key had, or 0.
    pub lease: u64,
}

/// State of the backups of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BackupStatus {
    /// Folder or bucket.
    pub target: String,
    /// This node uploads the backups now.
    pub is_uploading: bool,
    /// Newest revision that can be restored; `None` if the node knows of none.
    pub revision: Option<u64>,
    /// Milliseconds since the backups last held every committed write. Without a backup, the time since this node
    /// began to upload.
    pub age_ms: u64,
    /// Reason why the last attempt failed, until one succeeds. At a follower: why it cannot verify the backups.
    pub error: Option<String>,
    /// Folder of the target to which the node uploads, if the cluster has left its first one because of another history.
    #[serde(default)]
    pub moved_to: Option<String>,
    /// Newest revision for which this node has read all that a restore needs.
    #[serde(default)]
    pub verified_revision: Option<u64>,
    /// Milliseconds since it last found the backups sound and current, or since it began to look. `None` unless it
    /// verifies them, which a leader does only if it is the only member.
    #[serde(default)]
    pub verified_age_ms: Option<u64>,
    /// Milliseconds between two uploads of the changes; 0 if the node does not report it.
    #[serde(default)]
    pub interval_ms: u64,
}
