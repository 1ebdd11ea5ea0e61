//! Writes requests into the history, as reads and writes of single keys. The two checkers judge them there together
//! with the operations of other clients, and the report shows them.
//!
//! The history has less than the request: no comparisons, no metadata, and no reads of keys that the request wrote.

use bytes::Bytes;
use kv_http::testing::message::{RequestOp, ResponseOp};

use crate::checker::etcd::{Call, Outcome, is_in_range};
use crate::history::{Action, Completion, Operation};
use crate::workload::{KeyWrite, Recorder};

/// Request that is being performed.
pub(super) struct Open<'a> {
    recorder: Recorder,
    keys: &'a [Bytes],
    op: &'a RequestOp,
    /// One process for each write in any branch.
    processes: Vec<u64>,
}

impl<'a> Open<'a> {
    /// Records the writes that `op` may make. `keys` are all that can exist in its ranges.
    pub(super) fn begin(recorder: &Recorder, keys: &'a [Bytes], op: &'a RequestOp, call: u64) -> Self {
        let mut processes = Vec::new();
        for write in Parts::of(keys, op, None).writes {
            let process = recorder.process();
            recorder.begin(process, &String::from_utf8_lossy(&write.key), write.change, call);
            processes.push(process);
        }
        Self { recorder: recorder.clone(), keys, op, processes }
    }

    /// Records the outcome.
    pub(super) fn end(self, call: &Call) {
        let (rev, response) = match &call.outcome {
            Outcome::Answered { revision, response } => (Some(revision.cast_unsigned()), Some(&**response)),
            _ => (None, None),
        };
        let record = |process, key: &Bytes, action: Action| {
            let operation = Operation {
                process,
                key: String::from_utf8_lossy(key).into_owned(),
                rev: rev.filter(|_| action.result() == Completion::Ok(())),
                action,
                node: Some(call.node),
                token: None,
                call: call.call,
                ret: call.ret,
            };
            self.recorder.record(operation, None);
        };
        let Parts { writes, reads, .. } = Parts::of(self.keys, self.op, response);
        for (key, value) in reads {
            if !writes.iter().any(|write| write.key == key && write.outcome != Completion::Fail) {
                record(self.recorder.process(), &key, Action::Get { outcome: Completion::Ok(value) });
            }
        }
        for (process, write) in self.processes.iter().zip(writes) {
            let outcome =
                if matches!(call.outcome, Outcome::Unknown) { Completion::Info } else { write.outcome };
            let action = match write.change {
                KeyWrite::Put(value) | KeyWrite::Cas(_, value) => Action::Put { value, outcome },
                KeyWrite::Delete => Action::Delete { outcome },
            };
            record(*process, &write.key, action);
        }
    }
}

/// Reads and writes of single keys in a request.
struct Parts<'a> {
    keys: &'a [Bytes],
    /// Writes of all branches, in an order that does not depend on the answer.
    writes: Vec<Write>,
    /// Keys with the values that were read.
    reads: Vec<(Bytes, Option<Bytes>)>,
}

struct Write {
    key: Bytes,
    change: KeyWrite,
    /// If the answer has the write: whether the key existed, as far as it tells.
    outcome: Completion<Option<bool>>,
}

impl<'a> Parts<'a> {
    fn of(keys: &'a [Bytes], op: &RequestOp, response: Option<&ResponseOp>) -> Self {
        let mut parts = Self { keys, writes: Vec::new(), reads: Vec::new() };
        parts.add(op, response);
        parts
    }

    fn add(&mut self, op: &RequestOp, response: Option<&ResponseOp>) {
        if let (Some(range), Some(answer)) =
            (&op.request_range, response.and_then(|it| it.response_range.as_ref()))
        {
            let has_all_values = range.limit == 0 && !range.keys_only && !range.count_only;
            if has_all_values && range.revision == 0 && !range.serializable {
                for key in self.keys.iter().filter(|key| is_in_range(key, &range.key, &range.range_end)) {
                    let value = answer.kvs.iter().find(|kv| kv.key == key).map(|kv| kv.value.clone());
                    self.reads.push((key.clone(), value));
                }
            }
        }
        if let Some(put) = op.request_put.as_ref().filter(|put| !put.ignore_value) {
            let outcome = match response.and_then(|it| it.response_put.as_ref()) {
                Some(answer) => Completion::Ok(put.prev_kv.then_some(answer.prev_kv.is_some())),
                None => Completion::Fail,
            };
            self.writes.push(Write {
                key: put.key.clone(),
                change: KeyWrite::Put(put.value.clone()),
                outcome,
            });
        }
        if let Some(delete) = &op.request_delete_range {
            for key in self.keys.iter().filter(|key| is_in_range(key, &delete.key, &delete.range_end)) {
                let outcome = match response.and_then(|it| it.response_delete_range.as_ref()) {
                    Some(answer) if delete.prev_kv || answer.deleted == 0 => {
                        Completion::Ok(Some(answer.prev_kvs.iter().any(|kv| kv.key == key)))
                    }
                    Some(_) => Completion::Ok(None),
                    None => Completion::Fail,
                };
                self.writes.push(Write { key: key.clone(), change: KeyWrite::Delete, outcome });
            }
        }
        if let Some(txn) = &op.request_txn {
            let answer = response.and_then(|it| it.response_txn.as_ref());
            for (succeeded, ops) in [(true, &txn.success), (false, &txn.failure)] {
                let taken = answer.filter(|answer| answer.succeeded == succeeded);
                for (index, op) in ops.iter().enumerate() {
                    self.add(op, taken.and_then(|answer| answer.responses.get(index)));
                }
            }
        }
    }
}
