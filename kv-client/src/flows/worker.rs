//! Finds flows without a worker, and runs them.
//!
//! A worker has one lease, to which its key and all its claims belong. When it dies, they are removed at one
//! revision. The other workers see that its key is gone, and take over its flows.
//!
//! All workers see each flow that needs one. To spare the store their claims, they take turns: the id of the
//! flow determines who tries first, and the others wait a moment longer each.
//!
//! This module does not know what the steps of a flow do.

mod claims;
mod cover;
pub(super) mod losses;
mod run;
mod suspects;
pub(super) mod wake;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::rpc::codec;
use rpc_core::runtime::Task;
use tokio::select;
use tokio::sync::{Notify, Semaphore};

use self::claims::Runs;
use self::run::{Recall, Run};
use self::suspects::Suspects;
use super::phased::ballot;
use super::state::record::{Active, CANCELS, EndedFlow, Wait, pack, unpack};
use super::state::report::Report;
use super::state::scan::{ClaimedFlows, Scan};
use super::state::store::{DENIED_PAUSE, RETRY_PAUSE, Saved, Store};
use super::steps::function::Function;
use crate::KeptLease;
use crate::api::{
    At, Attach, CHANGED_KEYS_MAX, Item, Operation, TTL_MS_MAX, TTL_MS_MIN, Transaction, Wanted,
};
use crate::{Refusal, WriteError};

/// Worker for the flows of some kinds.
pub(super) struct Worker {
    pub(super) store: Store,
    ttl: Duration,
    patience: Duration,
    report: Arc<Report>,
    suspects: Arc<Suspects>,
    state: Mutex<State>,
    /// Notified if a flow may have no worker.
    search: Notify,
    /// Notified if this worker serves another kind.
    served: Notify,
    /// One permit for each flow that can be claimed and read at the same time.
    claims: Arc<Semaphore>,
    /// Closed when the worker stops, which every task sees.
    stopped: Semaphore,
}

#[derive(Default)]
struct State {
    functions: BTreeMap<&'static str, Arc<Function>>,
    /// Flows that this worker runs or is about to claim.
    running: BTreeMap<String, Arc<Recall>>,
    /// This worker has left a flow to others, because it had too many.
    is_full: bool,
    lease: Option<Arc<KeptLease>>,
    /// Lease that this worker has lost, until the store knows that it lives.
    lost: Option<u64>,
    /// Kinds of the other workers, by lease.
    others: BTreeMap<u64, Vec<String>>,
}

/// Reason to take a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Take {
    /// It waits for a worker.
    New,
    /// It has no worker, and may have lost one.
    Over,
    /// This worker has claimed it, and does not run it.
    Again,
}

/// Entry of a flow among those that a worker runs.
pub(super) struct Entry {
    worker: Arc<Worker>,
    id: String,
    kind: String,
    recall: Arc<Recall>,
    /// The flow may be without a worker after this is dropped, so the worker searches for it.
    pub(super) is_unsure: bool,
}

impl Worker {
    pub(super) fn new(store: Store, ttl: Duration, patience: Duration) -> Self {
        let (search, served, stopped) = (Notify::new(), Notify::new(), Semaphore::new(0));
        let (min, max) = (Duration::from_millis(TTL_MS_MIN), Duration::from_millis(TTL_MS_MAX));
        let (ttl, patience) = (ttl.clamp(min, max), patience.max(min));
        let (report, suspects) = (Arc::default(), Arc::new(Suspects::new(store.runtime())));
        let (state, claims) = (Mutex::default(), Arc::new(Semaphore::new(CLAIMS_MAX)));
        Self { store, ttl, patience, report, suspects, state, search, served, claims, stopped }
    }

    pub(super) fn serve(&self, kind: &'static str, function: Box<Function>) {
        self.state().functions.insert(kind, function.into());
        self.search.notify_one();
        self.served.notify_waiters();
    }

    /// Returns the function of a kind and the lease for claims, if this worker can run such flows now.
    pub(super) fn is_ready(&self, kind: &str) -> Option<(Arc<Function>, Arc<KeptLease>)> {
        let state = self.state();
        Some((Arc::clone(state.functions.get(kind)?), Arc::clone(state.lease.as_ref()?)))
    }

