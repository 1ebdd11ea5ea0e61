//! Model of etcd's requests about keys: a function from a state and a request to an answer and changes. It shares no
//! code with the store, and has only the options that the workload uses.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;
use kv_http::testing::message::compare::{CompareResult, CompareTarget};
use kv_http::testing::message::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, KeyValue, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};

use super::timeline::{Changes, Timeline, is_in_range};

/// Result of a request.
pub(super) struct Performed {
    /// Answer without headers.
    pub response: ResponseOp,
    /// Changes, which take the next revision.
    pub changes: Changes,
}

/// A put keeps the value or the lease of a key that does not exist, so that the whole request is refused.
pub(super) struct KeyNotFound;

/// Performs a request on the state at `revision`.
pub(super) fn perform(timeline: &Timeline, revision: i64, op: &RequestOp) -> Result<Performed, KeyNotFound> {
    let mut state = State { timeline, revision, changes: Changes::new() };
    let response = state.perform(op)?;
    Ok(Performed { response, changes: state.changes })
}

/// State at a revision, with the changes that a request has made so far.
struct State<'a> {
    timeline: &'a Timeline,
    revision: i64,
    changes: Changes,
}

impl State<'_> {
    fn perform(&mut self, op: &RequestOp) -> Result<ResponseOp, KeyNotFound> {
        Ok(ResponseOp {
            response_range: op.request_range.as_ref().map(|range| self.range(range)),
            response_put: op.request_put.as_ref().map(|put| self.put(put)).transpose()?,
            response_delete_range: op.request_delete_range.as_ref().map(|delete| self.delete(delete)),
            response_txn: op.request_txn.as_ref().map(|txn| self.txn(txn)).transpose()?,
        })
    }

    fn range(&self, request: &RangeRequest) -> RangeResponse {
        let mut kvs = self.keys(&request.key, &request.range_end);
        let count = kvs.len() as i64;
        if request.count_only {
            kvs.clear();
        }
        let more = request.limit > 0 && kvs.len() as i64 > request.limit;
        if more {
            kvs.truncate(request.limit as usize);
        }
        if request.keys_only {
            for kv in &mut kvs {
                kv.value.clear();
            }
        }
        RangeResponse { header: None, kvs, more, count }
    }

    fn put(&mut self, request: &PutRequest) -> Result<PutResponse, KeyNotFound> {
        let revision = self.revision + 1;
        let previous = self.keys(&request.key, &[]).pop();
        let mut kv = match previous.clone() {
            Some(kv) => kv,
            None if request.ignore_value || request.ignore_lease => return Err(KeyNotFound),
            None => KeyValue { key: request.key.clone(), create_revision: revision, ..KeyValue::default() },
        };
        kv.mod_revision = revision;
        kv.version += 1;
        if !request.ignore_value {
            kv.value = request.value.clone();
        }
        if !request.ignore_lease {
            kv.lease = request.lease;
        }
        self.changes.insert(request.key.clone(), Some(kv));
        Ok(PutResponse { header: None, prev_kv: previous.filter(|_| request.prev_kv) })
    }

    fn delete(&mut self, request: &DeleteRangeRequest) -> DeleteRangeResponse {
        let removed = self.keys(&request.key, &request.range_end);
        self.changes.extend(removed.iter().map(|kv| (kv.key.clone(), None)));
        let deleted = removed.len() as i64;
        let prev_kvs = if request.prev_kv { removed } else { Vec::new() };
        DeleteRangeResponse { header: None, deleted, prev_kvs }
    }

    fn txn(&mut self, request: &TxnRequest) -> Result<TxnResponse, KeyNotFound> {
        let succeeded = request.compare.iter().all(|compare| self.holds(compare));
        let ops = if succeeded { &request.success } else { &request.failure };
        let responses = ops.iter().map(|op| self.perform(op)).collect::<Result<_, _>>()?;
        Ok(TxnResponse { header: None, succeeded, responses })
    }

    /// Evaluates a comparison. Nested ones, too, see the state before the request.
    fn holds(&self, compare: &Compare) -> bool {
        let kvs = self.timeline.range(self.revision, &compare.key, &compare.range_end);
        if kvs.is_empty() {
            return compare.target() != CompareTarget::Value && holds_for(compare, &KeyValue::default());
        }
        kvs.into_iter().all(|kv| holds_for(compare, kv))
    }

    /// Returns the keys in a range, with the changes so far.
    fn keys(&self, key: &Bytes, range_end: &[u8]) -> Vec<KeyValue> {
        let before = self.timeline.range(self.revision, key, range_end);
        let mut keys: BTreeMap<_, _> = before.into_iter().map(|kv| (&kv.key, Some(kv))).collect();
        let changed = self.changes.iter().filter(|(name, _)| is_in_range(name, key, range_end));
        keys.extend(changed.map(|(name, state)| (name, state.as_ref())));
        keys.into_values().flatten().cloned().collect()
    }
}

fn holds_for(compare: &Compare, kv: &KeyValue) -> bool {
    let order = match compare.target() {
        CompareTarget::Version => kv.version.cmp(&compare.version),
        CompareTarget::Create => kv.create_revision.cmp(&compare.create_revision),
        CompareTarget::Mod => kv.mod_revision.cmp(&compare.mod_revision),
        CompareTarget::Value => kv.value.cmp(&compare.value),
        CompareTarget::Lease => kv.lease.cmp(&compare.lease),
    };
    match compare.result() {
        CompareResult::Equal => order == Ordering::Equal,
        CompareResult::NotEqual => order != Ordering::Equal,
        CompareResult::Greater => order == Ordering::Greater,
        CompareResult::Less => order == Ordering::Less,
    }
}
