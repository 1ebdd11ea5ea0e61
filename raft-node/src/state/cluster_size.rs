//! Number of voters that an operator has ordered for the cluster. This crate only stores it.

use serde::{Deserialize, Serialize};

/// Size of the cluster, as it was last ordered. This is a durable format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSize {
    /// Number of voters.
    #[serde(rename = "v")]
    pub voters: u64,
    /// Log index of the order.
    #[serde(rename = "i")]
    pub index: u64,
}
