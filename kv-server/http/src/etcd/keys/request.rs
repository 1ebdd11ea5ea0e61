//! Requests about keys in the types of the node, after the checks that etcd makes before it performs them. This module
//! has no I/O.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_client::api::{KEY_SIZE_MAX, KeyRange, KvError, Relation, Wanted, check_key};
use kv_server_machine::txn;
use kv_server_machine::txn::{Delete, KeySet, Op, Order, Put, Range, SortBy, Target, Txn};

use crate::etcd::message::compare::{CompareResult, CompareTarget};
use crate::etcd::message::range_request::{SortOrder, SortTarget};
use crate::etcd::message::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};
use crate::etcd::wire::convert::{known, or_zero};
use crate::etcd::wire::fault::Fault;

/// Converts a transaction. `ops_max` is the setting `max_txn_ops`.
///
/// # Errors
/// Fails if etcd would refuse the request for its form.
pub(crate) fn txn(request: &TxnRequest, ops_max: usize) -> Result<Txn, Fault> {
    let txn = nested(request, ops_max)?;
    for branch in [&txn.success, &txn.failure] {
        // One put or delete cannot conflict with itself.
        if !matches!(branch[..], [] | [Op::Put(_) | Op::Delete(_) | Op::Range(_)]) {
            Changed::by(branch)?;
        }
    }
    Ok(txn)
}

/// Converts a transaction whose lists may each have `ops_max` elements. Its longest list is taken from the limit of the
/// transactions in it.
fn nested(request: &TxnRequest, ops_max: usize) -> Result<Txn, Fault> {
    let count = request.compare.len().max(request.success.len()).max(request.failure.len());
    let Some(ops_left) = ops_max.checked_sub(count) else {
        return Err(KvError::TooManyKeys { count: count as u64, max: ops_max as u64 }.into());
    };
    let ops = |requests: &[RequestOp]| requests.iter().map(|it| op(it, ops_left)).collect::<Result<_, _>>();
    let compare = request.compare.iter().map(compare).collect::<Result<_, _>>()?;
    Ok(Txn { compare, success: ops(&request.success)?, failure: ops(&request.failure)? })
}

fn op(request: &RequestOp, ops_max: usize) -> Result<Op, Fault> {
    let RequestOp { request_range, request_put, request_delete_range, request_txn } = request;
    match (request_range, request_put, request_delete_range, request_txn) {
        (Some(request), None, None, None) => range(request).map(Op::Range),
        (None, Some(request), None, None) => put(request).map(Op::Put),
        (None, None, Some(request), None) => delete(request).map(Op::Delete),
        (None, None, None, Some(request)) => nested(request, ops_max).map(Op::Txn),
        (None, None, None, None) => Err(Fault::key_not_found()),
        _ => Err(Fault::invalid("etcdserver: each operation of a transaction must have exactly one request")),
    }
}

fn compare(request: &Compare) -> Result<txn::Compare, Fault> {
    let keys = keys(&request.key, &request.range_end)?;
    let target = match known(request.target)? {
        CompareTarget::Version => Target::Version(request.version),
        CompareTarget::Create => Target::Created(request.create_revision),
        CompareTarget::Mod => Target::Modified(request.mod_revision),
        CompareTarget::Value => Target::Value(request.value.clone()),
        CompareTarget::Lease => Target::Lease(request.lease),
    };
    let relation = match known(request.result)? {
        CompareResult::Equal => Relation::Equal,
        CompareResult::NotEqual => Relation::NotEqual,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
    };
    Ok(txn::Compare { keys, relation, target, checked: None })
}

/// Converts a range.
///
/// # Errors
/// As [`txn`].
pub(crate) fn range(request: &RangeRequest) -> Result<Range, Fault> {
    let between = |min: i64, max: i64| min..=if max == 0 { i64::MAX } else { max };
    let positive = |number: i64| Some(or_zero(number)).filter(|number| *number > 0);
    let wanted = match request {
        RangeRequest { count_only: true, .. } => Wanted::Count,
        RangeRequest { keys_only: true, .. } => Wanted::Keys,
        _ => Wanted::Values,
    };
    Ok(Range {
        keys: keys(&request.key, &request.range_end)?,
        revision: positive(request.revision),
        wanted,
        limit: positive(request.limit).unwrap_or(u64::MAX),
        order: order(request)?,
        modified: between(request.min_mod_revision, request.max_mod_revision),
        created: between(request.min_create_revision, request.max_create_revision),
        serializable: request.serializable,
    })
}

