//! Answers about keys in etcd's form. One whose lists are complete is an ordinary message. In any other, the keys are
//! encoded while they are sent ([`crate::etcd::wire::pages`]).

use std::mem;

use kv_server_node::types::txn::{Branch, Done, Listing, Ranged};

use crate::etcd::message::{
    DeleteRangeResponse, KeyValue, PutResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse,
};
use crate::etcd::wire::convert::int;
use crate::etcd::wire::pages::{Field, Fragments, Writer};

const KVS: Field = Field::list(2, "kvs");
const PREV_KV: Field = Field::single(2, "prev_kv");
const PREV_KVS: Field = Field::list(3, "prev_kvs");
const RESPONSES: Field = Field::list(3, "responses");
const RESPONSE_RANGE: Field = Field::single(1, "response_range");
const RESPONSE_PUT: Field = Field::single(2, "response_put");
const RESPONSE_DELETE_RANGE: Field = Field::single(3, "response_delete_range");
const RESPONSE_TXN: Field = Field::single(4, "response_txn");

/// Returns whether all keys of a result were read.
pub(crate) fn is_complete(done: &Done) -> bool {
    match done {
        Done::Range(Ranged { keys, .. })
        | Done::Put { previous: keys, .. }
        | Done::Delete { previous: keys, .. } => keys.rest.is_none(),
        Done::Txn(branch) => branch.results.iter().all(is_complete),
    }
}

/// Returns whether a result is that of a write.
pub(crate) fn has_changed(done: &Done) -> bool {
    match done {
        Done::Range(_) => false,
        Done::Put { .. } => true,
        Done::Delete { count, .. } => *count > 0,
        Done::Txn(branch) => branch.results.iter().any(has_changed),
    }
}

/// Returns the header of an operation in a transaction. It has only a revision, and that of a transaction has none.
fn inner_header(done: &Done) -> Option<ResponseHeader> {
    let revision = match done {
        Done::Range(Ranged { revision, .. }) | Done::Put { revision, .. } | Done::Delete { revision, .. } => {
            *revision
        }
        Done::Txn(_) => 0,
    };
    Some(ResponseHeader { revision: int(revision), ..ResponseHeader::default() })
}

/// Takes the keys out of a complete result, and returns its message in one of the four fields. The result keeps their
/// memory charged.
pub(crate) fn message(done: &mut Done, header: Option<ResponseHeader>) -> ResponseOp {
    let mut op = ResponseOp::default();
    match done {
        Done::Range(ranged) => {
            let kvs = take_keys(&mut ranged.keys);
            op.response_range = Some(RangeResponse { kvs, ..range_without_keys(ranged, header) });
        }
        Done::Put { previous, .. } => {
            op.response_put = Some(PutResponse { header, prev_kv: take_keys(previous).pop() });
        }
        Done::Delete { count, previous, .. } => {
            let prev_kvs = take_keys(previous);
            op.response_delete_range = Some(DeleteRangeResponse { header, deleted: int(*count), prev_kvs });
        }
        Done::Txn(Branch { held, results }) => {
            let respond = |done: &mut Done| {
                let header = inner_header(done);
                message(done, header)
            };
            let responses = results.iter_mut().map(respond).collect();
            op.response_txn = Some(TxnResponse { header, succeeded: *held, responses });
        }
    }
    op
}

/// Takes the keys of a page.
pub(crate) fn take_keys(listing: &mut Listing) -> Vec<KeyValue> {
    mem::take(&mut listing.items).into_iter().map(KeyValue::from).collect()
}

/// Returns the answer to a range with all fields but the keys.
pub(crate) fn range_without_keys(ranged: &Ranged, header: Option<ResponseHeader>) -> RangeResponse {
    RangeResponse { header, kvs: Vec::new(), more: ranged.more, count: int(ranged.count) }
}

/// Returns the pieces of the message for a result.
pub(crate) fn fragments(writer: Writer, done: Done, header: Option<ResponseHeader>) -> Fragments {
    match done {
        Done::Range(ranged) => writer.with_keys(&range_without_keys(&ranged, header), KVS, ranged.keys),
        Done::Put { previous, .. } => {
            writer.with_keys(&PutResponse { header, prev_kv: None }, PREV_KV, previous)
        }
        Done::Delete { count, previous, .. } => {
            let response = DeleteRangeResponse { header, deleted: int(count), prev_kvs: Vec::new() };
            writer.with_keys(&response, PREV_KVS, previous)
        }
        Done::Txn(Branch { held, results }) => {
            let respond = |done: Done| {
                let field = match done {
                    Done::Range(_) => RESPONSE_RANGE,
                    Done::Put { .. } => RESPONSE_PUT,
                    Done::Delete { .. } => RESPONSE_DELETE_RANGE,
                    Done::Txn(_) => RESPONSE_TXN,
                };
                let header = inner_header(&done);
                writer.with_messages(&ResponseOp::default(), field, vec![fragments(writer, done, header)])
            };
            let response = TxnResponse { header, succeeded: held, responses: Vec::new() };
            writer.with_messages(&response, RESPONSES, results.into_iter().map(respond).collect())
        }
    }
}