    /// Enters a flow, unless this worker runs it already, or too many others.
    pub(super) fn enter(self: &Arc<Self>, id: &str, kind: &str, is_unsure: bool) -> Option<Entry> {
        let mut state = self.state();
        if state.running.len() >= FLOWS_MAX {
            state.is_full = true;
            return None;
        }
        if state.running.contains_key(id) {
            return None;
        }
        let recall = Arc::new(Recall::default());
        state.running.insert(id.to_owned(), Arc::clone(&recall));
        Some(Entry { worker: Arc::clone(self), id: id.to_owned(), kind: kind.to_owned(), recall, is_unsure })
    }

    /// Registers this worker, and runs flows until it is stopped.
    pub(super) async fn work(self: Arc<Self>) {
        let delay = |kind: &str| self.is_ready(kind).map(|_| self.delay(kind));
        loop {
            let lost = self.state().lost;
            // Its flows did not end this process.
            if let Some(lease) = lost
                && self.store.note_stopped(lease, Transaction::default()).await.is_ok()
            {
                self.state().lost = None;
            }
            match self.register().await {
                Ok(lease) => {
                    self.state().lease = Some(Arc::clone(&lease));
                    select! {
                        biased;
                        () = lease.lost() => {}
                        never = self.find_flows(&lease) => match never {},
                        never = claims::watch(&self.store, lease.id(), &*self) => match never {},
                        never = wake::run(&self.store, &delay, &self.served) => match never {},
                        never = self.report.publish(&self.store, lease.id()) => match never {},
                        never = self.suspects.watch() => match never {},
                    }
                    tracing::warn!(
                        lease = format_args!("{:x}", lease.id()),
                        "this worker has lost its lease: it stops its flows, and registers again"
                    );
                    let mut state = self.state();
                    (state.lease, state.lost) = (None, Some(lease.id()));
                }
                Err(error) if error.is_denial() => {
                    tracing::error!(%error, pause = ?DENIED_PAUSE, "this worker may not run flows");
                    self.store.runtime().sleep(DENIED_PAUSE).await;
                }
                Err(error) => tracing::warn!(%error, "this worker cannot run flows yet"),
            }
            self.store.runtime().sleep(RETRY_PAUSE).await;
        }
    }

    /// Stops all flows of this worker. Others can take them over at once.
    pub(super) fn stop(&self) {
        self.stopped.close();
        let (lease, lost) = {
            let mut state = self.state();
            (state.lease.take().map(|lease| lease.id()), state.lost.take())
        };
        if let Some(lease) = lease.or(lost) {
            let store = self.store.clone();
            let revoke = Transaction::default().then(Operation::Revoke { lease });
            let revoked = async move { store.note_stopped(lease, revoke).await.is_ok() };
            drop(self.store.runtime().spawn("end of a worker", revoked));
        }
    }

    async fn register(&self) -> Result<Arc<KeptLease>, WriteError> {
        let lease = self.store.client.grant(self.ttl).await?;
        let key = self.store.keys.worker(lease.id());
        let kinds = pack(&self.state().functions.keys().copied().chain([CANCELS]).collect::<Vec<_>>());
        let put = Operation::put_with(key, kinds, Attach::To(lease.id()));
        self.store.client.commit(Transaction::default().then(put)).await.committed()?;
        Ok(Arc::new(lease))
    }

    async fn find_flows(self: &Arc<Self>, lease: &Arc<KeptLease>) -> Infallible {
        loop {
            let begun = self.store.runtime().now();
            match self.take_all(lease).await {
                Ok(at) => {
                    let searched = self.store.runtime().now().saturating_since(begun);
                    self.take_new(at, lease, self.ttl.max(searched * SEARCH_SHARE)).await;
                }
                Err(error) if error.is_denial() => {
                    tracing::error!(%error, pause = ?DENIED_PAUSE, "this worker may not search for flows");
                    self.store.runtime().sleep(DENIED_PAUSE).await;
                }
                Err(_) => {}
            }
            self.store.runtime().sleep(SEARCH_PAUSE).await;
        }
    }

