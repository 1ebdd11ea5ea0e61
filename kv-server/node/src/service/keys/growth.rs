//! Effect that a write would have on the number and size of the keys, for all forms of writes.
//!
//! Conditions are decided in the log, so each branch is estimated, and a nested transaction is never trusted to free space.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kv_client::api::{Attach, Increments, KeyRange, Operation, Transaction, WriteOp};
use kv_port::txn::{Op, Put, Txn};
use raft_node::machine::VersionsRead;

use crate::machine::keys::{self, PLAIN_SIZE_FULL};

/// Maximum number of deleted keys that are set off against the puts of their branch.
const DELETED_MAX: usize = 1_024;

/// Write that is about to be proposed.
#[derive(Clone, Copy)]
pub(super) enum Proposed<'a> {
    Keys(&'a WriteOp),
    Native(&'a Transaction, &'a Increments),
    Etcd(&'a Txn),
}

/// Effect on one key. The sizes are those of the key and its value in bytes; `None` if it does not exist.
#[derive(Default)]
pub(super) struct Effect {
    pub(super) before: Option<u64>,
    pub(super) after: Option<u64>,
    /// Lease that a put names, or 0.
    pub(super) lease: u64,
}

/// Effects of one branch, by key.
pub(super) type Effects = BTreeMap<Bytes, Effect>;

impl Proposed<'_> {
    /// Returns the effects of both branches on the present state. A branch without puts has none.
    pub(super) fn effects(self, rows: &dyn VersionsRead) -> io::Result<[Effects; 2]> {
        let mut then = Steps::default();
        let mut otherwise = Steps::default();
        match self {
            Self::Keys(WriteOp::Put { key, value } | WriteOp::Cas { key, value, .. }) => {
                then.put(key, value.len(), 0, Frees::Surely)
            }
            Self::Keys(WriteOp::Delete { .. }) => {}
            Self::Keys(WriteOp::Txn(txn)) => {
                for (key, value) in &txn.changes {
                    match value {
                        Some(value) => then.put(key, value.len(), 0, Frees::Surely),
                        None => then.deletes.push(KeyRange::of_key(key.clone())),
                    }
                }
            }
            Self::Native(transaction, increments) => {
                then.add_native(&transaction.then, Frees::Surely);
                otherwise.add_native(transaction.otherwise.as_deref().unwrap_or_default(), Frees::Surely);
                // The sum is about as long as the longer of its terms. Reading the value might need the disk.
                for (key, by) in &increments.pairs() {
                    then.put(key, by.to_string().len(), 0, Frees::Perhaps);
                }
            }
            Self::Etcd(txn) => {
                then.add_etcd(&txn.success, Frees::Surely);
                otherwise.add_etcd(&txn.failure, Frees::Surely);
            }
        }
        Ok([then.effects(rows)?, otherwise.effects(rows)?])
    }
}

/// Certainty that a step frees the old value of its key when its branch is performed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Frees {
    Surely,
    Perhaps,
}

struct PutStep {
    key: Bytes,
    value_size: usize,
    lease: u64,
    frees: Frees,
}

/// Puts and deletes of one branch.
#[derive(Default)]
struct Steps {
    puts: Vec<PutStep>,
    deletes: Vec<KeyRange>,
}

impl Steps {
    fn put(&mut self, key: &Bytes, value_size: usize, lease: u64, frees: Frees) {
        self.puts.push(PutStep { key: key.clone(), value_size, lease, frees });
    }

    fn add_native(&mut self, operations: &[Operation], frees: Frees) {
        for operation in operations {
            match operation {
                Operation::Put { key, value, lease: Attach::To(lease) } => {
                    self.put(key, value.len(), *lease, frees)
                }
                Operation::Put { key, value, .. } => self.put(key, value.len(), 0, frees),
                Operation::Delete { keys } if frees == Frees::Surely => self.deletes.push(keys.clone()),
                Operation::Nested(nested) => {
                    self.add_native(&nested.then, Frees::Perhaps);
                    self.add_native(nested.otherwise.as_deref().unwrap_or_default(), Frees::Perhaps);
                }
                Operation::Delete { .. } | Operation::Get { .. } | Operation::Revoke { .. } => {}
            }
        }
    }

    fn add_etcd(&mut self, ops: &[Op], frees: Frees) {
        for op in ops {
            match op {
                Op::Put(Put { key, value: Some(value), lease, .. }) => {
                    self.put(key, value.len(), lease.unwrap_or(0), frees)
                }
                Op::Delete(delete) if frees == Frees::Surely => self.deletes.push(delete.keys.clone()),
                Op::Txn(nested) => {
                    self.add_etcd(&nested.success, Frees::Perhaps);
                    self.add_etcd(&nested.failure, Frees::Perhaps);
                }
                // A put without a value keeps that of an existing key.
                Op::Put(_) | Op::Delete(_) | Op::Range(_) => {}
            }
        }
    }

    fn effects(self, rows: &dyn VersionsRead) -> io::Result<Effects> {
        let mut effects = Effects::new();
        if self.puts.is_empty() {
            return Ok(effects);
        }
        let revision = rows.span().newest;
        let size = |found: &keys::Found| found.key.len() as u64 + u64::from(found.version.size);

        let mut left = DELETED_MAX;
        for KeyRange { from, to } in self.deletes {
            let (deleted, _) = keys::range(rows, &from, to.as_deref(), revision, left, PLAIN_SIZE_FULL)?;
            left -= deleted.len();
            for found in deleted {
                let before = Some(size(&found));
                effects.insert(found.key, Effect { before, ..Effect::default() });
            }
        }

        for PutStep { key, value_size, lease, frees } in self.puts {
            let before = keys::find(rows, &key, revision)?.as_ref().map(size);
            let mut after = Some((key.len() + value_size) as u64);
            if frees == Frees::Perhaps {
                after = after.max(before);
            }
            // Of several steps for one key, the largest counts.
            let effect = effects.entry(key).or_default();
            *effect = Effect { before, after: after.max(effect.after), lease };
        }
        Ok(effects)
    }
}