fn order(request: &RangeRequest) -> Result<Option<Order>, Fault> {
    let (Ok(target), Ok(order)) =
        (SortTarget::try_from(request.sort_target), SortOrder::try_from(request.sort_order))
    else {
        return Err(Fault::invalid("etcdserver: invalid sort option"));
    };
    let by = match target {
        SortTarget::Key if order != SortOrder::Descend => return Ok(None),
        SortTarget::Key => SortBy::Key,
        SortTarget::Version => SortBy::Version,
        SortTarget::Create => SortBy::Created,
        SortTarget::Mod => SortBy::Modified,
        SortTarget::Value => SortBy::Value,
    };
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    // Without an order and filters, etcd reads one key more than the limit, and sorts only those.
    let is_cut = order == SortOrder::None && filters == [0; 4] && request.limit > 0;
    let among = if is_cut { or_zero(request.limit) + 1 } else { u64::MAX };
    Ok(Some(Order { by, descending: order == SortOrder::Descend, among }))
}

/// Converts a put.
///
/// # Errors
/// As [`txn`]. Fails too if the key is too long for the store.
pub(crate) fn put(request: &PutRequest) -> Result<Put, Fault> {
    check_key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(Fault::invalid("etcdserver: value is provided"));
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Fault::invalid("etcdserver: lease is provided"));
    }
    Ok(Put {
        key: request.key.clone(),
        value: (!request.ignore_value).then(|| request.value.clone()),
        lease: (!request.ignore_lease).then_some(request.lease.cast_unsigned()),
        previous: request.prev_kv,
    })
}

/// Converts a delete.
///
/// # Errors
/// As [`txn`].
pub(crate) fn delete(request: &DeleteRangeRequest) -> Result<Delete, Fault> {
    Ok(Delete { keys: keys(&request.key, &request.range_end)?, previous: request.prev_kv })
}

/// Returns the keys from `from` to `end` (exclusive). Without an end, it is only `from`. The end `\0` means all later
/// keys.
fn keys(from: &Bytes, end: &Bytes) -> Result<KeyRange, Fault> {
    if from.is_empty() {
        return Err(Fault::key_missing());
    }
    // A bound that is longer than any key has the same keys before it as the successor of its beginning.
    let bound = |key: &Bytes| match key.len() {
        ..=KEY_SIZE_MAX => key.clone(),
        _ => [&key[..KEY_SIZE_MAX], &[0]].concat().into(),
    };
    let to = match end.as_ref() {
        [] if from.len() <= KEY_SIZE_MAX => return Ok(KeyRange::of_key(from.clone())),
        [0] => None,
        // A range that ends before it begins is empty.
        _ => Some(bound(end.max(from))),
    };
    Ok(KeyRange { from: bound(from), to })
}

/// Keys that a branch may change.
#[derive(Default)]
struct Changed<'a> {
    put: BTreeSet<&'a Bytes>,
    removed: KeySet,
}

impl<'a> Changed<'a> {
    /// Fails if a key is put twice, or put and removed. As in etcd, the check misses a delete without an end, and a
    /// nested delete after a nested put. The node performs such operations in their order.
    fn by(ops: &'a [Op]) -> Result<Self, Fault> {
        let mut changed = Self::default();
        for op in ops {
            if let Op::Delete(delete) = op
                && delete.keys.to.is_some()
            {
                changed.removed.insert(delete.keys.clone());
            }
        }
        for op in ops {
            if let Op::Txn(nested) = op {
                let success = Self::by(&nested.success)?;
                let failure = Self::by(&nested.failure)?;
                // Only one of the two is performed.
                for key in success.put.union(&failure.put) {
                    changed.add_put(key)?;
                }
                changed.removed.append(success.removed);
                changed.removed.append(failure.removed);
            }
        }
        for op in ops {
            if let Op::Put(put) = op {
                changed.add_put(&put.key)?;
            }
        }
        Ok(changed)
    }

