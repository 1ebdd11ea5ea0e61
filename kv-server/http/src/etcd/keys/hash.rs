//! Requests for a hash of the keys.

use crate::etcd::call::identity;
use crate::etcd::message::{HashKvResponse, HashRequest, HashResponse};
use crate::etcd::wire::convert::int;
use crate::etcd::wire::fault::Fault;
use crate::request::gateway::Gateway;

/// Returns the hash of the keys at a revision; by default at the one that the node has applied.
pub(crate) async fn hash_kv(gateway: &Gateway, request: HashRequest) -> Result<HashKvResponse, Fault> {
    let revision = u64::try_from(request.revision).ok().filter(|revision| *revision > 0);
    let found = gateway.node.hash(gateway.context(), revision).await?.ok_or_else(Fault::future_revision)?;
    Ok(HashKvResponse {
        header: identity(gateway).await?.header(found.present),
        hash: found.hash,
        compact_revision: found.compacted.map_or(-1, int),
        hash_revision: int(found.revision),
    })
}

/// As [`hash_kv`], with a shorter answer. In etcd, this hash covers the whole database.
pub(crate) async fn hash(gateway: &Gateway, request: HashRequest) -> Result<HashResponse, Fault> {
    let HashKvResponse { header, hash, .. } = hash_kv(gateway, request).await?;
    Ok(HashResponse { header, hash })
}
