//! Calls of the node for the translation, with errors in etcd's form.

use kv_client::api::{Caller, KeyRange, KvError, Performed, Terms, Transaction};
use kv_port::{Commit, Error, WriteError};

use super::kept::{KEY_CHANGED, KEY_MISSING, REVISION_COMPACTED, REVISION_FUTURE};
use super::scan::{Query, Scan};
use crate::etcd::call::performed;
use crate::etcd::wire::fault::{Code, Fault};
use crate::request::gateway::Gateway;

/// Reads the remaining pages of a range.
pub(super) async fn finish(gateway: &Gateway, scan: &mut Scan) -> Result<(), Fault> {
    while !step(gateway, scan).await? {}
    Ok(())
}

/// Reads the next page of a range. Returns whether the range is complete.
pub(super) async fn step(gateway: &Gateway, scan: &mut Scan) -> Result<bool, Fault> {
    let Some(request) = scan.next() else { return Ok(true) };
    match gateway.read(request).await {
        Ok(reply) => scan.take(reply)?,
        Err(refusal) => return Err(explain_read(gateway, scan.requested_revision(), refusal).await),
    }
    Ok(scan.next().is_none())
}

/// Returns why a read failed, as etcd would say it.
async fn explain_read(gateway: &Gateway, requested: Option<u64>, refusal: Error) -> Fault {
    if gateway.is_future(requested, &refusal).await {
        return Fault::future_revision();
    }
    if requested.is_none() && matches!(refusal, Error::Store(KvError::Compacted { .. })) {
        // The store has dropped the revision of the first page before the last one was read.
        return Fault::new(Code::Unavailable, "etcdserver: the range was read too slowly; read it again");
    }
    refusal.into()
}

/// Checks that the state at a revision can be read.
pub(super) async fn check_revision(gateway: &Gateway, revision: u64) -> Result<(), Fault> {
    if revision < gateway.node.compacted() {
        return Err(Fault::compacted());
    }
    let any = Query::all(KeyRange::of_key(&[0][..]));
    // Everyone may know which revisions there are.
    finish(&gateway.acting_for(Caller::Root, None), &mut Scan::at(any, revision)).await
}

/// Commits a translated transaction. Some leases that cannot exist stand for other errors.
pub(super) async fn commit_with(
    gateway: &Gateway,
    transaction: Transaction,
    terms: Option<Terms>,
) -> Result<Performed, Fault> {
    match gateway.commit(Commit { transaction, terms, ..Commit::default() }).await {
        Ok(reply) => performed(reply),
        Err(WriteError::Refused(Error::LeaseNotFound(KEY_MISSING))) => Err(Fault::key_not_found()),
        Err(WriteError::Refused(Error::LeaseNotFound(KEY_CHANGED))) => Err(Fault::changed()),
        Err(WriteError::Refused(Error::LeaseNotFound(REVISION_COMPACTED))) => Err(Fault::compacted()),
        Err(WriteError::Refused(Error::LeaseNotFound(REVISION_FUTURE))) => Err(Fault::future_revision()),
        Err(error) => Err(error.into()),
    }
}
