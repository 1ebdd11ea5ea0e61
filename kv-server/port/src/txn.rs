//! Ranges and transactions with etcd's semantics.

use bytes::Bytes;
use kv_client::api::{KeyRange, Relation};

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

/// Comparison that must hold for every key in a range, or for a missing key if the range has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// Keys to compare.
    pub keys: KeyRange,
    /// Required relation of each key's property to `target`.
    pub relation: Relation,
    /// Property, and the value to compare it with.
    pub target: Target,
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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// Keys to read.
    pub keys: KeyRange,
    /// Revision to read; `None` for the present one.
    pub revision: Option<u64>,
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
