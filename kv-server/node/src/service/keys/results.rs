//! Answer to a settled transaction. The record of a write has no values, so they are read from the history at
//! the revision that the transaction saw.

use std::{io, mem};

use kv_client_protocol::api::{
    Branch, CommitReply, Denial, Increments, KvError, Operation, OperationResult, Performed, Transaction,
    Wanted,
};
use kv_server_machine::native_txn::{Path, Rejection, TransactionAnswer};
use kv_server_machine::{CHANGED_KEYS_MAX, keys};
use raft_node::command::{Record, Verdict};
use raft_node::machine::VersionsRead;
use rpc_core::runtime::Instant;

use super::read::{Page, reach_own};
use crate::replica::proposal;
use crate::service::Running;
use crate::service::admit::requests::Answer;
use crate::types::Error;

/// Outcome of a transaction that the log has settled.
pub(crate) enum Settled {
    /// The reply, and the new values of increments.
    Answered(CommitReply, Vec<i64>),
    /// The state machine has refused the transaction at this revision.
    Rejected { revision: u64, rejection: Rejection },
}

impl Settled {
    /// Removes the new values of increments, and returns them.
    pub(crate) fn take_values(&mut self) -> Vec<i64> {
        match self {
            Self::Answered(_, values) => mem::take(values),
            Self::Rejected { .. } => Vec::new(),
        }
    }

    /// Returns the outcome as the UDP protocol has it, with a sentence for a rejection.
    pub(crate) fn into_reply(self) -> CommitReply {
        match self {
            Self::Answered(reply, _) => reply,
            Self::Rejected { revision, rejection } => {
                CommitReply::Rejected { revision, reason: sentence(rejection) }
            }
        }
    }

    /// Returns the outcome with an error for a rejection.
    pub(crate) fn into_result(self) -> Result<CommitReply, Error> {
        match self {
            Self::Answered(reply, _) => Ok(reply),
            Self::Rejected { rejection, .. } => Err(error(rejection)),
        }
    }
}

/// Returns the revision before which an attempt of `transaction` that begins now may show no values. A repeat thus reveals
/// nothing that was compacted since its transaction, and a first attempt loses nothing to a compaction that overtakes it.
pub(crate) fn hidden_before(running: &Running, transaction: &Transaction) -> u64 {
    if reads(transaction) { running.compacted() } else { 0 }
}

/// Returns the answer to `transaction`, whose outcome is `record`. `compacted` is the result of [`hidden_before`].
pub(crate) async fn settled(
    running: &Running,
    record: Record,
    transaction: &Transaction,
    increments: &Increments,
    compacted: u64,
    deadline: Instant,
) -> Result<Settled, Error> {
    let revision = record.revision;
    if record.verdict == Verdict::RolledBack {
        return Ok(Settled::Answered(CommitReply::RolledBack { revision }, Vec::new()));
    }
    match TransactionAnswer::decode(&record.detail) {
        Some(TransactionAnswer::Performed { seen, lease, path, .. }) => {
            if reads(transaction) {
                // The write is settled, but this node may not have applied it yet. A repeated request finds
                // it.
                reach_own(running, seen, deadline).await.map_err(|_| KvError::Unknown)?;
            }
            let branch = running.node.load(|rows| {
                let (numbers, size) = (&mut Path::numbers(&path), &mut 0);
                let has_values = seen >= rows.span().oldest.max(compacted);
                Results { rows, seen, has_values, numbers, size }.whole(transaction)
            });
            let (mut branch, mut values) = branch.await.map_err(|_| KvError::Unknown)?;
            if branch.held && values.len() < increments.0.len() {
                // Boxed because few transactions need it.
                values = Box::pin(read_sums(running, increments, revision, &mut branch, deadline)).await?;
            }
            Ok(Settled::Answered(CommitReply::Committed(Performed { revision, seen, branch, lease }), values))
        }
        Some(TransactionAnswer::ConditionFailed { modified, number }) => {
            Ok(Settled::Answered(CommitReply::ConditionFailed { revision, modified, number }, Vec::new()))
        }
        // As an error, it lets the client try the other cluster.
        Some(TransactionAnswer::Refused(Rejection::Standby(standby))) => Err(proposal::too_late(standby)),
        Some(TransactionAnswer::Refused(rejection)) => Ok(Settled::Rejected { revision, rejection }),
        // The write is settled, but a newer version encoded the result, and this version cannot decode it.
        Some(
            TransactionAnswer::Renewed(_)
            | TransactionAnswer::Followed(_)
            | TransactionAnswer::Compacted
            | TransactionAnswer::AlarmsChanged(_)
            | TransactionAnswer::AuthChanged(_),
        )
        | None => Err(KvError::Unknown.into()),
    }
}

/// Returns the sums that did not fit into the record, and adds their results to `branch`. There are no sums if the history
/// has lost `revision`.
async fn read_sums(
    running: &Running,
    increments: &Increments,
    revision: u64,
    branch: &mut Branch,
    deadline: Instant,
) -> Result<Vec<i64>, KvError> {
    reach_own(running, revision, deadline).await.map_err(|_| KvError::Unknown)?;
    let read = running.node.load(|rows| {
        if revision < rows.span().oldest {
            return Ok((vec![OperationResult::Compacted; increments.0.len()], Vec::new()));
        }
        increments.0.iter().map(|increment| sum_at(rows, &increment.key, revision)).collect()
    });
    let (results, sums) = read.await.map_err(|_| KvError::Unknown)?;
    branch.results.extend(results);
    Ok(sums)
}