    fn add_put(&mut self, key: &'a Bytes) -> Result<(), Fault> {
        if self.removed.contains(key) || !self.put.insert(key) {
            return Err(Fault::invalid("etcdserver: duplicate key given in txn request"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUT: &str = r#"{"request_put":{"key":"Yg=="}}"#;
    const GET: &str = r#"{"request_range":{"key":"Yg=="}}"#;
    const DELETE: &str = r#"{"request_delete_range":{"key":"YQ==","range_end":"Yw=="}}"#;

    /// Returns the error for a transaction with these operations and a limit of 4, or an empty text.
    fn error(ops: &[&str]) -> String {
        let request = serde_json::from_str(&format!(r#"{{"success":[{}]}}"#, ops.join(","))).unwrap();
        txn(&request, 4).err().map(|fault| fault.message).unwrap_or_default()
    }

    fn either(success: &[&str], failure: &[&str]) -> String {
        format!(
            r#"{{"request_txn":{{"success":[{}],"failure":[{}]}}}}"#,
            success.join(","),
            failure.join(",")
        )
    }

    #[test]
    fn a_nested_transaction_has_what_the_longest_list_around_it_leaves() {
        let many = "etcdserver: too many operations in txn request";
        assert_eq!(error(&[GET; 4]), "");
        assert_eq!(error(&[GET; 5]), many);
        let two = either(&[GET; 2], &[GET; 2]);
        assert_eq!(error(&[&two, &two]), "");
        assert_eq!(error(&[&two, GET, GET]), many);
    }

    #[test]
    fn duplicate_keys_are_those_that_etcd_finds() {
        let duplicate = "etcdserver: duplicate key given in txn request";
        let nested_put = either(&[PUT], &[PUT]);
        let nested_delete = either(&[], &[DELETE]);
        for ops in
            [[PUT, PUT], [PUT, DELETE], [DELETE, PUT], [PUT, &nested_put], [&nested_delete, &nested_put]]
        {
            assert_eq!(error(&ops), duplicate, "{ops:?}");
        }
        assert_eq!(error(&[&either(&[], &[PUT, PUT])]), duplicate);
        let delete_all = r#"{"request_delete_range":{"key":"AA==","range_end":"AA=="}}"#;
        for ops in [
            [DELETE, DELETE],
            [delete_all, PUT],
            [&nested_put, &nested_delete],
            [GET, &either(&[PUT], &[DELETE])],
        ] {
            assert_eq!(error(&ops), "", "{ops:?}");
        }
    }

    #[test]
    fn malformed_operations_have_the_errors_of_etcd() {
        for (op, expected) in [
            (r#"{"request_put":{"value":"YQ=="}}"#, "key is not provided"),
            (r#"{"request_range":{}}"#, "key is not provided"),
            (r#"{"request_put":{"key":"YQ==","lease":5,"ignore_lease":true}}"#, "lease is provided"),
            (r#"{"request_put":{"key":"YQ==","value":"YQ==","ignore_value":true}}"#, "value is provided"),
            ("{}", "key not found"),
        ] {
            assert_eq!(error(&[op]), format!("etcdserver: {expected}"));
        }
    }

    #[test]
    fn a_bound_may_be_longer_than_any_key() {
        let longest = Bytes::from(vec![b'k'; KEY_SIZE_MAX]);
        let longer = Bytes::from(vec![b'k'; 2 * KEY_SIZE_MAX]);
        assert!(keys(&"a".into(), &longer).unwrap().contains(&longest));
        assert!(!keys(&longer, &"z".into()).unwrap().contains(&longest));
        let one = keys(&longer, &Bytes::new()).unwrap();
        assert_eq!(one.to, Some(one.from));
    }
}
