//! A client's write on its way to the log: admission, the check of its session and of space, and the proposal.

use std::net::SocketAddr;
use std::time::Duration;

use kv_client_protocol::api::{
    KvClient, KvError, Login, Terms, Transaction, WriteAnswer, WriteOp, WriteRequest,
};
use kv_port::{Commit, Error};
use rpc_core::rpc::{CallError, CallOutcome};
use rpc_core::runtime::{Instant, Runtime};

use super::limits::Space;
use super::prepare::Proposed;
use super::results::Settled;
use super::{bound_leases, results};
use crate::machine::native_txn::{Rejection, TransactionCommand, uses_plain};
use crate::replica::proposal;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::{Named, Origin, WriteId};
use crate::service::admit::{access, requests};
use crate::service::{Running, Service};

/// Time between two checks whether keys were moved.
const MOVE_PAUSE: Duration = Duration::from_millis(20);

impl Service {
    /// Writes, in one attempt.
    pub(crate) async fn write_for(
        &self,
        origin: Origin<'_>,
        name: &dyn Named,
        op: WriteOp,
    ) -> Result<WriteAnswer, Error> {
        let admitted = self.admit(origin, Operation::Write(&op)).await?;
        let id = name.id()?;
        let (running, deadline) = (admitted.running, admitted.deadline);
        let login = admitted.access.login.clone();
        let put = access::put_key(&op);
        let owned = self.keys.owners.check_request(&admitted, id.session).await;
        let work = async {
            owned?;
            let mut answer = write(self.space(running), id, op, &login, deadline).await?;
            access::hide_written(&running.node, &login, put.as_ref(), &mut answer.reply);
            Ok::<_, Error>(answer)
        };
        admitted.serve_as(work, |answer| requests::written(&answer.reply)).await
    }
}

async fn write(
    space: Space<'_>,
    id: WriteId,
    op: WriteOp,
    sender: &Login,
    deadline: Instant,
) -> Result<WriteAnswer, Error> {
    let running = space.running;
    let reservation = space.prepare(id, Proposed::Keys(&op), deadline).await?;

    let answer = if proposal::needs_leader(&op)
        && let Some(leader) = running.node.leader_address()
    {
        let WriteId { cluster, session, sequence, floor } = id;
        let request = WriteRequest { cluster, session, sequence, floor, op };
        // Boxed because it is large, and few writes need it.
        Box::pin(ask_leader(running, leader, request, sender, deadline)).await.map_err(Error::from)
    } else {
        let reply = proposal::write(&running.node, id, op, sender, deadline).await;
        reply.map(|reply| WriteAnswer { reply, leader: running.other_leader() })
    };
    reservation.complete(&answer);
    answer
}

/// Sends a write to the leader as its client does.
async fn ask_leader(
    running: &Running,
    leader: SocketAddr,
    request: WriteRequest,
    sender: &Login,
    deadline: Instant,
) -> Result<WriteAnswer, KvError> {
    let leader = KvClient::new(running.peer.remote(leader));
    let mut call = leader.write(request).deadline(deadline);
    for (key, entry) in sender.to_entries() {
        call = call.extra(key, entry);
    }
    match call.once().await {
        Ok(WriteAnswer { reply, leader }) => {
            running.node.note_relayed_write();
            Ok(WriteAnswer { reply, leader: leader.or_else(|| running.other_leader()) })
        }
        Err(CallError::Method(error)) => Err(error),
        Err(CallError::Rpc(error)) if error.outcome == CallOutcome::NotExecuted => {
            Err(KvError::NotLeader { leader: running.other_leader() })
        }
        Err(CallError::Rpc(_)) => Err(KvError::Unknown),
    }
}

pub(in crate::service) async fn commit(
    space: Space<'_>,
    id: WriteId,
    commit: Commit,
    sender: &Login,
    deadline: Instant,
) -> Result<Settled, Error> {
    let Space { running, runtime, .. } = space;
    let Commit { transaction, terms, is_bound, increments } = commit;
    let spelled = increments.spelled_out(&transaction);
    let reservation = space.prepare(id, Proposed::Native(&spelled), deadline).await?;

    let attempt = proposal::Attempt::new(id, &(&transaction, &terms, is_bound, &increments))?;
    let terms = match terms {
        None if is_bound && transaction.grant_ms.is_some() => {
            Some(bound_leases::terms(runtime, &running.node)?)
        }
        terms => terms,
    };
    wait_until_moved(runtime, running, &transaction, terms.as_ref(), deadline).await?;
    let command = match terms {
        terms if !increments.is_empty() => {
            TransactionCommand::Increment(transaction.clone(), terms, increments.clone())
        }
        None => TransactionCommand::Transaction(transaction.clone()),
        Some(terms) => TransactionCommand::With(transaction.clone(), terms),
    };
    let compacted = results::hidden_before(running, &transaction);
    let settled =
        proposal::commit(&running.node, attempt, command, sender, deadline).await.map_err(Error::from);
    reservation.complete(&settled);
    Ok(results::settled(running, settled?, &transaction, &increments, compacted, deadline).await?)
}

/// Waits until the ranges that a transaction removes or compares have no keys in plain rows. Ticks move them.
async fn wait_until_moved(
    runtime: &Runtime,
    running: &Running,
    transaction: &Transaction,
    terms: Option<&Terms>,
    deadline: Instant,
) -> Result<(), KvError> {
    // Polled, because this happens only after an update, and moved keys are no changes that a watch reports.
    let is_plain = || running.node.look(|rows, _| uses_plain(rows, transaction, terms));
    while is_plain().map_err(|error| KvError::Disk { reason: error.to_string() })? {
        if runtime.now() >= deadline {
            return Err(KvError::Denied { reason: results::sentence(Rejection::PlainKeys) });
        }
        runtime.sleep(MOVE_PAUSE).await;
    }
    Ok(())
}
