//! List of the leases.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv_client_protocol::api::{At, Lease, LeasesReply, LeasesRequest, PAGE_KEYS_MAX};
use kv_server_machine::{CHANGED_KEYS_MAX, lease, standby};
use raft_node::machine::VersionsRead;
use raft_node::outcome::Read;
use rpc_core::runtime::Instant;

use crate::service::Running;
use crate::types::Error;

pub(crate) async fn list(
    running: &Running,
    request: LeasesRequest,
    deadline: Instant,
) -> Result<LeasesReply, Error> {
    let LeasesRequest { from, limit, keys, consistency } = request;
    let limit = limit.clamp(1, PAGE_KEYS_MAX) as usize;
    let page = |rows: &dyn VersionsRead| {
        let mut found = lease::list(rows, from, limit + 1)?;
        let next = (found.len() > limit).then(|| found.split_off(limit)[0].0);
        let leases: io::Result<Vec<Lease>> =
            found.into_iter().map(|(id, found)| describe(rows, id, found, keys)).collect();
        Ok((leases?, next))
    };
    let Read { value: (leases, next), revision, .. } =
        running.read(consistency.into(), deadline, page).await?;
    Ok(LeasesReply { leases, next, at: At { cluster: Some(running.lineage()?), revision } })
}

fn describe(rows: &dyn VersionsRead, lease: u64, found: lease::Lease, with_keys: bool) -> io::Result<Lease> {
    let mut keys = Vec::new();
    if with_keys {
        lease::each_key(rows, lease, b"", |key| {
            keys.push(Bytes::copy_from_slice(key));
            if keys.len() < CHANGED_KEYS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
    }
    let left_ms = match standby::role(rows) {
        // Its time begins with the switch.
        Some(_) => found.ttl_ms,
        None => found.end_since_ms(rows.restored_ms()).saturating_sub(rows.clock_ms()),
    };
    Ok(Lease { lease, ttl_ms: found.ttl_ms, left_ms, count: lease::key_count(rows, lease), keys })
}
