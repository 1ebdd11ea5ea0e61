//! Type configuration of openraft: the [`command`]s in its log, the members, and its async runtime ([`raft_runtime`]).
//!
//! This crate is internal to `raft-node`. It is separate so that debug builds can optimize it (see `validate`).

use std::fmt;

use bytes::Bytes;
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, StoredMembershipOf};
use serde::{Deserialize, Serialize};

use crate::command::Reply;

pub mod command;
pub mod raft_runtime;

openraft::declare_raft_types!(
    /// Types used by openraft.
    pub TypeConfig:
        D = Proposal,
        R = Reply,
        NodeId = u64,
        Node = Member,
        AsyncRuntime = raft_runtime::NodeRuntime,
);

/// Checks the invariants of openraft's state.
///
/// In debug builds, openraft does this at every access to the state, which unoptimized takes a fifth of a simulation. Nothing
/// calls this function. It makes this crate compile the generic check, and other crates reuse the instances of their dependencies.
#[cfg(debug_assertions)]
#[inline(never)]
pub fn validate(state: &openraft::RaftState<TypeConfig>) -> bool {
    validit::Validate::validate(state).is_ok()
}

/// One command, encoded once ([`crate::command::Command::encode`]) and passed on as bytes.
#[derive(Clone, Serialize, Deserialize)]
pub struct Proposal(pub Bytes);

/// Returns the size in bytes of the command in an entry; 0 if it has none.
pub fn command_size(entry: &openraft::alias::EntryOf<TypeConfig>) -> usize {
    match &entry.payload {
        openraft::EntryPayload::Normal(Proposal(command)) => command.len(),
        _ => 0,
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Member as recorded in the replicated membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Random number of the data folder. It is durable before the node's first datagram, and zero only in
    /// tests.
    pub incarnation: u128,
    /// Address of the member, as `host:port` or `ip:port`.
    pub address: String,
}

/// Term and node of a leader.
type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
/// `VoteOf<TypeConfig>`, spelled out so that other crates can implement conversions.
pub type Vote = openraft::Vote<LeaderId>;
/// `EntryOf<TypeConfig>`, spelled out for the same reason.
pub type Entry =
    openraft::Entry<LeaderId, openraft::EntryPayload<Proposal, openraft::Membership<u64, Member>>>;
/// Log id of an entry: its leader (term and node) and its index.
pub type LogId = LogIdOf<TypeConfig>;
/// Membership, with the log id of the entry that set it.
pub type StoredMembership = StoredMembershipOf<TypeConfig>;
/// Metadata of a snapshot for openraft.
pub type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
