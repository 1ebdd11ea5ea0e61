//! Requests of etcd about keys, translated into those of the store's own API.
//!
//! Writes need this until the cluster has format level 7, and all requests if the port has a client in the place of its
//! node. It has the limits of that API.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kv_client::Outcome;
use kv_client::api::{Item, KeyRange, WriteOp};

use self::calls::{check_revision, commit_with, finish, step};
use self::kept::{Kept, REVISION_COMPACTED, REVISION_FUTURE, Value};
use self::plan::Plan;
use self::scan::{Query, Scan};
use self::swap::Swap;
use crate::etcd::call::{identity, present_after};
use crate::etcd::keys::fallback::{Fallback, Translated};
use crate::etcd::message::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RequestOp, TxnRequest,
    TxnResponse,
};
use crate::etcd::wire::convert::key_range;
use crate::etcd::wire::encoding::Encoding;
use crate::etcd::wire::fault::Fault;
use crate::memory::limits::COLLECTED_SIZE_MAX;
use crate::request::gateway::Gateway;
use crate::request::reply::HttpReply;

mod calls;
pub(crate) mod kept;
mod pages;
pub(crate) mod plan;
pub(crate) mod scan;
pub(crate) mod swap;
mod touched;

/// Maximum number of attempts to change a key that other clients change at the same time.
const ATTEMPTS_MAX: usize = 8;

impl Fallback for Gateway {
    fn range(gateway: &Arc<Self>, encoding: Encoding, request: RangeRequest) -> Translated<'_, HttpReply> {
        Box::pin(range(gateway, encoding, request))
    }

    fn read_all(gateway: &Self, keys: KeyRange) -> Translated<'_, (Vec<Item>, u64)> {
        Box::pin(read_all(gateway, keys))
    }

    fn put(gateway: &Self, request: PutRequest) -> Translated<'_, PutResponse> {
        Box::pin(put(gateway, request))
    }

    fn delete_range(gateway: &Self, request: DeleteRangeRequest) -> Translated<'_, DeleteRangeResponse> {
        Box::pin(delete_range(gateway, request))
    }

    fn txn(gateway: &Self, request: TxnRequest) -> Translated<'_, TxnResponse> {
        Box::pin(txn(gateway, request))
    }
}

/// Returns the keys in a range. Large answers are sent while they are being read.
async fn range(
    gateway: &Arc<Gateway>,
    encoding: Encoding,
    request: RangeRequest,
) -> Result<HttpReply, Fault> {
    let identity = identity(gateway).await?;
    let query = Query::try_from(request)?;
    // The header has the present revision, even if the request is for an earlier one.
    let present = match query.revision {
        Some(revision) => Some(present_after(gateway, revision).await?),
        None => None,
    };
    // After that read, the node knows all compactions that were answered before.
    if query.revision.is_some_and(|revision| revision < gateway.node.compacted()) {
        return Err(Fault::compacted());
    }
    let mut scan = Scan::new(query);
    let is_complete = step(gateway, &mut scan).await?;
    let identity = identity.renewed(gateway).await;
    let header = identity.header(present.unwrap_or_else(|| scan.revision()));
    if !is_complete {
        if scan.is_plain() {
            // Boxed so that the frequent requests are small.
            return Box::pin(pages::send(gateway, encoding, scan, header)).await;
        }
        finish(gateway, &mut scan).await?;
    }
    Ok(encoding.reply(&scan.response(header)))
}

/// Returns all keys in a range, and the revision at which they were read.
async fn read_all(gateway: &Gateway, keys: KeyRange) -> Result<(Vec<Item>, u64), Fault> {
    let mut scan = Scan::new(Query::all(keys));
    finish(gateway, &mut scan).await?;
    Ok((scan.drain(), scan.revision()))
}

/// Performs a transaction.
async fn txn(gateway: &Gateway, request: TxnRequest) -> Result<TxnResponse, Fault> {
    match Swap::of(&request) {
        Some(swap) => swap.perform(gateway).await,
        // Boxed so that the frequent requests are small.
        None => Box::pin(any_txn(gateway, request)).await,
    }
}

async fn any_txn(gateway: &Gateway, request: TxnRequest) -> Result<TxnResponse, Fault> {
    let needed = kept::needs(&request);
    // A bad request is refused before anything is read for it.
    let plan = Plan::new(request.clone(), &Kept::default())?;
    if needed == <_>::default() {
        return perform(gateway, plan).await;
    }
    for _ in 0..ATTEMPTS_MAX {
        let kept = read(gateway, &needed).await?;
        match perform(gateway, Plan::new(request.clone(), &kept)?).await {
            Err(fault) if fault == Fault::changed() => {}
            performed => return performed,
        }
    }
    Err(Fault::changed())
}

