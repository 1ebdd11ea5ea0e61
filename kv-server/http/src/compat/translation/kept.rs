//! Operations that need something from before the transaction: puts that keep the value or the lease of an
//! existing key, and ranges at an earlier revision. This module has no I/O.
//!
//! The store cannot keep a value: it is read before the transaction, which puts it again if the key has not
//! changed since. If such an operation cannot be performed, the whole transaction must fail, but only if its
//! branch is performed. The store does so for a put with a lease that does not exist.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::etcd::message::TxnRequest;
use crate::etcd::wire::convert::or_zero;

/// Lease that no store grants, for a put whose key does not exist.
pub(crate) const KEY_MISSING: u64 = u64::MAX;
/// Lease that no store grants, for a put whose key has changed.
pub(crate) const KEY_CHANGED: u64 = u64::MAX - 1;

/// Lease that no store grants, for a range at a revision that is no longer kept.
pub(crate) const REVISION_COMPACTED: u64 = u64::MAX - 2;
/// Lease that no store grants, for a range at a revision that does not exist yet.
pub(crate) const REVISION_FUTURE: u64 = u64::MAX - 3;
/// Lease that no store grants, for a put with a negative one.
pub(crate) const LEASE_NEGATIVE: u64 = 1 << 63;

/// State before a transaction, as far as its operations need it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kept {
    /// Present values by key; `None` for a key that does not exist.
    pub(crate) values: BTreeMap<Bytes, Option<Value>>,
    /// Revisions that cannot be read, each with the lease above that tells why.
    pub(crate) unreadable: BTreeMap<u64, u64>,
}

/// Present value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value {
    pub(crate) value: Bytes,
    /// Revision of the last write to the key.
    pub(crate) modified: u64,
}

/// Returns the keys whose values a transaction keeps, and the earlier revisions that it reads.
pub(crate) fn needs(request: &TxnRequest) -> (BTreeSet<Bytes>, BTreeSet<u64>) {
    let (mut keys, mut revisions) = (BTreeSet::new(), BTreeSet::new());
    for operation in request.success.iter().chain(&request.failure) {
        let put = operation.request_put.iter().filter(|put| put.ignore_value);
        keys.extend(put.map(|put| put.key.clone()));
        let range = operation.request_range.iter().filter(|range| range.revision > 0);
        revisions.extend(range.map(|range| or_zero(range.revision)));
        let nested = operation.request_txn.as_ref().map(needs).unwrap_or_default();
        keys.extend(nested.0);
        revisions.extend(nested.1);
    }
    (keys, revisions)
}
