//! Requests about leases.

use kv_client::api::{
    Consistency, LeasesRequest, Operation, OperationResult, PAGE_KEYS_MAX, TTL_MS_MAX, TTL_MS_MIN, Terms,
    Transaction,
};

use super::call::{commit, commit_with, identity};
use super::convert::{int, or_zero};
use super::fault::{Code, Fault};
use super::message::{
    Done, Empty, LeaseGrantRequest, LeaseRequest, LeaseResponse, LeaseStatus, LeasesResponse,
};
use crate::gateway::Gateway;

/// Grants a lease. A time to live that is too short becomes the minimum, as in etcd.
pub(crate) async fn grant(gateway: &Gateway, request: LeaseGrantRequest) -> Result<LeaseResponse, Fault> {
    let id = u64::try_from(request.id)
        .map_err(|_| Fault::invalid("etcdserver: the ID of a lease must not be negative"))?;
    let identity = identity(gateway).await?;
    let ttl_ms = or_zero(request.ttl).saturating_mul(1_000).max(TTL_MS_MIN);
    if ttl_ms > TTL_MS_MAX {
        return Err(Fault::new(Code::OutOfRange, "etcdserver: too large lease TTL"));
    }
    let transaction = Transaction { grant_ms: Some(ttl_ms), otherwise: Some(Vec::new()), ..<_>::default() };
    // Without an id, the store gives one.
    let terms = (id > 0).then(|| Terms { lease: Some(id), ..Terms::default() });
    let granted = commit_with(gateway, transaction, terms).await?;
    let header = identity.renewed(gateway).await.header(granted.revision);
    let id = int(granted.lease.unwrap_or_default());
    Ok(LeaseResponse { header, id, ttl: seconds(ttl_ms), ..<_>::default() })
}

/// Ends a lease and removes its keys.
pub(crate) async fn revoke(gateway: &Gateway, request: LeaseRequest) -> Result<Done, Fault> {
    let identity = identity(gateway).await?;
    let revoke = Operation::Revoke { lease: or_zero(request.id) };
    let transaction = Transaction { otherwise: Some(Vec::new()), ..Transaction::default().then(revoke) };
    let revoked = commit(gateway, transaction).await?;
    match revoked.branch.results.first() {
        Some(OperationResult::Revoked { count: Some(_) }) => {
            Ok(Done { header: identity.renewed(gateway).await.header(revoked.revision) })
        }
        _ => Err(Fault::lease_not_found()),
    }
}

/// Returns the state of a lease. The time to live is -1 if the lease has ended.
pub(crate) async fn time_to_live(gateway: &Gateway, request: LeaseRequest) -> Result<LeaseResponse, Fault> {
    let identity = identity(gateway).await?;
    let from = or_zero(request.id);
    let page = LeasesRequest { from, limit: 1, keys: request.keys, consistency: Consistency::Linearizable };
    let reply = gateway.leases(page).await?;
    let header = identity.header(reply.at.revision);
    let response = LeaseResponse { header, id: request.id, ttl: -1, ..<_>::default() };
    let Some(lease) = reply.leases.into_iter().next().filter(|lease| lease.lease == from) else {
        return Ok(response);
    };
    Ok(LeaseResponse {
        ttl: seconds(lease.left_ms),
        granted_ttl: seconds(lease.ttl_ms),
        keys: lease.keys,
        ..response
    })
}

/// Returns the ids of all leases.
pub(crate) async fn leases(gateway: &Gateway, _: Empty) -> Result<LeasesResponse, Fault> {
    let identity = identity(gateway).await?;
    let mut response = LeasesResponse::default();
    let mut next = Some(0);
    while let Some(from) = next {
        let consistency = Consistency::Linearizable;
        let page = LeasesRequest { from, limit: PAGE_KEYS_MAX, keys: false, consistency };
        let reply = gateway.leases(page).await?;
        response.header = identity.header(reply.at.revision);
        response.leases.extend(reply.leases.iter().map(|lease| LeaseStatus { id: int(lease.lease) }));
        next = reply.next;
    }
    Ok(response)
}

/// Returns whole seconds, rounded up: a lease that still lives must not have 0.
pub(super) fn seconds(ms: u64) -> i64 {
    int(ms.div_ceil(1_000))
}
