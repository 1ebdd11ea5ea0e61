//! Requests about keys. The node performs each as a transaction.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, stream};
use kv_client::api::{Item, KeyRange};
use kv_server_machine::txn::{Op, Range, Txn};
use kv_server_node::types::txn::{Done, Listing, Performed, Rest, TxnError};
use rpc_core::runtime::BoxFuture;

use super::{answer, request};
use crate::etcd::call::identity;
use crate::etcd::message::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RangeStreamResponse, ResponseHeader,
    ResponseOp, TxnRequest,
};
use crate::etcd::wire::encoding::Encoding;
use crate::etcd::wire::exchange::Answers;
use crate::etcd::wire::fault::Fault;
use crate::etcd::wire::pages::{ReadRest, Writer};
use crate::request::gateway::Gateway;
use crate::request::reply::HttpReply;

/// Returns the keys in a range.
pub(crate) async fn range(
    gateway: &Arc<Gateway>,
    encoding: Encoding,
    request: RangeRequest,
) -> Result<HttpReply, Fault> {
    perform_one(gateway, Op::Range(request::range(&request)?)).await?.reply(gateway, encoding)
}

/// Returns the keys in a range in several messages. The last one has the header and the numbers.
pub(crate) async fn range_stream(
    gateway: &Arc<Gateway>,
    encoding: Encoding,
    request: RangeRequest,
) -> Result<HttpReply, Fault> {
    let Answer { done, header, .. } = perform_one(gateway, Op::Range(request::range(&request)?)).await?;
    let Done::Range(ranged) = done else { unreachable!("the result of a range is a range") };
    let last = answer::range_without_keys(&ranged, header);
    let read = rest_reader(gateway);
    let first: BoxFuture<_> = Box::pin(ready(Ok(ranged.keys)));
    let messages = stream::try_unfold((Some(first), read, last), |(page, read, last)| async move {
        let Some(page) = page else { return Ok(None) };
        let mut page: Listing = page.await.map_err(|error: TxnError| Fault::from(error))?;
        let others = if page.rest.is_none() { last.clone() } else { RangeResponse::default() };
        let range_response = Some(RangeResponse { kvs: answer::take_keys(&mut page), ..others });
        // The future does nothing before the client takes the next message.
        Ok(Some((RangeStreamResponse { range_response }, (page.rest.map(&read), read, last))))
    });
    let messages: Answers<RangeStreamResponse> = Box::pin(messages);
    let closing = gateway.closing();
    Ok(encoding.stream(&gateway.runtime, messages, closing.map(|()| Fault::stopped())))
}

/// Sets a key.
pub(crate) async fn put(
    gateway: &Arc<Gateway>,
    encoding: Encoding,
    request: PutRequest,
) -> Result<HttpReply, Fault> {
    perform_one(gateway, Op::Put(request::put(&request)?)).await?.reply(gateway, encoding)
}

/// Removes the keys in a range.
pub(crate) async fn delete_range(
    gateway: &Arc<Gateway>,
    encoding: Encoding,
    request: DeleteRangeRequest,
) -> Result<HttpReply, Fault> {
    perform_one(gateway, Op::Delete(request::delete(&request)?)).await?.reply(gateway, encoding)
}

/// Performs a transaction.
pub(crate) async fn txn(
    gateway: &Arc<Gateway>,
    encoding: Encoding,
    request: TxnRequest,
) -> Result<HttpReply, Fault> {
    let answer = perform(gateway, request::txn(&request, gateway.site.txn_ops_max)?).await?;
    gateway.traffic.keys.add_txn();
    answer.reply(gateway, encoding)
}

/// Removes a key, and returns the header for an answer.
pub(crate) async fn delete_key(gateway: &Gateway, key: Bytes) -> Result<Option<ResponseHeader>, Fault> {
    let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
    Ok(perform_one(gateway, Op::Delete(request::delete(&request)?)).await?.header)
}

/// Returns all keys in a range, and the revision at which they were read.
pub(crate) async fn read_all(gateway: &Gateway, keys: KeyRange) -> Result<(Vec<Item>, u64), Fault> {
    let Answer { done, revision, .. } = perform_one(gateway, Op::Range(Range::of(keys))).await?;
    let Done::Range(ranged) = done else { unreachable!("the result of a range is a range") };
    let Listing { mut items, reservation, mut rest } = ranged.keys;
    drop(reservation);
    while let Some(unread) = rest {
        let page = gateway.node.read_rest(gateway.context(), unread).await?;
        items.extend(page.items);
        rest = page.rest;
    }
    Ok((items, revision))
}

/// Result of a request.
struct Answer {
    done: Done,
    revision: u64,
    header: Option<ResponseHeader>,
}

/// Passes a transaction to the node, and counts its operations.
async fn perform(gateway: &Gateway, txn: Txn) -> Result<Answer, Fault> {
    let identity = identity(gateway).await?;
    let Performed { revision, branch } = if txn.is_read_only() {
        gateway.node.txn(gateway.context(), txn).await?
    } else {
        gateway.settle_with(|writer| gateway.node.txn(writer, txn)).await?
    };
    gateway.traffic.keys.add(&branch);
    let header = identity.renewed(gateway).await.header(revision);
    Ok(Answer { done: Done::Txn(branch), revision, header })
}

/// As [`perform`], for one operation.
async fn perform_one(gateway: &Gateway, op: Op) -> Result<Answer, Fault> {
    let mut answer = perform(gateway, Txn::of(op)).await?;
    if let Done::Txn(branch) = &mut answer.done {
        answer.done = branch.results.pop().expect("each operation has a result");
    }
    Ok(answer)
}

impl Answer {
    fn reply(mut self, gateway: &Gateway, encoding: Encoding) -> Result<HttpReply, Fault> {
        if !answer::is_complete(&self.done) {
            let writer = Writer(encoding);
            let has_changed = answer::has_changed(&self.done);
            let reply = writer.reply(answer::fragments(writer, self.done, self.header), rest_reader(gateway));
            return reply
                .map_err(|fault| if has_changed { Fault::committed(self.revision, &fault) } else { fault });
        }
        Ok(match answer::message(&mut self.done, self.header) {
            ResponseOp { response_range: Some(response), .. } => encoding.reply(&response),
            ResponseOp { response_put: Some(response), .. } => encoding.reply(&response),
            ResponseOp { response_delete_range: Some(response), .. } => encoding.reply(&response),
            ResponseOp { response_txn, .. } => encoding.reply(&response_txn.unwrap_or_default()),
        })
    }
}

fn rest_reader(gateway: &Gateway) -> impl ReadRest + use<> {
    let node = gateway.node.clone();
    let context = gateway.context();
    move |rest: Rest| node.read_rest(context.clone(), rest)
}
