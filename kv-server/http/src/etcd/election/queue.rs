//! Queue of clients for a lock or an election.
//!
//! The key that was created first has the lock, and its create revision is the fencing token. It is the queue of
//! `kv_client` ([`Candidates`], [`wait_until_first`]), with leases that the clients bring and renew.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{
    At, Attach, Candidacy, Candidates, Change, Item, KeyRange, Operation, OperationResult, ReadReply,
    ReadRequest, RenewRequest, Transaction,
};
use kv_client::{QueueStore, Reason, Refusal, wait_until_first};
use kv_server_node::types::Error;
use kv_server_node::types::watch::Selection;
use parking_lot::Mutex;

use crate::etcd::call::{Identity, commit, identity};
use crate::etcd::keys::kv;
use crate::etcd::wire::fault::{Code, Fault};
use crate::request::gateway::{Gateway, RETRY_PAUSE};

/// Time to live of the lease that is granted to a client without one, as in etcd.
const TTL: Duration = Duration::from_secs(60);
/// Interval at which that lease is extended while the client waits.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);

/// Place of one client in a queue. If it is dropped before the client's turn, the client leaves the queue.
pub(crate) struct QueueTicket {
    gateway: Arc<Gateway>,
    pub(crate) identity: Identity,
    name: Bytes,
    pub(crate) candidacy: Candidacy,
    pub(crate) lease: u64,
    /// The lease was granted for this place.
    owns_lease: bool,
    /// The key is removed when the place is dropped.
    leaves: bool,
}

/// Returns the clients in the queue `name` in their order, and the revision at which it was read.
pub(crate) async fn clients(gateway: &Gateway, name: &Bytes) -> Result<(Vec<Item>, u64), Fault> {
    let names = Candidates::of(name);
    let (items, revision) = kv::read_all(gateway, names.keys()).await?;
    Ok((names.in_order(items), revision))
}

impl QueueTicket {
    /// Enters the queue `name`, or finds the place that the lease already has there. Without a lease (0), one
    /// is granted.
    pub(crate) async fn enter(
        gateway: &Arc<Gateway>,
        name: &Bytes,
        lease: u64,
        value: Bytes,
    ) -> Result<Self, Fault> {
        let identity = identity(gateway).await?;
        let owns_lease = lease == 0;
        let lease = if owns_lease { grant(gateway).await? } else { lease };
        let names = Candidates::of(name);
        let entry = names.entry(lease, value.clone()).or_else(Operation::get(names.key(lease)));
        let performed = commit(gateway, entry).await?;
        let found = match performed.branch.results.into_iter().next() {
            Some(OperationResult::Got { items, .. }) => items.into_iter().next(),
            _ => None,
        };
        let created = found.as_ref().map_or(performed.revision, |item| item.created);
        let leaves = found.is_none();
        let candidacy = Candidacy { key: names.key(lease), created };
        let ticket = Self {
            gateway: Arc::clone(gateway),
            identity,
            name: name.clone(),
            candidacy,
            lease,
            owns_lease,
            leaves,
        };
        if found.is_some_and(|item| item.value.unwrap_or_default() != value) {
            let update = ticket.candidacy.update(value, Attach::To(lease));
            commit_guarded(&ticket.gateway, update).await?.ok_or_else(Fault::lease_not_found)?;
        }
        Ok(ticket)
    }

    /// Waits until all earlier clients have left, however long that takes. Returns the revision at which this
    /// is so.
    pub(crate) async fn wait(mut self) -> Result<(Self, u64), Fault> {
        let names = Candidates::of(&self.name);
        let store = Waiting { gateway: &self.gateway, last_error: Mutex::default() };
        let first = tokio::select! {
            biased;
            first = wait_until_first(&store, &self.gateway.runtime, &names, &self.candidacy) => {
                first.map_err(|refusal| store.fault(refusal))?
            }
            never = self.renew(), if self.owns_lease => match never {},
        };
        let revision = first.ok_or_else(Fault::lease_not_found)?;
        self.leaves = false;
        Ok((self, revision))
    }

    /// Extends the lease again and again.
    async fn renew(&self) -> Infallible {
        let request = RenewRequest { cluster: self.identity.cluster, lease: self.lease };
        loop {
            self.gateway.runtime.sleep(RENEWAL_INTERVAL).await;
            while self.gateway.renew(request).await.is_err_and(|refusal| !refusal.is_final()) {
                self.gateway.runtime.sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Store of one waiting client. The library's wait has the errors of the UDP protocol, so the typed one is kept here.
struct Waiting<'a> {
    gateway: &'a Gateway,
    last_error: Mutex<Option<Error>>,
}

impl Waiting<'_> {
    fn note(&self, error: Error) -> Refusal {
        *self.last_error.lock() = Some(error.clone());
        error.into()
    }

    /// Returns the error that has ended the wait with `refusal`.
    fn fault(&self, refusal: Refusal) -> Fault {
        let error = self.last_error.lock().take();
        error.map_or_else(|| Reason::Refused(refusal).into(), Fault::from)
    }
}

impl QueueStore for Waiting<'_> {
    async fn read(&self, request: ReadRequest) -> Result<ReadReply, Refusal> {
        self.gateway.read(request).await.map_err(|error| self.note(error))
    }

    async fn changes(&self, keys: KeyRange, after: &mut At) -> Result<Vec<Change>, Refusal> {
        // A candidate waits only for the removal of the key before its own.
        let removals = Selection { no_puts: true, ..Selection::default() };
        let changes = self.gateway.next_changes(keys, after.revision, removals).await;
        let changes = changes.map_err(|error| self.note(error))?;
        after.revision = changes.last().map_or(after.revision, |change| change.revision);
        Ok(changes)
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        if !self.leaves {
            return;
        }
        // A key that cannot be removed goes with its lease.
        let gateway = self.gateway.without_deadline();
        let exit = self.candidacy.exit();
        self.gateway.runtime.spawn("http queue", async move {
            let _ = gateway.commit(exit).await;
        });
    }
}

async fn grant(gateway: &Gateway) -> Result<u64, Fault> {
    let grant_ms = Some(TTL.as_millis() as u64);
    let granted = commit(gateway, Transaction { grant_ms, ..Transaction::default() }).await?;
    granted.lease.ok_or_else(|| Fault::new(Code::Internal, "the node granted no lease"))
}

/// Commits a transaction of a [`Candidacy`]. Returns the revision, or `None` if the client has left.
pub(crate) async fn commit_guarded(
    gateway: &Gateway,
    transaction: Transaction,
) -> Result<Option<u64>, Fault> {
    let performed = commit(gateway, Transaction { otherwise: Some(Vec::new()), ..transaction }).await?;
    Ok(performed.branch.held.then_some(performed.revision))
}