/// Returns the result and the sum of the increment that wrote `key` at `revision`.
fn sum_at(rows: &dyn VersionsRead, key: &[u8], revision: u64) -> io::Result<(OperationResult, i64)> {
    let missing = || io::Error::other("the history lacks the sum of an increment");
    let found = keys::find(rows, key, revision)?
        .filter(|found| found.version.revision == revision)
        .ok_or_else(missing)?;
    let sum = String::from_utf8_lossy(&found.value(rows)?).parse().map_err(io::Error::other)?;
    Ok((OperationResult::Put { existed: found.version.number > 1 }, sum))
}

fn reads(transaction: &Transaction) -> bool {
    let mut operations = transaction.then.iter().chain(transaction.otherwise.iter().flatten());
    operations.any(|operation| match operation {
        Operation::Get { .. } => true,
        Operation::Nested(nested) => reads(nested),
        _ => false,
    })
}

/// Combines the operations of a transaction with the numbers in its record.
struct Results<'a> {
    rows: &'a dyn VersionsRead,
    seen: u64,
    /// The state at `seen` can be read.
    has_values: bool,
    numbers: &'a mut dyn Iterator<Item = u64>,
    /// Number of bytes in the answer so far.
    size: &'a mut usize,
}

impl Results<'_> {
    /// Returns the outermost branch, and the new values of increments, whose numbers are the last ones in the record.
    fn whole(&mut self, transaction: &Transaction) -> io::Result<(Branch, Vec<i64>)> {
        let mut branch = self.branch(transaction)?;
        let mut values = Vec::new();
        while let Some(value) = self.numbers.next() {
            values.push(Path::signed(value));
            branch.results.push(OperationResult::Put { existed: self.next()? == 1 });
        }
        Ok((branch, values))
    }

    fn branch(&mut self, transaction: &Transaction) -> io::Result<Branch> {
        let held = self.next()? == 1;
        let operations = if held { Some(&transaction.then) } else { transaction.otherwise.as_ref() };
        let results: io::Result<_> =
            operations.into_iter().flatten().map(|operation| self.result(operation)).collect();
        Ok(Branch { held, results: results? })
    }

    fn result(&mut self, operation: &Operation) -> io::Result<OperationResult> {
        Ok(match operation {
            Operation::Get { .. } if !self.has_values => OperationResult::Compacted,
            Operation::Get { keys, limit } => {
                let page = Page::read(self.rows, keys, self.seen, *limit, Wanted::Values, self.size)?;
                OperationResult::Got { items: page.items, more: page.next.is_some() }
            }
            Operation::Put { .. } => OperationResult::Put { existed: self.next()? == 1 },
            Operation::Delete { .. } => OperationResult::Deleted { count: self.next()? },
            Operation::Revoke { .. } => OperationResult::Revoked { count: self.next()?.checked_sub(1) },
            Operation::Nested(nested) => OperationResult::Nested(self.branch(nested)?),
        })
    }

    fn next(&mut self) -> io::Result<u64> {
        let missing = || io::Error::other("the record belongs to another transaction");
        self.numbers.next().ok_or_else(missing)
    }
}

/// Returns the error for a refusal.
pub(crate) fn error(rejection: Rejection) -> Error {
    let denied = |reason: &str| Error::from(KvError::Denied { reason: reason.to_owned() });
    match rejection {
        Rejection::NoLease(0) => denied("a key is put with a new lease, but none was granted"),
        Rejection::NoLease(lease) => Error::LeaseNotFound(lease),
        Rejection::LeaseExists(lease) => Error::LeaseExists(lease),
        Rejection::Denied(error) => error.into(),
        Rejection::Standby(standby) => proposal::too_late(standby),
        Rejection::Alarm(kind) => Error::Alarm(kind.into()),
        Rejection::NotANumber => {
            Error::Increment("the value is not a decimal 64-bit integer without spaces or a line break")
        }
        Rejection::Overflow => Error::Increment("the sum would overflow a signed 64-bit integer"),
        Rejection::Limit => denied("the transaction exceeds a limit of the store"),
        // Only the record of a write from below format level 7 has this outcome.
        Rejection::TooManyKeys => denied(&format!(
            "{} {CHANGED_KEYS_MAX} keys, and a lease has at most as many",
            Denial::TOO_MANY_KEYS
        )),
        Rejection::Twice => denied("the transaction changes a key twice"),
        Rejection::PlainKeys => denied(
            "the keys of this range are still being moved to a new format; until then, only single keys can be removed \
             and compared",
        ),
        Rejection::KeyNotFound => denied("a put keeps the value or the lease of a key that does not exist"),
        Rejection::Compacted => denied("a range asks for a revision that is no longer kept"),
        Rejection::FutureRevision => denied("a range asks for a revision that does not exist yet"),
        Rejection::KeepsTooMuch => denied("the values that the puts keep are too large together"),
        Rejection::TooManyRanges => denied("too many deletes name a range"),
        Rejection::Outpaced => denied("the compared keys change faster than they can be compared"),
    }
}

/// Returns the reason of a refusal, as [`CommitReply::Rejected`] has it.
fn sentence(rejection: Rejection) -> String {
    match KvError::from(error(rejection)) {
        KvError::Denied { reason } => reason,
        error => error.to_string(),
    }
}

/// Returns the outcome of a transaction.
pub(crate) fn committed(settled: &Settled) -> Answer<'_> {
    let Settled::Answered(reply, _) = settled else { return Answer { code: "rejected", ..Answer::OK } };
    let code = match reply {
        CommitReply::Committed(Performed { revision, branch, .. }) => {
            return Answer {
                code: "committed",
                revision: Some(*revision),
                branch: Some(branch),
                ..Answer::OK
            };
        }
        CommitReply::ConditionFailed { .. } => "condition_failed",
        CommitReply::RolledBack { .. } => "rolled_back",
        CommitReply::Rejected { .. } => "rejected",
    };
    Answer { code, ..Answer::OK }
}
