//! Effect that a write would have on the number and size of the keys, for all forms of writes.
//!
//! Conditions are decided in the log, so each branch is estimated, and a nested transaction is never trusted to free space.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kv_client_protocol::api::{Attach, Increments, KeyRange, Operation, Transaction, WriteOp};
use kv_server_machine::keys;
use kv_server_machine::keys::PLAIN_SIZE_FULL;
use kv_server_machine::native_txn::frees_space;
use kv_server_machine::txn::{Op, Put, Txn};
use raft_node::machine::VersionsRead;

/// Maximum number of deleted keys that are set off against the puts of their branch.
const DELETED_MAX: usize = 1_024;

/// Write that is about to be proposed.
#[derive(Clone, Copy)]
pub(crate) enum Proposed<'a> {
    Keys(&'a WriteOp),
    /// Its increments are spelled out as puts.
    Native(&'a Transaction),
    Etcd(&'a Txn),
    /// Change of users, or a compaction. No limit of space applies.
    NoKeys,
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

impl<'a> Proposed<'a> {
    /// Returns the size in bytes that etcd's quota counts, or `None` if the write only frees space.
    pub(super) fn size(self) -> Option<usize> {
        match self {
            Self::Keys(WriteOp::Put { key, value } | WriteOp::Cas { key, value, .. }) => {
                Some(key.len() + value.len())
            }
            Self::Keys(WriteOp::Delete { .. }) | Self::NoKeys => None,
            Self::Keys(WriteOp::Txn(txn)) => {
                txn.changes.iter().any(|(_, value)| value.is_some()).then(|| txn.size())
            }
            Self::Native(transaction) => (!frees_space(transaction)).then(|| transaction.size()),
            Self::Etcd(txn) => (!txn.frees_space()).then(|| txn.size()),
        }
    }

    /// Calls `each` with the key and the size of the value of every put, in all branches.
    pub(super) fn each_put(self, mut each: impl FnMut(&Bytes, usize)) {
        let mut visit = |step: Step<'_>| {
            if let Step::Put(put) = step {
                each(put.key, put.value_size);
            }
        };
        self.walk(Branch::Then, &mut visit);
        self.walk(Branch::Otherwise, &mut visit);
    }

    /// Returns the effects of both branches on the present state. A branch without puts has none.
    pub(super) fn effects(self, rows: &dyn VersionsRead) -> io::Result<[Effects; 2]> {
        Ok([self.effects_of(Branch::Then, rows)?, self.effects_of(Branch::Otherwise, rows)?])
    }

    fn effects_of(self, branch: Branch, rows: &dyn VersionsRead) -> io::Result<Effects> {
        let mut puts = Vec::new();
        let mut deletes = Vec::new();
        self.walk(branch, &mut |step| match step {
            Step::Put(put) => puts.push(put),
            Step::DeleteKey(key) => deletes.push(KeyRange::of_key(key.clone())),
            Step::DeleteRange(keys) => deletes.push(keys.clone()),
        });

        let mut effects = Effects::new();
        if puts.is_empty() {
            return Ok(effects);
        }
        let revision = rows.span().newest;
        let size = |found: &keys::Found| found.key.len() as u64 + u64::from(found.version.size);

        let mut left = DELETED_MAX;
        for KeyRange { from, to } in deletes {
            let (deleted, _) = keys::range(rows, &from, to.as_deref(), revision, left, PLAIN_SIZE_FULL)?;
            left -= deleted.len();
            for found in deleted {
                let before = Some(size(&found));
                effects.insert(found.key, Effect { before, ..Effect::default() });
            }
        }

        for PutStep { key, value_size, lease, frees } in puts {
            let before = keys::find(rows, key, revision)?.as_ref().map(size);
            let mut after = Some((key.len() + value_size) as u64);
            if frees == Frees::Perhaps {
                after = after.max(before);
            }
            // Of several steps for one key, the largest counts.
            let effect = effects.entry(key.clone()).or_default();
            *effect = Effect { before, after: after.max(effect.after), lease };
        }
        Ok(effects)
    }

    fn walk(self, branch: Branch, each: &mut impl FnMut(Step<'a>)) {
        match (self, branch) {
            (Self::NoKeys, _) | (Self::Keys(_), Branch::Otherwise) => {}
            (Self::Keys(WriteOp::Put { key, value } | WriteOp::Cas { key, value, .. }), Branch::Then) => {
                each(Step::put(key, value, 0, Frees::Surely));
            }
            (Self::Keys(WriteOp::Delete { key }), Branch::Then) => each(Step::DeleteKey(key)),
            (Self::Keys(WriteOp::Txn(txn)), Branch::Then) => {
                for (key, value) in &txn.changes {
                    match value {
                        Some(value) => each(Step::put(key, value, 0, Frees::Surely)),
                        None => each(Step::DeleteKey(key)),
                    }
                }
            }
            (Self::Native(transaction), Branch::Then) => walk_native(&transaction.then, Frees::Surely, each),
            (Self::Native(transaction), Branch::Otherwise) => {
                walk_native(transaction.otherwise.as_deref().unwrap_or_default(), Frees::Surely, each);
            }
            (Self::Etcd(txn), _) => walk_etcd(txn.branch(branch == Branch::Then), Frees::Surely, each),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Branch {
    Then,
    Otherwise,
}

/// Certainty that a step frees the old value of its key when its branch is performed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Frees {
    Surely,
    Perhaps,
}

/// Put that a branch may make, or delete that it surely makes.
enum Step<'a> {
    Put(PutStep<'a>),
    DeleteKey(&'a Bytes),
    DeleteRange(&'a KeyRange),
}

struct PutStep<'a> {
    key: &'a Bytes,
    value_size: usize,
    lease: u64,
    frees: Frees,
}

impl<'a> Step<'a> {
    fn put(key: &'a Bytes, value: &Bytes, lease: u64, frees: Frees) -> Self {
        Self::Put(PutStep { key, value_size: value.len(), lease, frees })
    }
}

fn walk_native<'a>(operations: &'a [Operation], frees: Frees, each: &mut impl FnMut(Step<'a>)) {
    for operation in operations {
        match operation {
            Operation::Put { key, value, lease: Attach::To(lease) } => {
                each(Step::put(key, value, *lease, frees))
            }
            // This may be an increment, whose sum is about as long as the longer of its terms.
            Operation::Put { key, value, lease: Attach::Keep }
                if value.len() <= Increments::TEXT_SIZE_MAX =>
            {
                each(Step::put(key, value, 0, Frees::Perhaps));
            }
            Operation::Put { key, value, .. } => each(Step::put(key, value, 0, frees)),
            Operation::Delete { keys } if frees == Frees::Surely => each(Step::DeleteRange(keys)),
            Operation::Nested(nested) => {
                walk_native(&nested.then, Frees::Perhaps, each);
                walk_native(nested.otherwise.as_deref().unwrap_or_default(), Frees::Perhaps, each);
            }
            Operation::Delete { .. } | Operation::Get { .. } | Operation::Revoke { .. } => {}
        }
    }
}

fn walk_etcd<'a>(ops: &'a [Op], frees: Frees, each: &mut impl FnMut(Step<'a>)) {
    for op in ops {
        match op {
            Op::Put(Put { key, value: Some(value), lease, .. }) => {
                each(Step::put(key, value, lease.unwrap_or(0), frees))
            }
            Op::Delete(delete) if frees == Frees::Surely => each(Step::DeleteRange(&delete.keys)),
            Op::Txn(nested) => {
                walk_etcd(&nested.success, Frees::Perhaps, each);
                walk_etcd(&nested.failure, Frees::Perhaps, each);
            }
            // A put without a value keeps that of an existing key.
            Op::Put(_) | Op::Delete(_) | Op::Range(_) => {}
        }
    }
}
