//! Requests about leases.

pub(super) mod keep_alive;

use bytes::Bytes;
use kv_client::api::{
    Caller, Consistency, Lease, LeaseKeysRequest, LeasesRequest, Operation, OperationResult, PAGE_KEYS_MAX,
    TTL_MS_MIN, Transaction,
};
use kv_server_node::types::Grant;

use super::call::{commit, identity, performed};
use super::message::{
    Done, Empty, LeaseGrantRequest, LeaseRequest, LeaseResponse, LeaseStatus, LeasesResponse,
};
use super::wire::convert::{int, or_zero};
use super::wire::fault::{Code, Fault};
use crate::request::gateway::Gateway;

/// Maximum time to live in seconds, as in etcd: 285 years.
const TTL_S_MAX: i64 = 9_000_000_000;

/// Grants a lease. A time to live that is too short becomes the minimum, as in etcd.
pub(crate) async fn grant(gateway: &Gateway, request: LeaseGrantRequest) -> Result<LeaseResponse, Fault> {
    if request.ttl > TTL_S_MAX {
        return Err(Fault::new(Code::OutOfRange, "etcdserver: too large lease TTL"));
    }
    let identity = identity(gateway).await?;
    let ttl_ms = (or_zero(request.ttl) * 1_000).max(TTL_MS_MIN);
    let grant = Grant { id: request.id, ttl_ms };
    let granted = performed(gateway.settle_with(|writer| gateway.node.grant(writer, grant)).await?)?;
    let header = identity.renewed(gateway).await.header(granted.revision);
    let id = granted.lease.unwrap_or_default().cast_signed();
    Ok(LeaseResponse { header, id, ttl: seconds(ttl_ms), ..<_>::default() })
}

/// Ends a lease and removes its keys.
pub(crate) async fn revoke(gateway: &Gateway, request: LeaseRequest) -> Result<Done, Fault> {
    let identity = identity(gateway).await?;
    let revoke = Operation::Revoke { lease: request.id.cast_unsigned() };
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
    let from = request.id.cast_unsigned();
    let page = LeasesRequest { from, limit: 1, keys: false, consistency: Consistency::Linearizable };
    let mut reply = gateway.leases(page).await?;
    // If the lease has ended, the page has the next one, whose keys the client may not be allowed to read.
    if request.keys && reply.leases.first().is_some_and(|lease| lease.lease == from) {
        reply = gateway.leases(LeasesRequest { keys: true, ..page }).await?;
    }
    let header = identity.header(reply.at.revision);
    let response = LeaseResponse { header, id: request.id, ttl: -1, ..<_>::default() };
    let Some(lease) = reply.leases.into_iter().next().filter(|lease| lease.lease == from) else {
        return Ok(response);
    };
    let (ttl, granted_ttl) = (seconds(lease.left_ms), seconds(lease.ttl_ms));
    let keys = if request.keys { all_keys(gateway, lease).await? } else { Some(Vec::new()) };
    Ok(match keys {
        Some(keys) => LeaseResponse { ttl, granted_ttl, keys, ..response },
        None => response,
    })
}

/// Returns the keys of a lease, whose first ones it has already, or `None` if it ends in the meantime.
async fn all_keys(gateway: &Gateway, lease: Lease) -> Result<Option<Vec<Bytes>>, Fault> {
    let Lease { lease, count, mut keys, .. } = lease;
    if keys.len() as u64 >= count {
        return Ok(Some(keys));
    }
    // The first keys tell how much memory all will take.
    let key_size = keys.iter().map(Bytes::len).sum::<usize>() / keys.len().max(1) + size_of::<Bytes>();
    let size = key_size.saturating_mul(count as usize);
    let _reservation = match &gateway.reader {
        Some(reader) => Some(
            reader
                .reserve(size)
                .await
                .map_err(|error| Fault::new(Code::ResourceExhausted, error.to_string()))?,
        ),
        None => None,
    };
    keys.reserve_exact(count as usize - keys.len());
    loop {
        let request = LeaseKeysRequest::new(lease, keys.last().cloned().unwrap_or_default());
        let page = gateway.node.lease_keys(gateway.context(), request).await?;
        keys.extend(page.keys);
        if !page.more {
            return Ok(page.exists.then_some(keys));
        }
    }
}

/// Returns the ids of all leases.
pub(crate) async fn leases(gateway: &Gateway, _: Empty) -> Result<LeasesResponse, Fault> {
    let identity = identity(gateway).await?;
    let mut response = LeasesResponse::default();
    // etcd lists the leases that the member knows, also without a quorum.
    let consistency = if gateway.has_leader().await { Consistency::Linearizable } else { Consistency::Stale };
    // Asking for the keys checks the right to read them.
    let keys = gateway.site.strict_auth && matches!(gateway.login.caller, Caller::User(_));
    let mut next = Some(0);
    while let Some(from) = next {
        let page = LeasesRequest { from, limit: PAGE_KEYS_MAX, keys, consistency };
        let reply = gateway.leases(page).await?;
        response.header = identity.header(reply.at.revision);
        response
            .leases
            .extend(reply.leases.iter().map(|lease| LeaseStatus { id: lease.lease.cast_signed() }));
        next = reply.next;
    }
    Ok(response)
}

/// Returns whole seconds, rounded up: a lease that still lives must not have 0.
pub(super) fn seconds(ms: u64) -> i64 {
    int(ms.div_ceil(1_000))
}
