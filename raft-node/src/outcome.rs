//! Outcomes of requests to a node. Writes have three: settled, refused, or unknown.

use std::fmt;
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::command::Record;

/// Outcome of a write of (session, sequence), or of a resolve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write is settled permanently: applied, or rolled back.
    Settled(Record),
    /// The sequence is below the session's floor, so its answer was already received, or another write has its number.
    Stale,
    /// There is no such session, and the write had no effect. The outcome of earlier attempts can no longer
    /// be determined.
    SessionExpired,
    /// The session has the maximum number of records, and this attempt had no effect. A later attempt with a
    /// higher floor may succeed.
    RecordsFull,
    /// This call had no effect and never will.
    Refused(NodeRefusal),
    /// The write may be applied now, later or never: use [`crate::Node::resolve`].
    Unknown,
}

/// Outcome of a request to open a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpenOutcome {
    /// The session is open.
    Opened {
        /// Id of the session.
        session: u64,
    },
    /// The session table is full, and no session was opened.
    SessionsFull,
    /// No session was opened.
    Refused(NodeRefusal),
    /// The session may be open: repeat the request with the same nonce.
    Unknown,
}

/// Outcome of a request to close a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CloseOutcome {
    /// The session is closed, or was not open.
    Closed,
    /// The session was not closed.
    Refused(NodeRefusal),
    /// The session may be closed.
    Unknown,
}

/// Reason why a request had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeRefusal {
    /// This node is not the leader, and could not reach the leader in time.
    NotLeader {
        /// Leader known to this node.
        leader: Option<Hint>,
    },
    /// This node is the leader, but no quorum answered for the duration of a lease: another node may be the
    /// leader by now.
    LeaseExpired,
    /// The maximum number of proposals is in flight. Retry later.
    Busy,
    /// The body exceeds the size limit.
    TooLarge {
        /// Size in bytes.
        size: usize,
        /// Limit in bytes.
        max: usize,
    },
    /// This node is stopping.
    Draining,
    /// This node is not a member of a cluster, or not yet: see [`crate::Node::status`].
    NotMember,
    /// The deadline passed before anything was proposed.
    Deadline,
    /// The leader's disk is too full for writes. Reads continue, and writes are possible again once there is
    /// space.
    DiskFull {
        /// Free space in bytes.
        free: u64,
        /// Space that is kept free, in bytes.
        reserve: u64,
    },
}

impl fmt::Display for NodeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some(leader) } => write!(f, "not the leader, which is {leader}"),
            Self::NotLeader { leader: None } => f.write_str("no leader known"),
            Self::LeaseExpired => f.write_str("leader without a quorum"),
            Self::Busy => f.write_str("too many proposals in flight"),
            Self::TooLarge { size, max } => write!(f, "command of {size} bytes is above the limit of {max}"),
            Self::Draining => f.write_str("node is stopping"),
            Self::NotMember => f.write_str("node is not part of a cluster yet"),
            Self::Deadline => f.write_str("deadline passed before anything was proposed"),
            Self::DiskFull { free, reserve } => {
                write!(f, "the leader's disk has {free} bytes left, of which {reserve} are kept free")
            }
        }
    }
}

/// Member to ask instead. The information may be outdated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hint {
    /// Id of the member.
    pub id: u64,
    /// Address of the member, as `host:port`.
    pub address: String,
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} at {}", self.id, self.address)
    }
}

/// Required freshness of a read. Programs may store it, so it has other names in serde than
/// [`raft_types::Consistency`], which is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The read reflects every write that was answered before it started.
    Linearizable,
    /// The read reflects the state that one node has applied, and returns its maximum age. It first waits for the writes
    /// that this node has answered.
    Stale,
}

impl From<raft_types::Consistency> for Consistency {
    fn from(requested: raft_types::Consistency) -> Self {
        match requested {
            raft_types::Consistency::Linearizable => Self::Linearizable,
            raft_types::Consistency::Stale => Self::Stale,
        }
    }
}

/// Result of a read.
#[derive(Clone, Debug)]
pub struct Read<T> {
    /// Value that was read.
    pub value: T,
    /// Revision of the last applied write that the read reflects.
    pub revision: u64,
    /// Maximum age.
    pub age: Age,
}

/// Maximum age of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Age {
    /// The read reflects every write that was answered before it started.
    Linearizable,
    /// The read reflects every write that was answered earlier than this before it started.
    AtMost(Duration),
    /// This node cannot determine the age.
    Unbounded,
}

/// Reason why a read was not served. It can be repeated.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// No quorum confirmed the leader.
    #[error("{0}")]
    Refused(NodeRefusal),
    /// The deadline passed before this node had applied the required index.
    #[error("deadline passed before the read could be served")]
    Deadline,
    /// The disk failed.
    #[error("disk: {0}")]
    Disk(io::Error),
}

/// Reason why a change was not made. The change can be repeated.
pub type ChangeError = raft_types::ChangeError<NodeRefusal, usize>;

/// Reason why a change of the roster was not made.
pub type RosterError = raft_types::RosterError<NodeRefusal, usize>;

#[cfg(test)]
mod tests {
    use rpc_core::rpc::codec;

    use super::*;

    #[test]
    fn a_consistency_keeps_its_names_where_it_is_stored_and_where_it_is_sent() {
        let table = [
            (Consistency::Linearizable, "Linearizable", raft_types::Consistency::Linearizable, "l"),
            (Consistency::Stale, "Stale", raft_types::Consistency::Stale, "s"),
        ];
        for (stored, name, sent, letter) in table {
            assert_eq!(codec::encode(&stored), codec::encode(name));
            assert_eq!(codec::decode(&codec::encode(name).unwrap()), Ok(stored));
            assert_eq!(codec::encode(&sent), codec::encode(letter));
            assert_eq!(Consistency::from(sent), stored);
        }
    }
}