/// Reads the present values of keys, and checks whether the states at earlier revisions can be read.
async fn read(
    gateway: &Gateway,
    (keys, revisions): &(BTreeSet<Bytes>, BTreeSet<u64>),
) -> Result<Kept, Fault> {
    let mut kept = Kept::default();
    for key in keys {
        let mut scan = Scan::new(Query::all(key_range(key.clone(), Bytes::new())?));
        finish(gateway, &mut scan).await?;
        let value = |item: Item| Value { value: item.value.unwrap_or_default(), modified: item.modified };
        kept.values.insert(key.clone(), scan.drain().pop().map(value));
    }
    for revision in revisions {
        let guard = match check_revision(gateway, *revision).await {
            Ok(()) => continue,
            Err(fault) if fault == Fault::compacted() => REVISION_COMPACTED,
            Err(fault) if fault == Fault::future_revision() => REVISION_FUTURE,
            Err(fault) => return Err(fault),
        };
        kept.unreadable.insert(*revision, guard);
    }
    Ok(kept)
}

async fn perform(gateway: &Gateway, mut plan: Plan) -> Result<TxnResponse, Fault> {
    let identity = identity(gateway).await?;
    let (transaction, terms) = (std::mem::take(&mut plan.transaction), plan.terms.take());
    let performed = commit_with(gateway, transaction, terms).await?;
    let identity = identity.renewed(gateway).await;
    let revision = performed.revision;
    let answer = async {
        let mut answer = plan.answer(performed)?;
        // The keys are collected, so they need their memory as a whole and not page by page.
        let needs_room = answer.scans().iter().any(|scan| scan.next().is_some());
        let _room = match gateway.reader.as_ref().filter(|_| needs_room) {
            Some(reader) => reader.reserve(COLLECTED_SIZE_MAX.min(reader.size_max())).await.ok(),
            None => None,
        };
        let mut gateway = gateway.clone();
        gateway.reader = None;
        let mut size = 0;
        for scan in answer.scans() {
            finish(&gateway, scan).await?;
            size += scan.size();
            if size > COLLECTED_SIZE_MAX {
                return Err(Fault::invalid(format!("it is larger than {COLLECTED_SIZE_MAX} bytes")));
            }
        }
        Ok(answer.response(identity.header(revision)))
    };
    answer.await.map_err(|fault| Fault::committed(revision, &fault))
}

/// Sets a key.
async fn put(gateway: &Gateway, request: PutRequest) -> Result<PutResponse, Fault> {
    if let PutRequest { key, value, lease: 0, prev_kv: false, ignore_value: false, ignore_lease: false } =
        request
    {
        return put_only(gateway, key, value).await;
    }
    let put = RequestOp { request_put: Some(request), ..RequestOp::default() };
    let response =
        Box::pin(any_txn(gateway, TxnRequest { success: vec![put], ..TxnRequest::default() })).await?;
    let put = response.responses.into_iter().next().and_then(|operation| operation.response_put);
    Ok(PutResponse { header: response.header, ..put.unwrap_or_default() })
}

/// Sets a key without a lease. The store has a shorter request for this than a transaction.
async fn put_only(gateway: &Gateway, key: Bytes, value: Bytes) -> Result<PutResponse, Fault> {
    let identity = identity(gateway).await?;
    match Outcome::from(gateway.write(WriteOp::Put { key, value }).await?) {
        Outcome::Committed { revision, .. } => {
            let header = identity.renewed(gateway).await.header(revision);
            Ok(PutResponse { header, prev_kv: None })
        }
        Outcome::NotCommitted(reason) => Err(reason.into()),
        Outcome::Unknown(token) => Err(token.into()),
    }
}

/// Removes the keys in a range.
async fn delete_range(gateway: &Gateway, request: DeleteRangeRequest) -> Result<DeleteRangeResponse, Fault> {
    let delete = RequestOp { request_delete_range: Some(request), ..RequestOp::default() };
    let response = txn(gateway, TxnRequest { success: vec![delete], ..TxnRequest::default() }).await?;
    let deleted = response.responses.into_iter().next().and_then(|operation| operation.response_delete_range);
    Ok(DeleteRangeResponse { header: response.header, ..deleted.unwrap_or_default() })
}
