//! Leases: renewals, many in one log entry, and the list for clients.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{At, KvError, Lease, LeasesReply, LeasesRequest, PAGE_KEYS_MAX, RenewRequest, Renewed};
use raft_node::Node;
use raft_node::machine::VersionsRead;
use raft_node::outcome::{Consistency, Read};
use rpc_core::runtime::Instant;
use tokio::sync::oneshot;

use super::{Running, Service};
use crate::machine::transaction::{RENEWED_MAX, TransactionAnswer, TransactionCommand};
use crate::machine::{CHANGED_KEYS_MAX, KvMachine, lease};
use crate::{proposal, refusal};

/// Renewals that wait for the next log entry.
#[derive(Clone, Default)]
pub(super) struct Renewals(Arc<Mutex<Waiting>>);

/// Callers by lease. Each receives whether its lease exists.
type Waiting = BTreeMap<u64, Vec<oneshot::Sender<Result<bool, KvError>>>>;

/// Extends a lease. Renewals that arrive within [`GATHER_TIME`] share one log entry.
pub(super) async fn renew(
    service: &Service,
    running: &Running,
    request: RenewRequest,
    deadline: Instant,
) -> Result<Renewed, KvError> {
    let RenewRequest { cluster, lease } = request;
    running.check_cluster(cluster)?;
    service.require_versions(running, deadline).await?;
    // The time to live never changes, so an earlier state is good enough, unless it does not have the lease
    // yet.
    let find = |rows: &dyn VersionsRead| lease::find(rows, lease);
    let mut found = None;
    for consistency in [Consistency::Stale, Consistency::Linearizable] {
        let read = running.node.read_versions(consistency, deadline, find).await;
        found = read.map_err(|error| refusal::of_read(error, &running.node))?.value;
        if found.is_some() {
            break;
        }
    }
    let Some(found) = found else { return Ok(Renewed { ttl_ms: None }) };
    let renewed = service.renewals.add(service, running, lease);
    let renewed = service.runtime.timeout_at(deadline, renewed).await;
    let exists = renewed.ok().and_then(Result::ok).unwrap_or(Err(KvError::Unknown))?;
    Ok(Renewed { ttl_ms: exists.then_some(found.ttl_ms) })
}

impl Renewals {
    /// Adds a renewal. The first one starts the task that proposes all of them.
    fn add(
        &self,
        service: &Service,
        running: &Running,
        lease: u64,
    ) -> oneshot::Receiver<Result<bool, KvError>> {
        let (sender, renewed) = oneshot::channel();
        let mut waiting = self.lock();
        if waiting.is_empty() {
            let (renewals, node, runtime) = (self.clone(), running.node.clone(), service.runtime.clone());
            service.runtime.spawn("lease renewals", async move {
                runtime.sleep(GATHER_TIME).await;
                let all: Vec<_> = std::mem::take(&mut *renewals.lock()).into_iter().collect();
                let mut remaining = all.into_iter().peekable();
                while remaining.peek().is_some() {
                    propose(&node, remaining.by_ref().take(RENEWED_MAX).collect(), runtime.now() + TIMEOUT)
                        .await;
                }
            });
        }
        waiting.entry(lease).or_default().push(sender);
        renewed
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Proposes renewals in one log entry, and answers their callers.
async fn propose(node: &Node<KvMachine>, waiting: Waiting, deadline: Instant) {
    let command = TransactionCommand::Renew(waiting.keys().copied().collect()).encode();
    let exist = match command {
        Ok(command) => proposal::settled(node.submit(command, deadline).await, node),
        Err(error) => Err(KvError::Disk { reason: error.to_string() }),
    };
    let exist = exist.and_then(|record| match TransactionAnswer::decode(&record.detail) {
        Some(TransactionAnswer::Renewed(exist)) => Ok(exist),
        _ => Err(KvError::Unknown),
    });
    for (number, callers) in waiting.into_values().enumerate() {
        let exists =
            exist.as_ref().map(|exist| exist.get(number / 8).is_some_and(|it| it >> (number % 8) & 1 == 1));
        for caller in callers {
            // The caller may have given up.
            let _ = caller.send(exists.map_err(Clone::clone));
        }
    }
}

pub(super) async fn list(
    service: &Service,
    running: &Running,
    request: LeasesRequest,
    deadline: Instant,
) -> Result<LeasesReply, KvError> {
    service.require_versions(running, deadline).await?;
    let LeasesRequest { from, limit, keys, consistency } = request;
    let limit = limit.clamp(1, PAGE_KEYS_MAX) as usize;
    let page = |rows: &dyn VersionsRead| {
        let mut found = lease::list(rows, from, limit + 1)?;
        let next = (found.len() > limit).then(|| found.split_off(limit)[0].0);
        let leases: io::Result<Vec<Lease>> =
            found.into_iter().map(|(id, found)| describe(rows, id, found, keys)).collect();
        Ok((leases?, next))
    };
    let read = running.node.read_versions(consistency.into(), deadline, page).await;
    let Read { value: (leases, next), revision, .. } =
        read.map_err(|error| refusal::of_read(error, &running.node))?;
    Ok(LeasesReply { leases, next, at: At { cluster: Some(running.cluster()?), revision } })
}

fn describe(rows: &dyn VersionsRead, lease: u64, found: lease::Lease, with_keys: bool) -> io::Result<Lease> {
    let mut keys = Vec::new();
    if with_keys {
        lease::each_key(rows, lease, b"", |key| {
            keys.push(Bytes::copy_from_slice(key));
            if keys.len() < CHANGED_KEYS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
    }
    let left_ms = found.end_since_ms(rows.restored_ms()).saturating_sub(rows.clock_ms());
    Ok(Lease { lease, ttl_ms: found.ttl_ms, left_ms, count: lease::key_count(rows, lease), keys })
}

/// Time for which a renewal waits for others.
const GATHER_TIME: Duration = Duration::from_millis(5);
/// Timeout of a log entry with renewals.
const TIMEOUT: Duration = Duration::from_secs(5);