    /// Takes all flows without a worker, and removes the decisions of those that have ended.
    async fn take_all(self: &Arc<Self>, lease: &Arc<KeptLease>) -> Result<At, Refusal> {
        let (client, keys) = (&self.store.client, &self.store.keys);
        let mut flows = ClaimedFlows::new(&self.store, "").await?;
        // Later than the flows: so none is missed between this list and its changes after `at`.
        let (workers, _) = self.store.items(keys.workers()).await?;
        self.state().others = workers.iter().filter_map(|worker| other(worker, lease)).collect();
        while let Some((flow, claim)) = flows.next().await? {
            let (Some((_, id)), Ok(Active { kind, .. })) = (keys.split(&flow.key), unpack(&flow)) else {
                continue;
            };
            match claim {
                None => self.take(id, &kind, lease, Take::Over),
                // A claim of this worker for a flow that it does not run comes from a write without an
                // answer.
                Some(claim) if claim.lease == Some(lease.id()) => self.take(id, &kind, lease, Take::Again),
                Some(_) => {}
            }
        }
        let mut decisions = Scan::new(client, keys.group("decisions"), Wanted::Values, None).await?;
        while let Some(decision) = decisions.next().await? {
            let flow = keys.split(&decision.key).and_then(|(_, id)| id.split_once('/'));
            if let Some((id, _)) = flow
                && self.store.has_ended(id).await?
                && let Err(error) = ballot::sweep(&self.store, &decision).await
            {
                tracing::debug!(id, %error, "decision not removed yet");
            }
        }
        Ok(flows.at())
    }

    /// Takes new flows that have no worker, and those that wake. Returns when others may have lost
    /// their worker, and after the time `pause` at the latest, so that no error leaves a flow behind.
    async fn take_new(self: &Arc<Self>, after: At, lease: &Arc<KeptLease>, pause: Duration) {
        let mut changes = self.store.follow(self.store.keys.signals(), after, true);
        let end = self.store.runtime().now() + pause;
        loop {
            let changed = select! {
                biased;
                () = self.search.notified() => return,
                changed = self.store.runtime().timeout_at(end, changes.next()) => changed,
            };
            let changed = match changed {
                Ok(Ok(changed)) => changed,
                Ok(Err(error)) if error.is_denial() => {
                    tracing::error!(%error, pause = ?DENIED_PAUSE, "this worker may not watch for flows");
                    return self.store.runtime().sleep(DENIED_PAUSE).await;
                }
                Ok(Err(_)) | Err(_) => return,
            };
            for change in changed {
                let before = change.previous.and_then(|before| before.value).unwrap_or_default();
                match (self.store.keys.split(&change.key), change.item) {
                    (Some(("waiting", id)), Some(item)) => {
                        let kind = item.value.unwrap_or_default();
                        if !self.recall(id) {
                            self.take(id, &String::from_utf8_lossy(&kind), lease, Take::New);
                        }
                    }
                    // Only a flow without a worker has its kind there.
                    (Some(("timers", timer)), None) if !before.is_empty() && !timer.ends_with("//") => {
                        let id = timer.split_once('/').map_or(timer, |(id, _)| id);
                        if !self.recall(id) {
                            self.take(id, &String::from_utf8_lossy(&before), lease, Take::New);
                        }
                    }
                    (Some(("waits", wait)), None) => {
                        if let (Some(id), Ok(Wait { kind, .. })) =
                            (wait.split('/').nth(1), codec::decode(&before))
                            && !self.recall(id)
                        {
                            self.take(id, &kind, lease, Take::New);
                        }
                    }
                    (Some(("workers", _)), Some(item)) => self.state().others.extend(other(&item, lease)),
                    (Some(("workers", _)), None) => return,
                    _ => {}
                }
            }
        }
    }

    /// Tells the run of a flow to take it again. Returns false if this worker does not run the flow.
    fn recall(&self, id: &str) -> bool {
        // Under the lock, by which the end of the run sees it.
        let state = self.state();
        let running = state.running.get(id);
        running.map(|recall| recall.call()).is_some()
    }

    /// Runs a flow in the background, if this worker serves its kind and can claim it when its turn comes.
    fn take(self: &Arc<Self>, id: &str, kind: &str, lease: &Arc<KeptLease>, take: Take) {
        let Some(function) = self.state().functions.get(kind).cloned() else { return };
        let Some(entry) = self.enter(id, kind, false) else { return };
        let before = if take == Take::Again { 0 } else { self.count_before(id, kind, lease.id()) };
        let (store, id, owner) = (self.store.clone(), id.to_owned(), lease.id());
        let (suspects, ttl, claims) = (Arc::clone(&self.suspects), self.ttl, Arc::clone(&self.claims));
        let claim = async move {
            if before > 0 {
                store.runtime().sleep(TURN * before).await;
            }
            let mut permit = claims.acquire_owned().await.ok();
            if before > 0 && !store.needs_worker(&id).await.ok()? {
                return None;
            }
            let token = match take {
                Take::New => store.claim(&id, owner, None).await.ok()??,
                Take::Again => store.claim_again(&id, owner).await.ok()??,
                Take::Over => losses::take_over(&store, &suspects, &id, owner, ttl, &mut permit).await?,
            };
            Some((token, store.load(&id).await.ok().flatten()))
        };
        drop(entry.run(function, Arc::clone(lease), claim));
    }

