//! Ranges and transactions of the port's clients.

use futures_util::FutureExt;
use kv_client::api::KvError;
use kv_port::answers::Reader;
use kv_port::txn::{Listing, Performed, Rest, Txn, TxnError};
use kv_port::{Asker, WriteError};
use rpc_core::runtime::{BoxFuture, Runtime};

use super::handle::{Call, PortNode, Thread};

/// Performs a transaction, in the task of its caller if that has one.
pub(super) fn perform(node: &PortNode, asker: Asker, txn: Txn) -> BoxFuture<Result<Performed, TxnError>> {
    if let Some(started) = node.started().filter(|_| asker.has_task) {
        let call = started.call(asker);
        return if txn.is_read_only() { Box::pin(read(call, txn)) } else { Box::pin(write(call, txn)) };
    }
    let node = node.clone();
    Box::pin(async move {
        if txn.is_read_only() {
            return node.ask(asker, |call| read(call, txn).map(Ok)).await?;
        }
        let answer = node.perform(Thread::Worker, asker, |call| write(call, txn)).await?;
        answer.unwrap_or(Err(TxnError::Node(WriteError::Interrupted)))
    })
}

async fn read(call: Call, txn: Txn) -> Result<Performed, TxnError> {
    let reader = reader(call.service().runtime(), &call.asker);
    call.repeat(|| call.service().read_txn(call.origin(), &txn, &reader)).await?
}

async fn write(call: Call, txn: Txn) -> Result<Performed, TxnError> {
    let service = call.service();
    let reader = reader(service.runtime(), &call.asker);
    let mut attempts_left = OUTPACED_ATTEMPTS_MAX;
    loop {
        if !service.writes_txns() {
            // Boxed so that the frequent requests are small.
            Box::pin(call.repeat(|| service.check_txn(call.origin(), &txn))).await?;
            return Err(TxnError::NeedsTranslation);
        }
        let reading = service.prepare_txn(&txn);
        attempts_left -= 1;
        let write = call.begin_write();
        let settled = write
            .settle(|| service.write_txn(call.origin(), &write, &txn, reading.as_ref(), &reader))
            .await?;
        drop(write);
        match settled {
            // The log has refused this write. The next one has newer results of its comparisons.
            Err(TxnError::Outpaced) if attempts_left > 0 && service.runtime().now() < call.deadline => {
                Box::pin(service.catch_up()).await?;
            }
            settled => return settled,
        }
    }
}

/// Reads the next page of a list. It waits for memory before its turn at the node, where it would hold up others.
pub(super) async fn read_rest(node: PortNode, asker: Asker, mut rest: Rest) -> Result<Listing, TxnError> {
    let reader = reader(&node.0.runtime, &asker);
    let size = rest.pages.page_size();
    let room = match reader.try_reserve(size) {
        Some(room) => room,
        None => {
            rest.pages.release();
            reader.reserve(size).await.map_err(|error| KvError::Denied { reason: error.to_string() })?
        }
    };
    let read = |call: Call| async move {
        Ok(call.service().read_page(call.origin(), &call.asker.login, rest, room).await)
    };
    node.ask(asker, read).await?
}

/// Returns the memory for the answers to a client.
fn reader(runtime: &Runtime, asker: &Asker) -> Reader {
    asker.reader.clone().unwrap_or_else(|| Reader::unlimited(runtime.clone()))
}

/// Maximum number of log entries for a transaction whose compared keys change faster than they are compared.
const OUTPACED_ATTEMPTS_MAX: usize = 8;
