//! Compactions that clients of etcd's API request: see [`kv_server_machine::compaction`].

use kv_client_protocol::api::KvError;
use kv_server_machine::compaction;
use kv_server_machine::native_txn::{Rejection, TransactionAnswer, TransactionCommand};
use raft_node::command::Record;

use super::prepare::Proposed;
use super::write::{Write, WriteContext};
use crate::replica::proposal;
use crate::service::Running;
use crate::service::admit::operation::Operation;
use crate::service::admit::requests::Answer;
use crate::types::Error;
use crate::types::history::Compaction;

impl Running {
    /// Returns the last revision that is compacted, as far as this node knows.
    pub fn compacted(&self) -> u64 {
        // Damage of the row stops the node when it is read for a write.
        self.node.look(|rows, _| compaction::compacted(rows)).unwrap_or_default()
    }
}

/// Compaction of the revisions before this one, as a write of a session.
pub(crate) struct Compact(pub(crate) u64);

impl Write for Compact {
    type Outcome = Record;
    type Reply = Compaction;

    fn operation(&self) -> Operation<'_> {
        Operation::Operate
    }

    fn proposed(&self) -> Proposed<'_> {
        Proposed::NoKeys
    }

    async fn propose(self, context: &WriteContext<'_>) -> Result<Record, Error> {
        let WriteContext { space, id, ref sender, deadline } = *context;
        let command = TransactionCommand::Compact(self.0);
        let attempt = proposal::Attempt::new(id, &command)?;
        Ok(proposal::commit(&space.running.node, attempt, command, sender, deadline).await?)
    }

    async fn reply(record: Record, _: &WriteContext<'_>) -> Result<Compaction, Error> {
        outcome(&record)
    }

    fn summarize(_: &Compaction) -> Answer<'_> {
        Answer::OK
    }
}

fn outcome(record: &Record) -> Result<Compaction, Error> {
    match TransactionAnswer::decode(&record.detail) {
        Some(TransactionAnswer::Compacted) => Ok(Compaction::Done { present: record.revision }),
        Some(TransactionAnswer::Refused(Rejection::Compacted)) => Ok(Compaction::Passed),
        Some(TransactionAnswer::Refused(Rejection::FutureRevision)) => Ok(Compaction::Future),
        Some(TransactionAnswer::Refused(Rejection::Denied(error))) => Err(error.into()),
        Some(TransactionAnswer::Refused(Rejection::Standby(standby))) => Err(proposal::too_late(standby)),
        // Only this node has the name of the write, so it was not rolled back. A newer version encoded the result.
        _ => Err(KvError::Unknown.into()),
    }
}
