//! Ranges and transactions of the HTTP server's clients.

use futures_util::FutureExt;
use kv_client_protocol::api::KvError;
use kv_server_machine::txn::Txn;
use rpc_core::runtime::{BoxFuture, Runtime};

use super::handle::{Call, LocalNode, Thread};
use crate::service::keys::txn::EtcdTxn;
use crate::types::answers::Reader;
use crate::types::txn::{Listing, Performed, Rest, TxnError};
use crate::types::{RequestContext, WriteError};

/// Performs a transaction, in the task of its caller if that has one.
pub(super) fn perform(
    node: &LocalNode,
    context: RequestContext,
    txn: Txn,
) -> BoxFuture<Result<Performed, TxnError>> {
    if let Some(started) = node.started().filter(|_| context.has_task) {
        let call = started.call(context);
        return if txn.is_read_only() { Box::pin(read(call, txn)) } else { Box::pin(write(call, txn)) };
    }
    let node = node.clone();
    Box::pin(async move {
        if txn.is_read_only() {
            return node.ask(context, |call| read(call, txn).map(Ok)).await?;
        }
        let answer = node.perform(Thread::Worker, context, |call| write(call, txn)).await?;
        answer.unwrap_or(Err(TxnError::Node(WriteError::Interrupted)))
    })
}

async fn read(call: Call, txn: Txn) -> Result<Performed, TxnError> {
    let reader = reader(call.service().runtime(), &call.context);
    call.repeat(|| call.service().read_txn(call.origin(), &txn, &reader)).await?
}

async fn write(call: Call, txn: Txn) -> Result<Performed, TxnError> {
    match write_once(&call, &txn).await {
        // Boxed so that the frequent requests are small.
        Err(TxnError::Outpaced) => Box::pin(write_again(&call, &txn)).await,
        settled => settled,
    }
}

/// Performs a transaction as one write, which the log applies at most once.
async fn write_once(call: &Call, txn: &Txn) -> Result<Performed, TxnError> {
    let service = call.service();
    let reader = reader(service.runtime(), &call.context);
    let reading = service.running().and_then(|running| service.keys.pin_for_txn(running, txn));
    let write = call.begin_write();
    let txn = EtcdTxn { keys: &service.keys, txn, reading: reading.as_ref(), reader: &reader };
    write.settle(|| service.write_for(call.origin(), &write, txn)).await?
}

/// Performs a transaction that the log has refused because its compared ranges have changed too much. Each new write has
/// newer results of the comparisons.
async fn write_again(call: &Call, txn: &Txn) -> Result<Performed, TxnError> {
    let service = call.service();
    for _ in 1..OUTPACED_WRITES_MAX {
        if service.runtime().now() >= call.deadline {
            break;
        }
        service.logins().catch_up().await?;
        match write_once(call, txn).await {
            Err(TxnError::Outpaced) => {}
            settled => return settled,
        }
    }
    Err(TxnError::Outpaced)
}

/// Reads the next page of a list. It waits for memory before its turn at the node, where it would hold up others.
pub(super) async fn read_rest(
    node: LocalNode,
    context: RequestContext,
    mut rest: Rest,
) -> Result<Listing, TxnError> {
    let reader = reader(&node.0.runtime, &context);
    let size = rest.pages.page_size();
    let reservation = match reader.try_reserve(size) {
        Some(reservation) => reservation,
        None => {
            rest.pages.release();
            reader.reserve(size).await.map_err(|error| KvError::Denied { reason: error.to_string() })?
        }
    };
    let read = |call: Call| async move {
        Ok(call.service().read_page(call.origin(), &call.context.login, rest, reservation).await)
    };
    node.ask(context, read).await?
}

/// Returns the memory for the answers to a client.
fn reader(runtime: &Runtime, context: &RequestContext) -> Reader {
    context.reader.clone().unwrap_or_else(|| Reader::unlimited(runtime.clone()))
}

/// Maximum number of log entries for a transaction whose compared keys change faster than they are compared.
const OUTPACED_WRITES_MAX: usize = 8;
