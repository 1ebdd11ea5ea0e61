//! Changes of a revision that are too many for one answer.

use serde::{Deserialize, Serialize};

use crate::api::{At, Change, KeyRange};

/// Request for the next changes of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRequest {
    /// Range of keys.
    #[serde(rename = "k")]
    pub keys: KeyRange,
    /// Revision after which changes are returned.
    #[serde(rename = "r")]
    pub after: At,
    /// Place within the next revision at which they begin: 0, or that of the last answer.
    #[serde(rename = "o")]
    pub offset: u64,
    /// Return the previous state of each key as well.
    #[serde(rename = "p")]
    pub previous: bool,
}

/// Next changes, in their order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartReply {
    /// Changes.
    #[serde(rename = "c")]
    pub changes: Vec<Change>,
    /// Revision up to which the changes are complete.
    #[serde(rename = "r")]
    pub revision: u64,
    /// Place within the next revision at which the changes continue. It is the same at all nodes.
    #[serde(rename = "o")]
    pub offset: u64,
    /// Id of the cluster.
    #[serde(rename = "u")]
    pub cluster: u128,
}
