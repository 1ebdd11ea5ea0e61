//! Keys of a lease, page by page.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::api::Consistency;

/// Request for the keys of a lease, in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LeaseKeysRequest {
    /// Id of the lease.
    #[serde(rename = "l")]
    pub lease: u64,
    /// Key after which the page begins; empty for the first page.
    #[serde(rename = "a")]
    pub after: Bytes,
    /// Required freshness of the answer.
    #[serde(rename = "c")]
    pub consistency: Consistency,
}

impl LeaseKeysRequest {
    /// Creates a linearizable request for the keys after `after`.
    pub fn new(lease: u64, after: Bytes) -> Self {
        Self { lease, after, consistency: Consistency::Linearizable }
    }
}

/// Page of the keys of a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LeaseKeysReply {
    /// False if the lease has ended, or was never granted.
    #[serde(rename = "e")]
    pub exists: bool,
    /// Keys, up to the one that brings their size to [`crate::api::PAGE_SIZE_FULL`].
    #[serde(rename = "k")]
    pub keys: Vec<Bytes>,
    /// True if the lease has further keys.
    #[serde(rename = "m")]
    pub more: bool,
}
