//! Ranges and transactions with etcd's semantics.
//!
//! A transaction that only reads is answered from the state of this node. Another one goes through the log, whose
//! record says at which revision it was performed. Its answer is then read from the history in the same way (`answer`).
//! Except for a small `get`, all reads hold a pin and take turns with the node's other work (`reading`). Long lists of keys are measured first and
//! loaded page by page (`listing`, `sorting`), so that an answer may be larger than the memory.
//!
//! Large ranges are compared before the transaction is proposed, and its entry then visits only the keys that
//! have changed since.

use std::time::Duration;

use kv_client_protocol::api::{KvError, Login};
use kv_server_machine::etcd_txn::{KEPT_SIZE_MAX, RANGE_DELETES_MAX, compare, encoding};
use kv_server_machine::native_txn::{Path, Rejection, TransactionAnswer};
use kv_server_machine::txn::{Compare, Op, Txn, is_one_key};
use kv_server_machine::walk::Effort;
use kv_server_machine::{keys, sender};
use raft_node::command::{Record, Verdict};
use raft_node::outcome::Consistency;
use rpc_core::runtime::Instant;

use self::answer::{Answering, Outcome};
pub(crate) use self::reading::{Reading, Readings};
use super::limits::Space;
use super::prepare::Proposed;
use super::write::{Write, WriteContext};
use super::{KeysState, results};
use crate::plant;
use crate::replica::proposal;
use crate::service::admit::admission::Load;
use crate::service::admit::admitted::Admitted;
use crate::service::admit::operation::Operation;
use crate::service::admit::origin::Origin;
use crate::service::admit::requests::Answer;
use crate::service::{Running, Service, answer_by, hook};
use crate::types::Error;
use crate::types::answers::{Reader, Reservation};
use crate::types::txn::{Branch, Done, Listing, Performed, Rest, TxnError};

mod answer;
mod counts;
mod get;
mod listing;
mod reading;
mod selection;
mod sorting;
mod view;

/// Time between two checks whether keys were moved.
const MOVE_PAUSE: Duration = Duration::from_millis(20);

/// Answer to a transaction, or the reason why it has none. Another attempt would have the same result.
pub(crate) type Settled = Result<Performed, TxnError>;

impl Service {
    /// Answers a transaction that only reads, in one attempt.
    pub(crate) async fn read_txn(
        &self,
        origin: Origin<'_>,
        txn: &Txn,
        reader: &Reader,
    ) -> Result<Settled, Error> {
        let admitted = self.admit(origin, Operation::ReadTxn(txn)).await?;
        let Admitted { running, deadline, .. } = admitted;
        let work = self.keys.read_txn(running, txn, reader, deadline);
        admitted.serve_as(work, summary_of_read).await
    }

    /// Reads the next page of a list into `reservation`. The request was authorized with its first page.
    pub(crate) async fn read_page(
        &self,
        origin: Origin<'_>,
        login: &Login,
        rest: Rest,
        reservation: Reservation,
    ) -> Result<Listing, TxnError> {
        // An answer that has begun is not refused. If its turn does not come in time, it goes on without one.
        let deadline = answer_by(self.runtime.now(), origin.deadline());
        let running = self.running.wait().await;
        let turn = self.admission.take_turn(running, origin, login, Load::Range, deadline).await;
        let page = rest.pages.read(reservation).await?;
        if let Ok(Some(mut turn)) = turn {
            turn.weigh(page.loaded_size());
        }
        Ok(page)
    }
}

/// Transaction that writes.
#[derive(Clone, Copy)]
pub(crate) struct EtcdTxn<'a> {
    pub(crate) keys: &'a KeysState,
    pub(crate) txn: &'a Txn,
    /// Result of [`KeysState::pin_for_txn`].
    pub(crate) reading: Option<&'a Reading>,
    pub(crate) reader: &'a Reader,
}

impl Write for EtcdTxn<'_> {
    type Outcome = (Self, Record);
    type Reply = Settled;

    fn operation(&self) -> Operation<'_> {
        Operation::WriteTxn(self.txn)
    }

    fn proposed(&self) -> Proposed<'_> {
        Proposed::Etcd(self.txn)
    }

    async fn propose(self, context: &WriteContext<'_>) -> Result<Self::Outcome, Error> {
        Ok((self, self.keys.propose_txn(self.txn, context).await?))
    }

    async fn reply((write, record): Self::Outcome, context: &WriteContext<'_>) -> Result<Settled, Error> {
        settled(context.space.running, &record, write.txn, write.reading, write.reader, context.deadline)
            .await
    }

    fn summarize(settled: &Settled) -> Answer<'_> {
        summary_of_write(settled)
    }
}

