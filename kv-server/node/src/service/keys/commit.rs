//! Transactions of the store's own API as [writes](super::write). They also grant the leases of etcd's API.

use std::borrow::Cow;
use std::time::Duration;

use kv_client_protocol::api::{Caller, KvError, TTL_MS_MAX, Transaction};
use kv_server_machine::native_txn::{Commit, Rejection, uses_plain};
use raft_node::command::Record;
use rpc_core::runtime::{Instant, Runtime};

use super::prepare::Proposed;
use super::results::Settled;
use super::write::{Write, WriteContext};
use super::{bound_leases, results};
use crate::replica::proposal;
use crate::service::Running;
use crate::service::admit::access;
use crate::service::admit::operation::Operation;
use crate::service::admit::requests::Answer;
use crate::types::{Error, Grant};

/// Time between two checks whether keys were moved.
const MOVE_PAUSE: Duration = Duration::from_millis(20);

/// Transaction whose parts fit together.
#[derive(Clone)]
pub(crate) struct NativeTxn {
    commit: Commit,
    /// Form in which rights, limits and space are checked, if that is not the transaction itself.
    checked: Option<Transaction>,
}

/// Transaction that the log has settled.
pub(crate) struct Committed {
    commit: Commit,
    record: Record,
    /// See [`results::hidden_before`].
    compacted: u64,
}

impl NativeTxn {
    /// Checks that the increments fit the rest of the transaction.
    pub(crate) fn new(mut commit: Commit) -> Result<Self, Error> {
        commit.increments.check_as(&commit.transaction, commit.options.as_ref(), Error::Increment)?;
        if let Some(ttl_ms) = commit.increments.ttl_ms() {
            // The state machine grants this lease only if an increment creates its key.
            commit.transaction.grant_ms = Some(ttl_ms);
            commit.is_bound = true;
        }
        let checked = match commit.increments.spelled_out(&commit.transaction) {
            Cow::Owned(spelled) => Some(spelled),
            Cow::Borrowed(_) => None,
        };
        Ok(Self { commit, checked })
    }

    fn checked(&self) -> &Transaction {
        self.checked.as_ref().unwrap_or(&self.commit.transaction)
    }
}

/// A lease of etcd's API may live longer than those of the store's own API, and have any id.
impl From<Grant> for NativeTxn {
    fn from(grant: Grant) -> Self {
        let commit = Commit::from(grant);
        // Admission checks the limits of the store's own API. The state machine takes any time to live.
        let checked =
            Transaction { grant_ms: Some(grant.ttl_ms.min(TTL_MS_MAX)), ..commit.transaction.clone() };
        Self { commit, checked: Some(checked) }
    }
}

impl Write for NativeTxn {
    type Outcome = Committed;
    type Reply = Settled;

    fn operation(&self) -> Operation<'_> {
        Operation::Commit(self.checked(), self.commit.options.as_ref())
    }

    fn proposed(&self) -> Proposed<'_> {
        Proposed::Native(self.checked())
    }

    async fn propose(self, context: &WriteContext<'_>) -> Result<Committed, Error> {
        let WriteContext { space, id, ref sender, deadline } = *context;
        let attempt = proposal::Attempt::new(id, &self.commit.digested())?;
        let mut commit = self.commit.clone();
        if commit.is_bound && commit.options.is_none() && commit.transaction.grant_ms.is_some() {
            commit.options = Some(bound_leases::options(space.runtime, &space.running.node)?);
        }
        wait_until_moved(space.runtime, space.running, &commit, deadline).await?;

        let compacted = results::hidden_before(space.running, &commit.transaction);
        let record = proposal::commit(&space.running.node, attempt, commit.into(), sender, deadline).await?;
        Ok(Committed { commit: self.commit, record, compacted })
    }

    async fn reply(committed: Committed, context: &WriteContext<'_>) -> Result<Settled, Error> {
        let Committed { commit: Commit { transaction, increments, .. }, record, compacted } = committed;
        let running = context.space.running;
        let mut settled =
            results::settled(running, record, &transaction, &increments, compacted, context.deadline).await?;
        // Only a user may not be allowed to learn all results.
        if let (Caller::User(_), Settled::Answered(reply, _)) = (&context.sender.caller, &mut settled) {
            access::hide_committed(&running.node, &context.sender, &transaction, reply);
        }
        Ok(settled)
    }

    fn summarize(settled: &Settled) -> Answer<'_> {
        results::committed(settled)
    }
}

/// Waits until the ranges that a transaction removes or compares have no keys in plain rows. Ticks move them.
async fn wait_until_moved(
    runtime: &Runtime,
    running: &Running,
    commit: &Commit,
    deadline: Instant,
) -> Result<(), KvError> {
    // Polled, because this happens only after an update, and moved keys are no changes that a watch reports.
    let is_plain = || running.node.look(|rows, _| uses_plain(rows, commit));
    while is_plain().map_err(|error| KvError::Disk { reason: error.to_string() })? {
        if runtime.now() >= deadline {
            return Err(results::error(Rejection::PlainKeys).into());
        }
        runtime.sleep(MOVE_PAUSE).await;
    }
    Ok(())
}
