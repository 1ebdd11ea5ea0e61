//! Compactions that clients of etcd's API request: see [`crate::machine::compaction`].

use kv_client_protocol::api::{KvError, Login};
use kv_port::Error;
use kv_port::history::Compaction;
use raft_node::command::Record;
use rpc_core::runtime::Instant;

use super::limits::Space;
use super::prepare::Proposed;
use crate::machine::compaction;
use crate::machine::native_txn::{Rejection, TransactionAnswer, TransactionCommand};
use crate::replica::proposal;
use crate::service::Running;
use crate::service::admit::origin::WriteId;

impl Running {
    /// Returns the last revision that is compacted, as far as this node knows.
    pub(crate) fn compacted(&self) -> u64 {
        // Damage of the row stops the node when it is read for a write.
        self.node.look(|rows, _| compaction::compacted(rows)).unwrap_or_default()
    }
}

/// Commits a compaction as a write of a session.
pub(in crate::service) async fn compact(
    space: Space<'_>,
    id: WriteId,
    revision: u64,
    sender: &Login,
    deadline: Instant,
) -> Result<Compaction, Error> {
    space.prepare(id, Proposed::NoKeys, deadline).await?;
    let command = TransactionCommand::Compact(revision);
    let attempt = proposal::Attempt::new(id, &command)?;
    let record = proposal::commit(&space.running.node, attempt, command, sender, deadline).await?;
    outcome(&record)
}

fn outcome(record: &Record) -> Result<Compaction, Error> {
    match TransactionAnswer::decode(&record.detail) {
        Some(TransactionAnswer::Compacted) => Ok(Compaction::Done { present: record.revision }),
        Some(TransactionAnswer::Refused(Rejection::Compacted)) => Ok(Compaction::Passed),
        Some(TransactionAnswer::Refused(Rejection::FutureRevision)) => Ok(Compaction::Future),
        Some(TransactionAnswer::Refused(Rejection::Denied(error))) => Err(error.into()),
        Some(TransactionAnswer::Refused(Rejection::Standby(standby))) => {
            Err(proposal::too_late(standby).into())
        }
        // Only this node has the name of the write, so it was not rolled back. A newer version encoded the result.
        _ => Err(KvError::Unknown.into()),
    }
}
