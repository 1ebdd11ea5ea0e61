//! Calls of the store, with errors in etcd's form.

use kv_client::CommitOutcome;
use kv_client::api::{Caller, CommitReply, KeyRange, KvError, Performed, Terms, Transaction};
use kv_port::{Commit, Error, View, WriteError};

use super::convert::int;
use super::fault::{Code, Fault};
use super::kept::{KEY_CHANGED, KEY_MISSING, REVISION_COMPACTED, REVISION_FUTURE};
use super::message::ResponseHeader;
use super::range::Scan;
use crate::gateway::Gateway;

/// Cluster and node, as the headers of answers name them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    /// Id of the cluster in the store.
    pub(crate) cluster: u128,
    /// Header without a revision.
    node: ResponseHeader,
}

impl Identity {
    /// Returns the identity with the present term, for the answer to a request that may have taken long.
    /// Clients discard the answer of a node whose term is behind that of another one.
    pub(crate) async fn renewed(self, gateway: &Gateway) -> Self {
        identity(gateway).await.unwrap_or(self)
    }

    /// Returns the header of an answer at a revision.
    pub(crate) fn header(&self, revision: u64) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: int(revision), ..self.node })
    }
}

/// Returns the id for etcd's clients. They take 0 as missing.
pub(crate) fn short_id(id: u128) -> u64 {
    if id as u64 == 0 { ID_OF_0 } else { id as u64 }
}

/// Id for clients of the node with the id 0.
const ID_OF_0: u64 = i64::MAX as u64;

/// Returns the identity of the cluster and the node.
pub(crate) async fn identity(gateway: &Gateway) -> Result<Identity, Fault> {
    let View { cluster, id, term } = gateway.node.view().await?;
    let node = ResponseHeader {
        cluster_id: short_id(cluster),
        member_id: short_id(id.into()),
        revision: 0,
        raft_term: term,
    };
    Ok(Identity { cluster, node })
}

/// Returns the header of an answer that belongs to no revision. It has the one that the node has applied.
pub(crate) async fn recent(gateway: &Gateway) -> Result<ResponseHeader, Fault> {
    let identity = identity(gateway).await?;
    Ok(ResponseHeader { revision: int(gateway.node.revision()), ..identity.node })
}

/// Reads the remaining pages of a range.
pub(crate) async fn finish(gateway: &Gateway, scan: &mut Scan) -> Result<(), Fault> {
    while !step(gateway, scan).await? {}
    Ok(())
}

/// Reads the next page of a range. Returns whether the range is complete.
pub(crate) async fn step(gateway: &Gateway, scan: &mut Scan) -> Result<bool, Fault> {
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
pub(crate) async fn check_revision(gateway: &Gateway, revision: u64) -> Result<(), Fault> {
    if revision < gateway.compacted() {
        return Err(Fault::compacted());
    }
    let any = super::range::Query::all(KeyRange::of_key(&[0][..]));
    // Everyone may know which revisions there are.
    finish(&gateway.acting_for(Caller::Root, None), &mut Scan::at(any, revision)).await
}

/// Commits a transaction that has both branches.
pub(crate) async fn commit(gateway: &Gateway, transaction: Transaction) -> Result<Performed, Fault> {
    commit_with(gateway, transaction, None).await
}

/// As [`commit`], with terms if there are any.
pub(crate) async fn commit_with(
    gateway: &Gateway,
    transaction: Transaction,
    terms: Option<Terms>,
) -> Result<Performed, Fault> {
    match gateway.commit(Commit { transaction, terms, is_bound: false }).await {
        Ok(reply) => performed(reply),
        Err(WriteError::Refused(Error::LeaseNotFound(KEY_MISSING))) => Err(Fault::key_not_found()),
        Err(WriteError::Refused(Error::LeaseNotFound(KEY_CHANGED))) => Err(Fault::changed()),
        Err(WriteError::Refused(Error::LeaseNotFound(REVISION_COMPACTED))) => Err(Fault::compacted()),
        Err(WriteError::Refused(Error::LeaseNotFound(REVISION_FUTURE))) => Err(Fault::future_revision()),
        Err(error) => Err(error.into()),
    }
}

fn performed(reply: CommitReply) -> Result<Performed, Fault> {
    match CommitOutcome::from(reply) {
        CommitOutcome::Committed(performed) => Ok(performed),
        CommitOutcome::NotCommitted(reason) => Err(Fault::from(reason)),
        CommitOutcome::Unknown(token) => Err(token.into()),
    }
}
