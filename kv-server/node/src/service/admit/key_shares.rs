//! Division of a request among the prefixes of its keys, for `top`.

use std::collections::BTreeMap;

use kv_client_protocol::api::{self, LoadCounts, Transaction, WriteOp};
use kv_server_machine::txn::{Op, Txn};

use super::labels::Label;
use super::operation::Operation;

/// Keys that a request reads or changes. A range stands for its first key.
pub(super) enum KeyShares {
    None,
    /// The usual request, which allocates nothing.
    One(Label),
    Several(Vec<Share>),
}

/// Keys of a transaction that have the same prefixes.
pub(super) struct Share {
    prefix: Label,
    keys: u64,
    reads: u64,
    written_bytes: u64,
}

/// Use of a key by one step of a transaction.
#[derive(Clone, Copy)]
enum Use {
    Read,
    Write { value_size: usize },
}

const DELETE: Use = Use::Write { value_size: 0 };

impl KeyShares {
    pub(super) fn of(operation: &Operation<'_>) -> Self {
        let mut first = None;
        let mut has_several = false;
        each_key(operation, &mut |key, _| match first {
            None => first = Some(key),
            Some(first) => has_several |= first != key,
        });
        match first {
            None => Self::None,
            Some(_) if has_several => Self::Several(divide(operation)),
            Some(key) => Self::One(Label::new(key)),
        }
    }

    /// Calls `each` with a key or prefix, and its part of the counts of the whole request.
    pub(super) fn split(&self, whole: &LoadCounts, mut each: impl FnMut(&Label, &LoadCounts)) {
        match self {
            Self::None => {}
            Self::One(key) => each(key, whole),
            Self::Several(shares) => {
                let reads: u64 = shares.iter().map(|share| share.reads).sum();
                for share in shares {
                    let counts = LoadCounts {
                        requests: share.keys,
                        refused: whole.refused * share.keys,
                        // Only the size of the whole answer is known.
                        read_bytes: whole.read_bytes * share.reads / reads.max(1),
                        written_bytes: if whole.refused == 0 { share.written_bytes } else { 0 },
                    };
                    each(&share.prefix, &counts);
                }
            }
        }
    }
}

fn divide(operation: &Operation<'_>) -> Vec<Share> {
    let mut steps = Vec::new();
    each_key(operation, &mut |key, used| steps.push((key, used)));
    steps.sort_by_key(|(key, _)| *key);

    let mut shares = BTreeMap::new();
    for of_one_key in steps.chunk_by(|a, b| a.0 == b.0) {
        let (outer, inner) = Label::new(of_one_key[0].0).prefixes();
        let prefix = inner.unwrap_or(outer);
        let share = shares.entry(prefix).or_insert(Share { prefix, keys: 0, reads: 0, written_bytes: 0 });
        share.keys += 1;
        for (key, used) in of_one_key {
            match used {
                Use::Read => share.reads += 1,
                Use::Write { value_size } => share.written_bytes += (key.len() + value_size) as u64,
            }
        }
    }
    shares.into_values().collect()
}

fn each_key<'a>(operation: &Operation<'a>, each: &mut impl FnMut(&'a [u8], Use)) {
    match *operation {
        Operation::Get(key) | Operation::Versions(key) => each(key, Use::Read),
        Operation::Range(keys)
        | Operation::Read(keys)
        | Operation::Watch(keys)
        | Operation::Changes(keys) => each(&keys.from, Use::Read),
        Operation::Write(WriteOp::Put { key, value } | WriteOp::Cas { key, value, .. }) => {
            each(key, Use::Write { value_size: value.len() })
        }
        Operation::Write(WriteOp::Delete { key }) => each(key, DELETE),
        Operation::Write(WriteOp::Txn(txn)) => {
            for (key, value) in &txn.changes {
                each(key, value.as_ref().map_or(DELETE, |value| Use::Write { value_size: value.len() }));
            }
        }
        Operation::Commit(transaction, _) => each_native_key(transaction, each),
        Operation::ReadTxn(txn) | Operation::WriteTxn(txn) => each_etcd_key(txn, each),
        _ => {}
    }
}

fn each_native_key<'a>(transaction: &'a Transaction, each: &mut impl FnMut(&'a [u8], Use)) {
    for step in transaction.then.iter().chain(transaction.otherwise.iter().flatten()) {
        match step {
            api::Operation::Get { keys, .. } => each(&keys.from, Use::Read),
            api::Operation::Put { key, value, .. } => each(key, Use::Write { value_size: value.len() }),
            api::Operation::Delete { keys } => each(&keys.from, DELETE),
            api::Operation::Nested(nested) => each_native_key(nested, each),
            api::Operation::Revoke { .. } => {}
        }
    }
}

fn each_etcd_key<'a>(txn: &'a Txn, each: &mut impl FnMut(&'a [u8], Use)) {
    for op in txn.ops() {
        match op {
            Op::Range(range) => each(&range.keys.from, Use::Read),
            Op::Put(put) => {
                each(&put.key, Use::Write { value_size: put.value.as_ref().map_or(0, |value| value.len()) })
            }
            Op::Delete(delete) => each(&delete.keys.from, DELETE),
            Op::Txn(nested) => each_etcd_key(nested, each),
        }
    }
}
