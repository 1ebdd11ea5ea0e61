//! Status of a node, in types that do not depend on openraft.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use openraft::alias::VoteOf;
pub use raft_types::{ListedSession, Role, SessionTable, SessionsEnded};

use crate::outcome::Hint;
use crate::types::{LogId, TypeConfig};

/// Status of a node and its cluster at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Id in the replicated membership. Differs from the configured one after a replacement.
    pub id: u64,
    /// Random number of this data folder.
    pub incarnation: u128,
    /// Cluster of this node.
    pub cluster: Option<u128>,
    /// Phase in the lifecycle of the node.
    pub phase: Phase,
    /// Role in the current term.
    pub role: Role,
    /// Leader that this node follows, and has heard from within the last second, or the node itself. A follower
    /// names no leader that has lost its quorum, and a node that is stopped or has a stalled disk names none.
    pub leader: Option<Hint>,
    /// Last vote. Its term is the current one.
    pub vote: Vote,
    /// Index of the last log entry.
    pub last_log_index: Option<u64>,
    /// Last entry known to be committed.
    pub committed: Option<LogPosition>,
    /// Last entry included in the state machine.
    pub applied: Option<LogPosition>,
    /// Hash over all data that applying can read, at `applied`. It is equal on all nodes that applied the
    /// same entries.
    pub state_hash: u128,
    /// Number of open sessions.
    pub sessions: usize,
    /// Last entry in the snapshot.
    pub snapshot: Option<LogPosition>,
    /// Last entry removed from the log.
    pub purged: Option<LogPosition>,
    /// Members of the cluster, by id.
    pub members: Vec<MemberStatus>,
    /// On a leader: time since a quorum last acknowledged it.
    pub quorum_ack_age: Option<Duration>,
}

impl Status {
    /// Returns whether this node can serve requests: it is a member and knows a leader, or is the leader with
    /// a quorum.
    pub fn is_ready(&self) -> bool {
        self.phase == Phase::Running
            && self.leader.is_some()
            && (self.role != Role::Leader || self.has_quorum())
    }

    /// Returns whether a quorum follows this leader.
    fn has_quorum(&self) -> bool {
        // The only voter is a quorum by itself, and no other node acknowledges it.
        self.members.iter().filter(|member| member.voter).map(|member| member.id).eq([self.id])
            || self.quorum_ack_age.is_some_and(|age| age < QUORUM_ACK_AGE_MAX)
    }
}

/// Age of a quorum's last acknowledgement from which a leader counts as being without a quorum. Twenty
/// heartbeats by default.
const QUORUM_ACK_AGE_MAX: Duration = Duration::from_secs(1);

/// Evidence beyond the [`Status`] of whether a cluster can rely on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Condition {
    /// Time for which the disk has not completed a sync in time, if it is stalled.
    pub stalled_for: Option<Duration>,
    /// Number of damaged rows and log entries whose repair has failed so far.
    pub damaged_count: u64,
    /// The node has stopped, and its disk has not taken the reason. A restart would forget it.
    pub is_stop_unrecorded: bool,
    /// Number of repairs since the process began.
    pub repair_count: u64,
    /// Number of old versions that have no repair. The history up to their end counts as compacted on this node.
    pub lost_version_count: u64,
    /// Wall clock in milliseconds at the end of the scrubber's last complete pass.
    pub scrubbed_ms: Option<u64>,
    /// The free space is below the reserve.
    pub is_disk_full: bool,
    /// Log index that the cluster had reached five seconds ago, or 0. A member that lacks it does not keep up.
    pub due_index: u64,
    /// Unless it leads: other voters that do not answer it. It needs their votes if it has no leader.
    pub unreached_voters: Vec<u64>,
}

/// Leader of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Election {
    /// The term.
    pub term: u64,
    /// Id of its leader.
    pub leader: u64,
    /// Time since the node has learned of it.
    pub age: Duration,
}

/// Phase in the lifecycle of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// An empty node that asks the listed members for their identities.
    Forming {
        /// Members that have not answered yet.
        missing: Vec<u64>,
    },
    /// An empty node that waits to be added.
    Joining,
    /// An empty node whose id has another incarnation in the cluster: its data was lost. It neither votes nor
    /// appends until it is replaced by a new id.
    Replaced {
        /// Id to be replaced.
        id: u64,
    },
    /// A member whose data is an older copy of itself. Until it has all entries that it had acknowledged, it
    /// votes only for candidates that have them. While members are missing, it does not take part at all.
    OldCopy {
        /// Members that must answer first.
        missing: Vec<u64>,
    },
    /// A member in normal operation.
    Running,
    /// The node is stopping and accepts no new requests.
    Draining,
    /// The node has stopped for this reason.
    Stopped(StopReason),
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Forming { missing } => write!(f, "forming a cluster, waiting for members {missing:?}"),
            Self::Joining => f.write_str("waiting to be taken into the cluster"),
            Self::Replaced { id } => write!(f, "the cluster knows node {id} with other data: replace it"),
            Self::OldCopy { missing } if missing.is_empty() => {
                f.write_str("its data is an older copy: catching up")
            }
            Self::OldCopy { missing } => {
                write!(f, "its data is an older copy: waiting for members {missing:?}")
            }
            Self::Running => f.write_str("running"),
            Self::Draining => f.write_str("draining"),
            Self::Stopped(reason) => write!(f, "stopped: {reason}"),
        }
    }
}

/// Reason why a node stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// A shutdown was requested.
    Shutdown,
    /// The disk or the state failed. The process must end and report it.
    Fatal(String),
    /// The data on the disk is damaged, or differs from that of a majority. The process must end and report
    /// it.
    Damaged(String),
    /// The data belongs to another cluster than that of the listed members. The process must end and report
    /// it.
    Foreign(String),
}

impl StopReason {
    /// Returns the reason why the process must end with an error; `None` after a requested shutdown.
    pub fn failure(&self) -> Option<&str> {
        match self {
            Self::Shutdown => None,
            Self::Fatal(reason) | Self::Damaged(reason) | Self::Foreign(reason) => Some(reason),
        }
    }
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shutdown => f.write_str("shut down"),
            Self::Fatal(reason) | Self::Damaged(reason) | Self::Foreign(reason) => f.write_str(reason),
        }
    }
}

/// Vote for `node` in `term`. It is committed once a quorum has given the same vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// Term of the vote.
    pub term: u64,
    /// Node that received the vote.
    pub node: u64,
    /// A quorum gave the same vote.
    pub committed: bool,
}

/// Id of a log entry: its index, and the leader that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// Term of the leader.
    pub term: u64,
    /// Id of the leader.
    pub leader: u64,
    /// Index in the log.
    pub index: u64,
}

impl LogPosition {
    pub(crate) fn of(id: LogId) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

impl Vote {
    pub(crate) fn of(vote: VoteOf<TypeConfig>) -> Self {
        Self { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl PartialOrd for LogPosition {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for LogPosition {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.term, self.leader, self.index).cmp(&(other.term, other.leader, other.index))
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (term {} of node {})", self.index, self.term, self.leader)
    }
}

/// One member as seen by this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// Id of the member.
    pub id: u64,
    /// Random number of its data folder.
    pub incarnation: u128,
    /// Address of the member, as `host:port`.
    pub address: String,
    /// The member is a voter.
    pub voter: bool,
    /// On the leader: last log index that the member has stored durably.
    pub matched: Option<u64>,
    /// On the leader: time since the member last acknowledged the leader.
    pub ack_age: Option<Duration>,
}
