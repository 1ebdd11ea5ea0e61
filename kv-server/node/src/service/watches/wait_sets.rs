//! Wait sets: ranges that the node watches for a client between its calls, so that idle watches cost neither of them
//! anything. A set says only which ranges are ready. The client then gets the changes, or the error, by a long poll.
//!
//! Each set is a task on a worker, which answers its calls in order. It ends when it is empty, or no longer called.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{At, Awaited, ClientLoad, KeyRange, KvError, Login, WaitReply, WaitRequest};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::rpc::Ctx;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::{mpsc, oneshot};

use super::subscriptions::Subscriber;
use super::watch_budget::{Slots, WatchBudget};
use super::{Watches, WatchesState};
use crate::service::admit::admission::Client;
use crate::service::admit::admitted::Admitted;
use crate::service::admit::labels::Sender;
use crate::service::admit::origin::Origin;
use crate::service::keys::read::reach;
use crate::service::{Running, hook};
use crate::types::Error;
use crate::types::watch::{Position, Selection, Update};

/// Time without a call after which a set ends.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Maximum number of calls that wait for the task of a set. A client needs one.
const CALLS_MAX: usize = 4;
/// Size in bytes of the bounds of a range for which it takes a further slot.
const SLOT_SIZE: usize = 256;
/// Memory of a range in bytes, besides the copies of its bounds.
const RANGE_MEMORY: usize = 1_280;

/// All sets of a node.
pub(crate) struct WaitSets {
    handles: Mutex<BTreeMap<SetName, SetHandle>>,
    budget: WatchBudget,
    /// Number of ranges in all sets. A long one takes several slots.
    range_count: AtomicU64,
}

/// Set as it is seen from outside its task.
struct SetHandle {
    calls: mpsc::Sender<Call>,
    owner: Sender,
    slot_count: Arc<AtomicU64>,
}

impl WaitSets {
    pub(super) fn new(budget: WatchBudget) -> Self {
        Self { handles: Mutex::default(), budget, range_count: AtomicU64::new(0) }
    }

    fn handles(&self) -> MutexGuard<'_, BTreeMap<SetName, SetHandle>> {
        self.handles.lock()
    }

    /// Returns a row of `top` for each set.
    pub(crate) fn loads(&self) -> impl Iterator<Item = ClientLoad> {
        // The thread of consensus also takes this lock, so the text is made without it.
        let sets: Vec<_> =
            self.handles().values().map(|set| (set.owner, set.slot_count.load(Ordering::Relaxed))).collect();
        sets.into_iter().map(|(owner, wait_slots)| ClientLoad {
            client: owner.to_string(),
            wait_sets: 1,
            wait_slots,
            ..ClientLoad::default()
        })
    }
}

/// Name of a set, which no other client can give.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SetName {
    id: u64,
    address: SocketAddr,
    login: Login,
}

struct Call {
    request: WaitRequest,
    /// Time at which it stops waiting for a ready range.
    end: Instant,
    /// Dropped if the set does not have the version of the request.
    reply: oneshot::Sender<Result<WaitReply, KvError>>,
}

impl WatchesState {
    /// Returns the number of ranges in all wait sets.
    pub(crate) fn awaited_count(&self) -> u64 {
        self.wait_sets.range_count.load(Ordering::Relaxed)
    }
}