    /// Returns the time for which this worker leaves the schedule `name`, or waking flows of this kind, to others.
    pub(super) fn delay(&self, name: &str) -> Duration {
        let lease = self.state().lease.as_ref().map_or(0, |lease| lease.id());
        TURN * self.count_before(name, name, lease)
    }

    /// Returns the number of workers that try to claim a flow before this one.
    fn count_before(&self, id: &str, kind: &str, lease: u64) -> u32 {
        let place = |lease: u64| {
            id.bytes().fold(lease, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
        };
        let state = self.state();
        let others = state.others.iter().filter(|(_, kinds)| kinds.iter().any(|served| served == kind));
        others.filter(|(other, _)| place(**other) < place(lease)).count() as u32
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Runs for Worker {
    fn ids(&self) -> BTreeSet<String> {
        self.state().running.keys().cloned().collect()
    }

    fn find(&self, id: &str) -> Option<Arc<Recall>> {
        self.state().running.get(id).cloned()
    }
}

impl Entry {
    /// Runs the flow in the background after `claim`, which returns the fencing token, and the state if it is
    /// known. The task returns `None` if this worker does not have the flow, or loses it.
    pub(super) fn run(
        self,
        function: Arc<Function>,
        lease: Arc<KeptLease>,
        claim: impl Future<Output = Option<(u64, Option<Saved>)>> + Send + 'static,
    ) -> Task<Option<EndedFlow>> {
        let runtime = self.worker.store.runtime().clone();
        runtime.spawn("flow", async move {
            let store = self.worker.store.clone();
            let run = Run {
                store,
                lease: lease.id(),
                function,
                report: Arc::clone(&self.worker.report),
                suspects: Arc::clone(&self.worker.suspects),
                recall: Arc::clone(&self.recall),
                patience: self.worker.patience,
                id: self.id.clone(),
            };
            let ended = async {
                let (token, saved) = claim.await?;
                run.until_end(token, saved).await
            };
            select! {
                biased;
                _ = self.worker.stopped.acquire() => None,
                () = lease.lost() => None,
                ended = ended => ended,
            }
        })
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.worker.suspects.release(&self.id);
        let mut state = self.worker.state();
        state.running.remove(&self.id);
        let has_room = state.is_full && state.running.len() <= FLOWS_MAX / 2;
        state.is_full &= !has_room;
        if has_room || self.is_unsure {
            self.worker.search.notify_one();
        }
        let lease = state.lease.clone().filter(|_| self.recall.is_called());
        drop(state);
        if let Some(lease) = lease {
            self.worker.take(&self.id, &self.kind, &lease, Take::New);
        }
    }
}

/// Returns the lease and the kinds of a worker, unless it is this one.
fn other(worker: &Item, own: &KeptLease) -> Option<(u64, Vec<String>)> {
    let lease = worker.lease.filter(|lease| *lease != own.id())?;
    Some((lease, unpack(worker).ok()?))
}

/// Maximum number of flows that a worker runs at a time. With its own key and its report, they fill its
/// lease.
const FLOWS_MAX: usize = CHANGED_KEYS_MAX - 2;
/// Maximum number of flows that a worker claims and reads at the same time. With thousands, the store would not
/// answer the renewals of its lease in time, and the worker would lose all of them again.
const CLAIMS_MAX: usize = 64;
/// Pause between two searches for flows without a worker. Changes of the store start a search; workers that
/// end together, and requests that fail at once, cause only one per pause.
const SEARCH_PAUSE: Duration = Duration::from_millis(20);
/// Time until the next search without a signal, as a multiple of the time that the last one took.
const SEARCH_SHARE: u32 = 20;
/// Time that each worker waits longer than the one before it, if that does not claim a flow.
const TURN: Duration = Duration::from_millis(20);
