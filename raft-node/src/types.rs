//! Type configuration of openraft. Only this crate uses openraft, and its public types are independent of it.

use std::fmt;

use bytes::Bytes;
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, StoredMembershipOf};
use serde::{Deserialize, Serialize};

use crate::command::Reply;

pub(crate) mod runtime;

openraft::declare_raft_types!(
    /// Types used by openraft.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Reply,
        NodeId = u64,
        Node = Member,
        AsyncRuntime = runtime::NodeRuntime,
);

/// One command, encoded once ([`crate::command::Command::encode`]) and passed on as bytes.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Proposal(pub(crate) Bytes);

/// Returns the size in bytes of the command in an entry; 0 if it has none.
pub(crate) fn command_size(entry: &openraft::alias::EntryOf<TypeConfig>) -> usize {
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
pub(crate) struct Member {
    /// Random number of the data folder. It is durable before the node's first datagram, and zero only in
    /// tests.
    pub incarnation: u128,
    /// Address of the member, as `host:port` or `ip:port`.
    pub address: String,
}

/// Log id of an entry: its leader (term and node) and its index.
pub(crate) type LogId = LogIdOf<TypeConfig>;
/// Membership, with the log id of the entry that set it.
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;
/// Metadata of a snapshot for openraft.
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