impl Watches<'_> {
    /// Changes a set, or waits for it.
    pub(crate) async fn serve_wait(
        self,
        ctx: &Ctx,
        mut admitted: Admitted<'_>,
        request: WaitRequest,
    ) -> Result<Option<WaitReply>, KvError> {
        // A set has only a few calls, and the sets have their own limit.
        drop(admitted.permit.take());
        let name = SetName { id: request.set, address: ctx.address, login: admitted.access.login.clone() };
        let work = self.call_set(ctx, name, request, admitted.deadline);
        admitted.serve(work).await
    }

    async fn call_set(
        &self,
        ctx: &Ctx,
        name: SetName,
        request: WaitRequest,
        deadline: Instant,
    ) -> Result<Option<WaitReply>, KvError> {
        let running = self.running;
        if let Some(revision) = request.added.iter().map(|range| range.after.revision).max() {
            // A range whose revision is not reached is ready, and its long poll gives the reason.
            let _ = reach(running, At { cluster: None, revision }, deadline).await;
        }
        let known = self.state.wait_sets.handles().get(&name).map(|set| set.calls.clone());
        let calls = match known {
            Some(calls) => calls,
            None if request.version == 0 => self.open_set(ctx, name)?,
            None => return Ok(None),
        };

        let wait_ms = if request.is_change() { 0 } else { request.wait_ms };
        let end = deadline.min(self.runtime.now() + Duration::from_millis(wait_ms.into()));
        let (reply, replied) = oneshot::channel();
        // A call that the set cannot take is dropped, like one with another version.
        let _ = calls.try_send(Call { request, end, reply });
        let reply = tokio::select! {
            biased;
            reply = self.runtime.timeout_at(ctx.deadline, replied) => reply.map_err(|_| KvError::Deadline)?,
            _ = self.draining.wait() => return Err(KvError::Draining),
            () = self.hub().leaderless.notified() => return Err(KvError::NoQuorum),
        };

        hook::check_readable(&running.node)?;
        // A node that is cut off must not report forever that there are no changes.
        if !running.node.hears_leader() {
            return Err(KvError::NoQuorum);
        }
        reply.ok().transpose()
    }

    fn open_set(&self, ctx: &Ctx, name: SetName) -> Result<mpsc::Sender<Call>, KvError> {
        let running = self.running;
        let client = running.client(ctx.into(), &name.login);
        let owner = Sender::new(Some(&name.login), Origin::Call(ctx).client_address());
        let (sender, calls) = mpsc::channel(CALLS_MAX);
        let set = WaitSet {
            running: running.clone(),
            sets: Arc::clone(&self.state.wait_sets),
            cluster: running.lineage()?,
            version: 0,
            client,
            slot_count: Arc::default(),
            subscriber: Subscriber::new(Arc::clone(self.hub()), client, owner, name.login.clone()),
            ranges: BTreeMap::new(),
            ready: BTreeSet::new(),
        };

        let sets = Arc::clone(&self.state.wait_sets);
        let handle = SetHandle { calls: sender.clone(), owner, slot_count: Arc::clone(&set.slot_count) };
        sets.handles().insert(name.clone(), handle);
        let runtime = self.workers.clone();
        self.workers.spawn("wait set", async move {
            set.serve(calls, &runtime).await;
            sets.handles().remove(&name);
        });
        Ok(sender)
    }
}

/// One set. Each of its `ranges` is either `ready` or a watch of the `subscriber`.
struct WaitSet {
    running: Running,
    sets: Arc<WaitSets>,
    cluster: u128,
    version: u64,
    client: Client,
    /// Number of slots of all `ranges`.
    slot_count: Arc<AtomicU64>,
    subscriber: Subscriber,
    ranges: BTreeMap<u64, Slots>,
    ready: BTreeSet<u64>,
}

impl Drop for WaitSet {
    fn drop(&mut self) {
        self.sets.range_count.fetch_sub(self.ranges.len() as u64, Ordering::Relaxed);
    }
}

impl WaitSet {
    async fn serve(mut self, mut calls: mpsc::Receiver<Call>, runtime: &Runtime) {
        let mut next = None;
        loop {
            if next.is_none() {
                next = runtime.timeout(IDLE_MAX, calls.recv()).await.ok().flatten();
            }
            let Some(Call { request, end, mut reply }) = next.take() else { return };
            if self.sets.budget.is_overdrawn() && !self.ranges.is_empty() {
                // The client builds a new set with the ranges that still fit.
                return;
            }
            if request.version != self.version {
                continue;
            }
            if let Err(full) = self.change(request) {
                let _ = reply.send(Err(full));
                if self.ranges.is_empty() {
                    return;
                }
                continue;
            }

            if !self.ranges.is_empty() {
                tokio::select! {
                    biased;
                    _ = runtime.timeout_at(end, self.until_ready()) => {}
                    newer = calls.recv() => next = newer,
                    () = reply.closed() => {}
                }
            }
            let revision = tokio::select! {
                biased;
                revision = self.catch_up() => revision,
                () = reply.closed() => continue,
            };
            // The revisions of the ranges belong to the history in which they were added.
            if self.running.lineage() != Ok(self.cluster) {
                return;
            }
            let ready = self.ready.iter().copied().collect();
            let _ = reply.send(Ok(WaitReply { ready, revision, cluster: self.cluster }));
            if self.ranges.is_empty() {
                return;
            }
        }
    }

