//! Requests about keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client::Outcome;
use kv_client::api::{Item, KvError, WriteOp};
use kv_port::Error;

use super::call::{check_revision, commit_with, finish, identity, step};
use super::convert::or_zero;
use super::encoding::Encoding;
use super::fault::Fault;
use super::kept::{self, Kept, REVISION_COMPACTED, REVISION_FUTURE, Value};
use super::message::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, Done, PutRequest, PutResponse, RangeRequest,
    RequestOp, TxnRequest, TxnResponse,
};
use super::pages;
use super::range::{Query, Scan, key_range};
use super::swap::Swap;
use super::txn::Plan;
use crate::gateway::Gateway;
use crate::limits::COLLECTED_SIZE_MAX;
use crate::reply::HttpReply;

/// Maximum number of attempts to change a key that other clients change at the same time.
const ATTEMPTS_MAX: usize = 8;
/// Pause before a compaction of unknown outcome is repeated.
const COMPACTION_PAUSE: Duration = Duration::from_millis(100);

/// Returns the keys in a range. Large answers are sent while they are being read.
pub(crate) async fn range(
    gateway: &Arc<Gateway>,
    encoding: Encoding,
    request: RangeRequest,
) -> Result<HttpReply, Fault> {
    let identity = identity(gateway).await?;
    let query = Query::try_from(request)?;
    // The header has the present revision, even if the request is for an earlier one.
    let present = match query.revision {
        Some(revision) if revision < gateway.compacted() => return Err(Fault::compacted()),
        Some(revision) => Some(present_after(gateway, revision).await?),
        None => None,
    };
    let mut scan = Scan::new(query.clone());
    let mut is_complete = step(gateway, &mut scan).await?;
    if scan.revision() == 0 && gateway.present().await?.revision == 0 {
        gateway.begin_revisions().await;
        scan = Scan::new(query);
        is_complete = step(gateway, &mut scan).await?;
    }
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

/// Returns the present revision.
///
/// # Errors
/// Fails if `revision` does not exist yet.
async fn present_after(gateway: &Gateway, revision: u64) -> Result<u64, Fault> {
    let present = gateway.present().await?.revision;
    if revision > present { Err(Fault::future_revision()) } else { Ok(present) }
}

/// Performs a transaction.
pub(crate) async fn txn(gateway: &Gateway, request: TxnRequest) -> Result<TxnResponse, Fault> {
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
        let mut size = 0;
        for scan in answer.scans() {
            finish(gateway, scan).await?;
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
pub(crate) async fn put(gateway: &Gateway, request: PutRequest) -> Result<PutResponse, Fault> {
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
pub(crate) async fn delete_range(
    gateway: &Gateway,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse, Fault> {
    let delete = RequestOp { request_delete_range: Some(request), ..RequestOp::default() };
    let response = txn(gateway, TxnRequest { success: vec![delete], ..TxnRequest::default() }).await?;
    let deleted = response.responses.into_iter().next().and_then(|operation| operation.response_delete_range);
    Ok(DeleteRangeResponse { header: response.header, ..deleted.unwrap_or_default() })
}

/// Compacts the revisions before the given one. It removes nothing: the store decides itself how much history
/// it keeps.
pub(crate) async fn compaction(gateway: &Gateway, request: CompactionRequest) -> Result<Done, Fault> {
    gateway.check_operator().await?;
    let identity = identity(gateway).await?;
    let revision = or_zero(request.revision);
    let present = present_after(gateway, revision).await?;
    if (1..=gateway.compacted()).contains(&revision) {
        return Err(Fault::compacted());
    }
    let compacted = match gateway.write_time() {
        Some(time) => {
            let settled = gateway.runtime.timeout(time, settle_compaction(gateway, revision)).await;
            settled.unwrap_or(Err(Error::Store(KvError::Unknown)))
        }
        None => gateway.compact(revision).await,
    };
    match compacted {
        Ok(()) => Ok(Done { header: identity.header(present) }),
        Err(error) if error.is_definite() => Err(error.into()),
        Err(error) => Err(Fault::from(error).of_unknown_outcome()),
    }
}

/// Compacts until the outcome is known. A compaction has no session, and repeating it does no harm.
async fn settle_compaction(gateway: &Gateway, revision: u64) -> Result<(), Error> {
    match gateway.compact(revision).await {
        Err(error) if !error.is_definite() => {}
        settled => return settled,
    }
    // The first attempt may still be applied, so no refusal of a later one is an answer.
    while gateway.compact(revision).await.is_err() {
        gateway.runtime.sleep(COMPACTION_PAUSE).await;
    }
    Ok(())
}
