//! Ranges and transactions with etcd's semantics. A single range, put or delete is a transaction of one operation.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kv_client_protocol::api::{KeyRange, Relation, Wanted};

pub use self::key_set::KeySet;

mod key_set;

/// Maximum number of comparisons and operations in a transaction, nested ones included. Part of the log format.
pub const PARTS_MAX: usize = 32_768;

/// Transaction. Its comparisons, nested ones included, see the state before it. Its ranges see the operations
/// before them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// Comparisons that must all hold for `success`.
    pub compare: Vec<Compare>,
    /// Operations if all comparisons hold.
    pub success: Vec<Op>,
    /// Operations otherwise.
    pub failure: Vec<Op>,
}

impl Txn {
    /// Creates a transaction of one operation.
    pub fn of(op: Op) -> Self {
        Self { success: vec![op], ..Self::default() }
    }

    /// Returns the operations that are performed, given whether the comparisons hold.
    pub fn branch(&self, held: bool) -> &[Op] {
        if held { &self.success } else { &self.failure }
    }

    /// Returns the operations of both branches.
    pub fn ops(&self) -> impl Iterator<Item = &Op> {
        self.success.iter().chain(&self.failure)
    }

    /// Returns whether `test` is true of an operation in any branch, nested ones included.
    pub fn any(&self, test: &impl Fn(&Op) -> bool) -> bool {
        self.ops().any(|op| test(op) || matches!(op, Op::Txn(nested) if nested.any(test)))
    }

    /// Returns whether no branch changes keys.
    pub fn is_read_only(&self) -> bool {
        !self.any(&|op| matches!(op, Op::Put(_) | Op::Delete(_)))
    }

    /// Returns whether the transaction has only ranges that accept a state that may be out of date.
    pub fn is_serializable(&self) -> bool {
        // A transaction of comparisons alone has not asked for that.
        self.ops().next().is_some() && self.ops().all(|op| matches!(op, Op::Range(it) if it.serializable))
    }

    /// Returns the size in bytes of the keys and values in the transaction.
    pub fn size(&self) -> usize {
        let of_compare = |compare: &Compare| match &compare.target {
            Target::Value(value) => compare.keys.from.len() + value.len(),
            _ => compare.keys.from.len(),
        };
        let of_op = |op: &Op| match op {
            Op::Range(Range { keys, .. }) | Op::Delete(Delete { keys, .. }) => keys.from.len(),
            Op::Put(put) => put.key.len() + put.value.as_ref().map_or(0, Bytes::len),
            Op::Txn(nested) => nested.size(),
        };
        self.compare.iter().map(of_compare).chain(self.ops().map(of_op)).sum()
    }

    /// Returns whether the transaction removes keys and sets none.
    pub fn frees_space(&self) -> bool {
        self.any(&|op| matches!(op, Op::Delete(_))) && !self.any(&|op| matches!(op, Op::Put(_)))
    }
}

/// Comparison that must hold for every key in a range, or for a missing key if the range has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// Keys to compare.
    pub keys: KeyRange,
    /// Required relation of each key's property to `target`.
    pub relation: Relation,
    /// Property, and the value to compare it with.
    pub target: Target,
    /// Result at a recent revision. The node sets it before it proposes the transaction.
    pub checked: Option<Checked>,
}

/// Result of a comparison at a revision. With it, a later comparison visits only the keys that have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// Revision of the state that was compared.
    pub revision: u64,
    /// First key for which the comparison did not hold.
    pub failing: Option<Bytes>,
}

/// Property of a key, with a value for it. The numbers are signed, as etcd compares them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// Number of writes since the key was created.
    Version(i64),
    /// Revision that created the key.
    Created(i64),
    /// Revision of the last write.
    Modified(i64),
    /// Value. The comparison never holds for a missing key.
    Value(Bytes),
    /// Id of the lease, or 0.
    Lease(i64),
}

/// Operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Reads keys.
    Range(Range),
    /// Sets a key.
    Put(Put),
    /// Removes keys.
    Delete(Delete),
    /// Performs a nested transaction.
    Txn(Txn),
}

/// Request for the keys in a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// Keys to read.
    pub keys: KeyRange,
    /// Revision to read; `None` for the present one.
    pub revision: Option<u64>,
    /// Parts of the keys in the answer.
    pub wanted: Wanted,
    /// Maximum number of keys in the answer; `u64::MAX` if there is none.
    pub limit: u64,
    /// Order of the answer; `None` for ascending keys.
    pub order: Option<Order>,
    /// Revisions at which the keys in the answer were last written.
    pub modified: RangeInclusive<i64>,
    /// Revisions at which the keys in the answer were created.
    pub created: RangeInclusive<i64>,
    /// The state of the node is sufficient, even if it is out of date.
    pub serializable: bool,
}

impl Range {
    /// Creates a linearizable request for all keys in a range, with their values.
    pub fn of(keys: KeyRange) -> Self {
        Self {
            keys,
            revision: None,
            wanted: Wanted::Values,
            limit: u64::MAX,
            order: None,
            modified: 0..=i64::MAX,
            created: 0..=i64::MAX,
            serializable: false,
        }
    }
}

/// Order of the keys in an answer. Keys with equal properties are ascending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// Property to sort by.
    pub by: SortBy,
    /// The greatest property comes first.
    pub descending: bool,
    /// Number of keys from the beginning of the range that take part; `u64::MAX` for all.
    pub among: u64,
}

/// Property by which keys are sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortBy {
    /// The key itself.
    Key,
    /// Number of writes since the key was created.
    Version,
    /// Revision that created the key.
    Created,
    /// Revision of the last write.
    Modified,
    /// Value.
    Value,
}

/// Request to set a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// Key to set.
    pub key: Bytes,
    /// New value; `None` keeps the value of the key, which must exist.
    pub value: Option<Bytes>,
    /// New lease, or 0 for none; `None` keeps the lease of the key, which must exist.
    pub lease: Option<u64>,
    /// Return the key as it was before.
    pub previous: bool,
}

/// Request to remove the keys in a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delete {
    /// Keys to remove.
    pub keys: KeyRange,
    /// Return the keys as they were before.
    pub previous: bool,
}

/// Returns whether a range has room for exactly one key.
pub fn is_one_key(KeyRange { from, to }: &KeyRange) -> bool {
    to.as_ref().and_then(|to| to.strip_suffix(&[0])) == Some(from)
}