impl KeysState {
    /// Answers a transaction that only reads, with the consistency that it asks for.
    async fn read_txn(
        &self,
        running: &Running,
        txn: &Txn,
        reader: &Reader,
        deadline: Instant,
    ) -> Result<Settled, Error> {
        let mut consistency = Consistency::Linearizable;
        if txn.is_serializable() || plant::TXN_READ_UNCONFIRMED.is_planted() && !txn.compare.is_empty() {
            // A node that has no state yet would answer that there are no keys.
            running.cluster()?;
            consistency = Consistency::Stale;
        }
        if let Some(key) = get::key_of(txn) {
            if let Some(performed) = get::answer(running, key, consistency, deadline).await? {
                return Ok(Ok(performed));
            }
        } else {
            running.read(consistency, deadline, |_| Ok(())).await?;
        }
        // Boxed so that a get is small.
        Box::pin(self.read_applied(running, txn, reader, deadline)).await
    }

    /// Answers a transaction that only reads from the state that this node has applied.
    async fn read_applied(
        &self,
        running: &Running,
        txn: &Txn,
        reader: &Reader,
        deadline: Instant,
    ) -> Result<Settled, Error> {
        // A new copy that begins after this ends the pin of the reading.
        hook::check_readable(&running.node)?;
        let reading = Reading::begin(&running.node, &self.readings, txn);
        let revision = reading.newest();
        let outcome = Outcome { seen: revision, revision, path: None };
        let branch = Answering::new(running, reading, reader.clone(), outcome, deadline).branch(txn).await;
        Ok(branch.map(|branch| Performed { revision, branch }))
    }

    /// Keeps the revisions for the answer to a transaction that writes, unless it is a put whose record says everything. The result
    /// serves all attempts, because the first one may be the one that is applied.
    pub(crate) fn pin_for_txn(&self, running: &Running, txn: &Txn) -> Option<Reading> {
        if txn.compare.is_empty() && matches!(&txn.success[..], [Op::Put(put)] if !put.previous) {
            return None;
        }
        Some(Reading::begin(&running.node, &self.readings, txn))
    }

    /// Proposes a transaction that writes, and returns its record.
    async fn propose_txn(&self, txn: &Txn, context: &WriteContext<'_>) -> Result<Record, Error> {
        let WriteContext { space: Space { running, runtime, .. }, id, deadline, .. } = *context;
        let head = sender::head(&context.sender);
        let command = if has_costly_comparison(txn) {
            // Boxed so that the frequent requests are small.
            encoding::encode(&head, &Box::pin(self.checked(running, txn.clone())).await)
        } else {
            encoding::encode(&head, txn)
        };
        while removes_plain(running, txn) && runtime.now() + 2 * MOVE_PAUSE < deadline {
            runtime.sleep(MOVE_PAUSE).await;
        }
        let outcome = running.node.write(id.session, id.sequence, id.floor, command, deadline).await;
        Ok(proposal::settled(outcome, &running.node)?)
    }

    /// Returns a transaction with the present results of its costly comparisons.
    async fn checked(&self, running: &Running, mut txn: Txn) -> Txn {
        let mut reading = Reading::begin(&running.node, &self.readings, &Txn::default());
        let mut costly = Vec::new();
        collect_costly(&mut txn, &mut costly);
        // A lost revision costs only the result. The transaction is correct without it.
        for compare in &mut costly {
            compare.checked = reading.check(compare).await.ok();
        }
        // Meanwhile, more keys may have changed than one entry can visit.
        for compare in costly {
            let newest = reading.newest();
            let updated =
                reading.load(newest, |rows| compare::check(rows, compare, &mut { Effort::ENTRY })).await;
            if let Ok(Some(checked)) = updated {
                compare.checked = Some(checked);
            }
            tokio::task::yield_now().await;
        }
        txn
    }
}

