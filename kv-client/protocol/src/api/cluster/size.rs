//! Size of a cluster whose members are numbered from 0, and have their addresses from one pattern.

use serde::{Deserialize, Serialize};

/// Maximum size of a cluster.
pub const CLUSTER_SIZE_MAX: u64 = 15;

/// Request for another size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResizeRequest {
    /// Number of voters, from 1 to [`CLUSTER_SIZE_MAX`].
    pub size: u64,
}

/// Result of a request for another size.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resized {
    /// Numbers of the members that this request removed, in that order.
    pub removed: Vec<u64>,
    /// Numbers below the size that have no voter yet.
    pub missing: Vec<u64>,
}

/// Request of a node that is not sure to be a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "PlaceRequest")]
pub struct JoinRequest {
    /// Configured number of the node.
    pub number: u64,
    /// Its setting `size`. It counts only while the cluster has stored no size.
    pub size: u64,
    /// Its setting `replace_lost`.
    pub replaces_lost: bool,
    /// Cluster of its data; `None` if it is empty.
    pub cluster: Option<u128>,
    /// Id of the node.
    pub id: u64,
    /// Random number of its data folder.
    pub incarnation: u128,
    /// Index of the last log entry that it has applied.
    pub applied: Option<u64>,
}

/// Answer to a [`JoinRequest`]. In all cases but the first, the node has no place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Place")]
pub enum JoinReply {
    /// The node is a voter, or a learner that an operator wants to stay one.
    Member,
    /// The size does not include the node's number.
    BeyondSize {
        /// Size that counts.
        size: u64,
    },
    /// An operator removed the node, and has not ordered a size since.
    Removed,
    /// The member with this number has lost its data, and the node may not replace it by itself.
    Lost {
        /// Id of that member.
        id: u64,
    },
    /// Another member has this number. It answers, or it is newer than the node's data.
    Taken {
        /// Id of that member.
        id: u64,
    },
    /// The node's data belongs to another cluster.
    Foreign,
}
