//! Operations of [`WriteOp`] that travel as transactions of `kv.commit`.
//!
//! These are those with several keys, and conditional updates: `kv.write` detaches each key that it puts from its lease.

use bytes::Bytes;

use super::store::CommitOutcome;
use crate::api::{Attach, Condition, Expect, Operation, Relation, Test, Transaction, Txn, WriteOp};
use crate::outcome::Outcome;

/// Returns the transaction with the effect of `op`, or `None` if `op` is sent as it is.
pub(super) fn as_transaction(op: &WriteOp) -> Option<Transaction> {
    match op {
        WriteOp::Put { .. } | WriteOp::Delete { .. } | WriteOp::Cas { expect: Expect::Absent, .. } => None,
        WriteOp::Cas { key, expect, value } => {
            let put = Operation::put_with(key.clone(), value.clone(), Attach::Keep);
            Some(Transaction::default().when(condition(key.clone(), expect.clone())).then(put))
        }
        WriteOp::Txn(txn) => Some(transaction_of(txn)),
    }
}

fn transaction_of(txn: &Txn) -> Transaction {
    let mut transaction = Transaction::default();
    for (key, expect) in &txn.conditions {
        transaction.when.push(condition(key.clone(), expect.clone()));
    }
    for (index, (key, value)) in txn.changes.iter().enumerate() {
        // `kv.commit` changes each key once, so only its last change is sent.
        if txn.changes[index + 1..].iter().any(|(later, _)| later == key) {
            continue;
        }
        transaction.then.push(match value {
            Some(value) => Operation::put(key.clone(), value.clone()),
            None => Operation::delete(key.clone()),
        });
    }
    transaction
}

/// Converts the outcome of [`as_transaction`] to that of `op`.
pub(super) fn outcome_of(op: &WriteOp, outcome: CommitOutcome) -> Outcome {
    match outcome {
        CommitOutcome::Committed(performed) => {
            Outcome::Committed { revision: performed.revision, existed: performed.branch.existed() }
        }
        CommitOutcome::NotCommitted(reason) if matches!(op, WriteOp::Txn(_)) => Outcome::NotCommitted(reason),
        CommitOutcome::NotCommitted(reason) => Outcome::NotCommitted(reason.without_number()),
        CommitOutcome::Unknown(token) => Outcome::Unknown(token),
    }
}

/// Converts a condition of `kv.write` to one of `kv.commit`.
pub(super) fn condition(key: Bytes, expect: Expect) -> Condition {
    match expect {
        Expect::Absent => Condition::absent(key),
        Expect::Value(value) => Condition::equal(key, Test::Value(value)),
        // No key was written at revision 0, so this never holds. "Equal to 0" would hold for a missing key.
        Expect::Revision(0) => Condition { key, relation: Relation::Less, test: Test::Modified(0) },
        Expect::Revision(revision) => Condition::equal(key, Test::Modified(revision)),
    }
}
