//! Space that the keys below a prefix take.

use std::ops::AddAssign;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Request for the space below a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceRequest {
    /// Prefix. The client must be allowed to read all keys that begin with it.
    pub prefix: Bytes,
    /// Maximum number of children in the reply.
    pub limit: u32,
    /// Byte that ends the name of a child; `/` if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub separator: Option<u8>,
}

impl SpaceRequest {
    /// Highest limit that a node applies.
    pub const LIMIT_MAX: u32 = 500;
}

/// Space below a prefix at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceReply {
    /// Revision that was counted.
    pub revision: u64,
    /// Space of all children, including the omitted ones.
    pub total: SpaceUse,
    /// Largest children, descending by their bytes with history.
    pub children: Vec<SpaceChild>,
    /// Number of further children.
    pub omitted: u64,
    /// Quotas of the answering node that limit some of these keys.
    #[serde(default)]
    pub quotas: Vec<QuotaStatus>,
    /// Separator of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub separator: Option<u8>,
}

/// Quotas of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotasReply {
    /// Quotas, ascending by prefix.
    pub quotas: Vec<QuotaStatus>,
}

/// Quota of a prefix that the client may read, with its use. JSON has the same field names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaStatus {
    /// Prefix, as the quota file has it.
    pub prefix: String,
    /// Number of keys.
    pub keys: u64,
    /// Maximum number of keys.
    pub keys_max: Option<u64>,
    /// Size of the keys and values.
    pub bytes: u64,
    /// Maximum size of the keys and values.
    pub bytes_max: Option<u64>,
}

/// Folder or key directly below a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceChild {
    /// Key up to and including the first separator after the prefix, or the whole key if it has none.
    pub key: Bytes,
    /// Space of its keys.
    pub used: SpaceUse,
}

/// Space of some keys. JSON has the same field names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceUse {
    /// Number of existing keys.
    pub keys: u64,
    /// Size of these keys and their values.
    pub bytes: u64,
    /// Number of earlier versions and deletions in the history.
    pub history_versions: u64,
    /// Size of their keys and values.
    pub history_bytes: u64,
}

impl AddAssign for SpaceUse {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.history_versions += other.history_versions;
        self.history_bytes += other.history_bytes;
    }
}
