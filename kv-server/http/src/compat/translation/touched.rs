//! Keys that the operations of a transaction change. They decide whether etcd accepts the transaction, and
//! which state its ranges see. This module has no I/O.

use kv_client::api::KeyRange;

use crate::etcd::message::RequestOp;
use crate::etcd::wire::convert::key_range;
use crate::etcd::wire::fault::Fault;

/// Keys that operations change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Touched(Vec<TouchedKeys>);

#[derive(Clone, Debug)]
struct TouchedKeys {
    keys: KeyRange,
    is_put: bool,
}

impl Touched {
    /// Returns the keys that an operation may change, in either branch of a nested transaction.
    pub(crate) fn by(operation: &RequestOp) -> Result<Self, Fault> {
        let mut touched = Self::default();
        if let Some(put) = &operation.request_put {
            touched.0.push(TouchedKeys { keys: key_range(put.key.clone(), <_>::default())?, is_put: true });
        }
        if let Some(delete) = &operation.request_delete_range {
            let keys = key_range(delete.key.clone(), delete.range_end.clone())?;
            touched.0.push(TouchedKeys { keys, is_put: false });
        }
        for nested in operation.request_txn.iter().flat_map(|txn| txn.success.iter().chain(&txn.failure)) {
            touched.add(&Self::by(nested)?);
        }
        Ok(touched)
    }

    /// Adds the keys of `other`.
    pub(crate) fn add(&mut self, other: &Self) {
        self.0.extend_from_slice(&other.0);
    }

    /// Returns whether a key in the range may be changed.
    pub(crate) fn overlaps(&self, keys: &KeyRange) -> bool {
        self.0.iter().any(|change| overlap(&change.keys, keys))
    }

    /// Returns whether a key may be changed by both.
    pub(crate) fn meets(&self, other: &Self) -> bool {
        other.0.iter().any(|change| self.overlaps(&change.keys))
    }

    /// Returns whether a key would be put twice, or put and deleted.
    pub(crate) fn conflicts(&self, other: &Self) -> bool {
        let conflict = |a: &TouchedKeys, b: &TouchedKeys| (a.is_put || b.is_put) && overlap(&a.keys, &b.keys);
        self.0.iter().any(|a| other.0.iter().any(|b| conflict(a, b)))
    }
}

fn overlap(a: &KeyRange, b: &KeyRange) -> bool {
    let begins_before_end = |a: &KeyRange, b: &KeyRange| b.to.as_ref().is_none_or(|to| a.from < *to);
    let is_empty = |range: &KeyRange| !begins_before_end(range, range);
    !is_empty(a) && !is_empty(b) && begins_before_end(a, b) && begins_before_end(b, a)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_overlap_if_they_share_a_key() {
        let range = |from: &'static str, to: &'static str| {
            let to = (!to.is_empty()).then(|| to.into());
            KeyRange { from: from.into(), to }
        };
        for (a, b, expected) in [
            (range("a", "c"), range("b", "d"), true),
            (range("a", "b"), range("b", "c"), false),
            (range("a", ""), range("z", ""), true),
            (range("b", ""), range("a", "b"), false),
            (range("a", "z"), KeyRange::of_key("m"), true),
            (range("m", "m"), range("a", "z"), false),
        ] {
            assert_eq!((overlap(&a, &b), overlap(&b, &a)), (expected, expected), "{a:?} {b:?}");
        }
    }
}
