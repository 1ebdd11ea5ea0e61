//! Types about a cluster that its nodes and their clients share. `raft-node` and `kv-client` export them.
//!
//! Their serde form is part of the protocols between nodes and with clients, so it never changes.

mod lineage;
mod numbering;
pub mod plant;
mod roster;
pub mod session;
mod token;

use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

pub use self::lineage::{Descent, Lineage, Tip};
pub use self::numbering::Numbering;
pub use self::roster::{FindError, Profile, Roster, RosterChange, RosterError, RosterMember};
pub use self::token::{Token, TokenError};

/// Role of a node in a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Receives the log, but does not vote.
    Learner,
    /// Receives the log and votes.
    Follower,
    /// Requests votes.
    Candidate,
    /// Appends to the log.
    Leader,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Learner => "learner",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        })
    }
}

/// Change of the membership or of the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Replaces a member whose data was lost with an empty node.
    Replace {
        /// Id of the lost member.
        old: u64,
        /// Address of the new node, as `host:port`; `None` for that of the old one.
        address: Option<String>,
    },
    /// Adds an empty node as a member. It receives the log first, and then a vote.
    Add {
        /// Address of the node, as `host:port`.
        address: String,
    },
    /// Removes a member.
    Remove {
        /// Id of the member.
        id: u64,
    },
    /// Transfers leadership to a voter.
    Lead {
        /// Id of the voter; `None` for the one with the longest log.
        id: Option<u64>,
    },
}

/// Reason why a change was not made. The change can be repeated. `R` is the reason of a refusal, and `N` the
/// type of a number of voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChangeError<R, N = u64> {
    /// The request did not reach a leader that could act on it.
    #[error("{0}")]
    Refused(R),
    /// There is no member with this id.
    #[error("node {id} is not a member")]
    UnknownMember {
        /// Requested id.
        id: u64,
    },
    /// The address already belongs to a member.
    #[error("node {id} is already a member at this address; if its data is lost, replace it")]
    AlreadyMember {
        /// Id of the member.
        id: u64,
    },
    /// The cluster would lose its quorum: too few of the voters before or after the change respond.
    #[error("the cluster would lose its quorum: {needed} voters are needed, {alive:?} answer")]
    QuorumAtRisk {
        /// Voters that respond.
        alive: Vec<u64>,
        /// Number of voters that are needed.
        needed: N,
    },
    /// The old member still responds and has its data. Only a lost member can be replaced.
    #[error("node {id} is running with its data; only a member that lost its data can be replaced")]
    StillAlive {
        /// Id of the member.
        id: u64,
    },
    /// No node responds at the address.
    #[error("no node answers at {address}")]
    Unreachable {
        /// Address of the node.
        address: String,
    },
    /// The node at the address already belongs to a cluster.
    #[error("the node at {address} already belongs to a cluster")]
    NotEmpty {
        /// Address of the node.
        address: String,
    },
    /// The change was started but not completed before the deadline.
    #[error("not finished in time: {step}; it is safe to repeat")]
    Unfinished {
        /// Step that was not completed.
        step: String,
    },
}

impl<R> ChangeError<R, usize> {
    /// Returns the same error with another reason of the refusal.
    pub fn with_refusal<Q>(self, convert: impl FnOnce(R) -> Q) -> ChangeError<Q> {
        match self {
            Self::Refused(reason) => ChangeError::Refused(convert(reason)),
            Self::UnknownMember { id } => ChangeError::UnknownMember { id },
            Self::AlreadyMember { id } => ChangeError::AlreadyMember { id },
            Self::QuorumAtRisk { alive, needed } => {
                ChangeError::QuorumAtRisk { alive, needed: needed as u64 }
            }
            Self::StillAlive { id } => ChangeError::StillAlive { id },
            Self::Unreachable { address } => ChangeError::Unreachable { address },
            Self::NotEmpty { address } => ChangeError::NotEmpty { address },
            Self::Unfinished { step } => ChangeError::Unfinished { step },
        }
    }
}

/// Progress of a member that receives the state, as known to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learner {
    /// Id of the member.
    pub id: u64,
    /// Address of the member, as `host:port`.
    pub address: String,
    /// The member is a voter.
    pub voter: bool,
    /// The member responds.
    pub answers: bool,
    /// Last log index up to which the member has all entries, or a snapshot of them.
    pub matched: Option<u64>,
    /// Last log index of the leader.
    pub last_log: Option<u64>,
    /// Snapshot that the member receives, if it needs one.
    pub snapshot: Option<SnapshotProgress>,
}

/// Progress of a snapshot that a member receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotProgress {
    /// Number of bytes that the leader has written.
    pub written: u64,
    /// Size of the snapshot in bytes; `None` while the leader is writing it.
    pub size: Option<u64>,
    /// Number of bytes that the member has received.
    pub received: u64,
    /// Number of bytes that the member has installed.
    pub installed: u64,
}

/// Required freshness of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The read reflects every write that was answered before it started.
    #[default]
    #[serde(rename = "l")]
    Linearizable,
    /// The read reflects the state that one node has applied, and returns its maximum age.
    #[serde(rename = "s")]
    Stale,
}

/// Session table, as applied by one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionTable {
    /// Number of open sessions.
    pub sessions: u64,
    /// Maximum number of open sessions.
    pub sessions_max: u64,
    /// Lifetime after its last use of a session that is opened now.
    pub lifetime_ms: u64,
    /// Some of the sessions, starting with the one unused for the longest time.
    pub longest_unused: Vec<ListedSession>,
}

/// State of one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedSession {
    /// Id of the session.
    pub session: u64,
    /// Time since the last use.
    pub unused_ms: u64,
    /// Lifetime after the last use.
    pub lifetime_ms: u64,
    /// Number of stored outcomes that the client has not acknowledged.
    pub outcomes: u64,
}

/// Result of a request to end sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionsEnded {
    /// Number of sessions that no longer exist.
    pub ended: u64,
    /// Number of sessions that could not be confirmed in time. Repeat the request for them.
    pub left: u64,
}

/// Kind of a step of a traced request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TraceStep {
    /// The node served a call.
    Served {
        /// Full name of the method.
        method: String,
        /// Address of the caller.
        caller: SocketAddr,
    },
    /// The node forwarded the request to the leader.
    Forwarded {
        /// Id of the leader.
        to: u64,
    },
    /// The node proposed a command: it was appended, became durable on a majority, and was applied.
    Proposed,
    /// A quorum confirmed that the node is the leader, for a read.
    Confirmed,
}
