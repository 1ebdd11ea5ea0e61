//! Requests of a standby to a cluster of this store. They need the cluster's key, or the rights of root.

use bytes::Bytes;
use kv_server_machine::lease::SourceLease;
use raft_types::Lineage;
use rpc_core::rpc::Ctx;
use serde::{Deserialize, Serialize};

use crate::backup::changes::ChangeCursor;
use crate::standby::source::{Head, Pair, SourceError};

/// Service of a source. Two sites are updated one after the other, so variants are only ever added.
#[rpc_core::service(name = "source")]
pub(crate) trait Followed {
    /// Answers a question of the standby in `pair`.
    #[rpc(idempotent)]
    async fn ask(&self, ctx: Ctx, pair: Pair, question: Question) -> Result<Answer, SourceError>;
}

/// Request, mostly named after a method of [`Source`](crate::standby::source::Source).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Needs no quorum.
    Alive,
    Head,
    FirstKept(u64),
    Keys {
        revision: u64,
        from: Bytes,
    },
    /// Waits a moment for the changes from a position on.
    Changes(ChangeCursor),
    /// Asks for a page of the leases from this id on. It is empty after the last one.
    LeasesFrom(u64),
    Leases(Vec<u64>),
    AccessVersion,
    Access,
    Members,
    SetFence {
        is_raised: bool,
        epoch: u64,
    },
    IsFenced,
}

/// Answer to a [`Question`]. Keys and changes are the records that backups have.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Done,
    Head(Head),
    Number(u64),
    Keys { records: Bytes, next: Option<Bytes> },
    Changes { records: Bytes, next: ChangeCursor, lineage: Lineage },
    Leases(Vec<SourceLease>),
    Access(Vec<(Bytes, Bytes)>),
    Members(Vec<String>),
    Fenced(bool),
}

impl Question {
    pub(super) fn has_large_answer(&self) -> bool {
        matches!(self, Self::Keys { .. } | Self::Changes(_) | Self::Access)
    }
}