    /// Drops and adds ranges. If these do not all fit, none is added, and the version stays.
    fn change(&mut self, request: WaitRequest) -> Result<(), KvError> {
        for id in &request.dropped {
            self.remove(*id);
        }
        let taken: Option<Vec<Slots>> =
            request.added.iter().map(|range| self.take_slots(&range.keys)).collect();
        // Not `Busy`, which clients repeat until their timeout, while their other ranges go unwatched.
        let taken = taken.ok_or_else(|| KvError::Denied {
            reason: "the client has used up its share of the node's wait sets".to_owned(),
        })?;

        self.version += u64::from(request.is_change());
        for (range, slots) in request.added.iter().zip(taken) {
            // A faulty client could give an id twice.
            self.remove(range.id);
            self.slot_count.fetch_add(slots.count as u64, Ordering::Relaxed);
            self.sets.range_count.fetch_add(1, Ordering::Relaxed);
            self.ranges.insert(range.id, slots);
            if self.watch(range).is_err() {
                self.ready.insert(range.id);
            }
        }
        Ok(())
    }

    fn take_slots(&self, keys: &KeyRange) -> Option<Slots> {
        let size = keys.from.len() + keys.to.as_ref().map_or(0, Bytes::len);
        self.sets.budget.take(self.client, 1 + size / SLOT_SIZE, RANGE_MEMORY + 3 * size)
    }

    fn watch(&mut self, Awaited { id, keys, after }: &Awaited) -> Result<(), Error> {
        // Even the time of a change is only for those who may read it.
        self.subscriber.check_rights(keys)?;
        if let Some(cluster) = after.cluster {
            self.running.check_lineage(cluster)?;
        }
        if after.revision > self.subscriber.revision() {
            return Err(Error::Unsupported("the revision is not in the history"));
        }
        // The keys of the request keep the memory of the whole message.
        let keys = KeyRange {
            from: Bytes::copy_from_slice(&keys.from),
            to: keys.to.as_deref().map(Bytes::copy_from_slice),
        };
        self.subscriber.add_from(
            id.cast_signed(),
            &keys,
            Selection::default(),
            Position::after(after.revision),
        )
    }

    fn remove(&mut self, id: u64) {
        let Some(slots) = self.ranges.remove(&id) else { return };
        self.slot_count.fetch_sub(slots.count as u64, Ordering::Relaxed);
        self.sets.range_count.fetch_sub(1, Ordering::Relaxed);
        if !self.ready.remove(&id) {
            self.subscriber.remove(id.cast_signed());
        }
    }

    async fn until_ready(&mut self) {
        while self.ready.is_empty() {
            self.next_update().await;
        }
    }

    /// Finds all ranges that are ready at the present revision, and returns that revision.
    async fn catch_up(&mut self) -> u64 {
        if self.ranges.len() == self.ready.len() {
            return self.subscriber.revision();
        }
        let is_requested = self.subscriber.request_progress();
        assert!(is_requested, "there is a watch, and none starts in the future");
        loop {
            if let Some(revision) = self.next_update().await {
                return revision;
            }
        }
    }

    /// Notes the next range that is ready, or returns the revision that all others have reached.
    async fn next_update(&mut self) -> Option<u64> {
        match poll_fn(|cx| self.subscriber.poll_update(cx)).await {
            Update::Changes { id, .. } | Update::Ended { id, .. } => {
                self.subscriber.remove(id);
                self.ready.insert(id.cast_unsigned());
                None
            }
            Update::Progress(revision) => Some(revision),
        }
    }
}