/// Returns the answer to a transaction whose outcome is `record`.
///
/// # Errors
/// [`KvError::Unknown`] if the write is settled, and another attempt may be able to read the answer.
async fn settled(
    running: &Running,
    record: &Record,
    txn: &Txn,
    reading: Option<&Reading>,
    reader: &Reader,
    deadline: Instant,
) -> Result<Settled, Error> {
    let revision = record.revision;
    if record.verdict == Verdict::RolledBack {
        // Somebody has resolved the write before it arrived.
        return Ok(Err(KvError::Deadline.into()));
    }
    if reading.is_none() && TransactionAnswer::is_performed(&record.detail) {
        let results = vec![Done::Put { revision, previous: Listing::default() }];
        return Ok(Ok(Performed { revision, branch: Branch { held: true, results } }));
    }
    let (seen, path, reading) = match (TransactionAnswer::decode(&record.detail), reading) {
        (Some(TransactionAnswer::Performed { seen, path, .. }), Some(reading)) => (seen, path, reading),
        (Some(TransactionAnswer::Refused(rejection)), _) => return Ok(Err(refused(rejection))),
        // A newer version has encoded the result.
        _ => return Err(KvError::Unknown.into()),
    };
    let path: Vec<_> = Path::numbers(&path).collect();
    let outcome = Outcome { seen, revision, path: Some(path.into_iter()) };
    let mut answering = Answering::new(running, reading.clone(), reader.clone(), outcome, deadline);
    // Boxed so that a put is small.
    match Box::pin(answering.branch(txn)).await {
        Ok(branch) => Ok(Ok(Performed { revision, branch })),
        Err(TxnError::RevisionLost) if revision == seen => Ok(Err(TxnError::RevisionLost)),
        Err(TxnError::RevisionLost) => Ok(Err(TxnError::Unanswered { revision })),
        Err(_) => Err(KvError::Unknown.into()),
    }
}

/// Returns the error for a transaction that the state machine refuses.
fn refused(rejection: Rejection) -> TxnError {
    match rejection {
        Rejection::KeyNotFound => TxnError::KeyNotFound,
        Rejection::Compacted => TxnError::Compacted,
        Rejection::FutureRevision => TxnError::FutureRevision,
        Rejection::KeepsTooMuch => TxnError::KeepsTooMuch(KEPT_SIZE_MAX),
        Rejection::TooManyRanges => TxnError::TooManyRanges(RANGE_DELETES_MAX),
        Rejection::Outpaced => TxnError::Outpaced,
        other => results::error(other).into(),
    }
}

fn has_costly_comparison(txn: &Txn) -> bool {
    let in_own = |txn: &Txn| !txn.compare.iter().all(compare::is_cheap);
    in_own(txn) || txn.any(&|op| matches!(op, Op::Txn(nested) if in_own(nested)))
}

fn collect_costly<'a>(txn: &'a mut Txn, costly: &mut Vec<&'a mut Compare>) {
    costly.extend(txn.compare.iter_mut().filter(|compare| !compare::is_cheap(compare)));
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        if let Op::Txn(nested) = op {
            collect_costly(nested, costly);
        }
    }
}

/// Returns whether a transaction may remove a range while keys are still in plain rows. That ends soon after an update.
fn removes_plain(running: &Running, txn: &Txn) -> bool {
    let removes_range = txn.any(&|op| matches!(op, Op::Delete(it) if !is_one_key(&it.keys)));
    removes_range && running.node.look(|rows, _| !keys::are_adopted(rows))
}

fn summary_of_read(settled: &Settled) -> Answer<'_> {
    match settled {
        Ok(performed) => Answer {
            size: performed.branch.loaded_size(),
            rest_size: performed.branch.rest_size(),
            ..Answer::OK
        },
        Err(TxnError::Compacted | TxnError::RevisionLost) => Answer { code: "compacted", ..Answer::OK },
        Err(_) => Answer { code: "rejected", ..Answer::OK },
    }
}

fn summary_of_write(settled: &Settled) -> Answer<'_> {
    match settled {
        Ok(Performed { revision, branch }) => {
            Answer { code: "committed", revision: Some(*revision), txn_branch: Some(branch), ..Answer::OK }
        }
        Err(TxnError::Unanswered { revision }) => {
            Answer { code: "committed", revision: Some(*revision), ..Answer::OK }
        }
        Err(_) => Answer { code: "rejected", ..Answer::OK },
    }
}
