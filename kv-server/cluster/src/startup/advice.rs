//! What a node asks of its operator. The program prints it as commands, and the simulation carries it out.

use std::time::Duration;

use raft_node::startup::Absent;

/// Reason why a node does not serve, and the way out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Cause, as a sentence. If two histories meet, a second one names the side with the newest writes.
    pub cause: String,
    /// Next step of the operator.
    pub advice: Advice,
}

/// Next step of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Advice {
    /// Start these founders, empty and with the same settings.
    StartFounders(Vec<Absent>),
    /// Start these members, empty or restored from the same state.
    StartRestorers(Vec<Absent>),
    /// Start these members on etcd's directories, or force this one to go on without them.
    StartHeirs(Vec<Absent>),
    /// Start the members at these addresses, or recover the cluster from one of their directories.
    RegainQuorum(Vec<String>),
    /// Wait until the host names in these addresses resolve. Nothing says that their members are lost.
    AwaitNames(Vec<String>),
    /// Let the leader at this address reach the node. The cluster has a quorum.
    Reconnect(String),
    /// Give the cluster of the member at this address its quorum back. It has all of this node's data.
    Revive(String),
    /// Put this member's real directory in place, or set the present one aside. The member at this address has the data.
    MountData(String),
    /// Start the members at these addresses, or set the directory aside if another cluster has taken over.
    Choose(Vec<String>),
    /// Start the other members, or get the keys back from this directory inside the data directory.
    Reclaim(String),
    /// Add this node through the members at these addresses.
    Add(Vec<String>),
    /// Stop this removed node, or add it again through these members.
    TakeBack(Vec<String>),
    /// Stop this node, or order a size that includes it through these members.
    Resize(Vec<String>),
    /// Let this node replace a member.
    Replace {
        /// Id of the lost node.
        id: u64,
        /// Id of its member, if it is known.
        member: Option<u64>,
        /// Addresses of the other members.
        members: Vec<String>,
    },
    /// Repeat a replacement that ended before this node had its vote.
    FinishReplacing {
        /// Id of the lost node.
        id: u64,
        /// Addresses of the other members.
        members: Vec<String>,
    },
    /// Set the directory aside and start again, unless its data is the one to keep.
    SetAside,
    /// Set the directory aside and start again. The other members have all its writes.
    Rejoin,
    /// Save the writes that only this directory has, set it aside, and start again.
    Salvage,
    /// Leave this clone stopped, or make it a member of its own.
    Discard,
    /// Delete these directories inside the data directory, if the other members serve.
    FreeSpace(Vec<String>),
}

impl Advice {
    /// Returns how long the cause must last before it is reported. Shorter ones are a part of every start.
    pub(super) fn grace_period(&self) -> Duration {
        match self {
            Self::StartFounders(_)
            | Self::Reclaim(_)
            | Self::AwaitNames(_)
            | Self::Reconnect(_)
            | Self::Resize(_)
            | Self::FinishReplacing { .. } => Duration::from_secs(5),
            Self::StartRestorers(_)
            | Self::StartHeirs(_)
            | Self::RegainQuorum(_)
            | Self::Choose(_)
            | Self::Revive(_) => Duration::from_secs(3),
            Self::Add(_) => Duration::from_secs(2),
            Self::MountData(_)
            | Self::TakeBack(_)
            | Self::Replace { .. }
            | Self::SetAside
            | Self::Rejoin
            | Self::Salvage
            | Self::FreeSpace(_)
            | Self::Discard => Duration::ZERO,
        }
    }
}
