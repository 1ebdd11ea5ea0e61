//! Waiting for changes, at a cost that does not grow with the number of watches.
//!
//! A few watches hold a long poll each, which delivers a change in one trip. All others are parked in a wait set, for which
//! one task holds one call. The set only says when to poll, so all changes and errors still come from the long poll.
//! Watches for which the node has no room in the set poll by themselves.

mod set;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::Instant;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use self::set::{WaitSet, Woken};
use crate::api::{At, KeyRange, KvClient, KvError, Login, WaitReply, WaitRequest};
use crate::client::Client;
use crate::outcome::Refusal;
use crate::request::retry::{BACKOFF, Kind};

/// Number of watches that hold a long poll without being parked first.
const DIRECT_MAX: usize = 16;
/// Maximum number of further long polls. A connection has 1,024 calls by default, and renewals must always find one.
const WOKEN_MAX: usize = 512;
/// Time after which a watch that gets no long poll asks without waiting. That happens beyond the limit of a set.
const TURN_TIME_MAX: Duration = Duration::from_secs(2);
/// Time after which a set that was refused tries to grow again.
const LIMIT_TIME: Duration = Duration::from_secs(60);

type SetKey = (Login, Duration);

/// Watches of all handles of a client.
#[derive(Debug)]
pub(super) struct Waiting {
    direct: Arc<Semaphore>,
    woken: Arc<Semaphore>,
    /// A set has the rights and the timeout of its watches. Each has a task. Locked before a set.
    sets: Mutex<BTreeMap<SetKey, Arc<Shared>>>,
    /// Kept apart from the sets, which end when they are empty. Locked last.
    limits: Mutex<BTreeMap<SetKey, Limit>>,
}

/// Size at which a node has refused to extend a set.
#[derive(Debug)]
struct Limit {
    waiter_count: usize,
    until: Instant,
}

impl Default for Waiting {
    fn default() -> Self {
        Self {
            direct: Arc::new(Semaphore::new(DIRECT_MAX)),
            woken: Arc::new(Semaphore::new(WOKEN_MAX)),
            sets: Mutex::default(),
            limits: Mutex::default(),
        }
    }
}

#[derive(Debug, Default)]
struct Shared {
    set: Mutex<WaitSet>,
    changed: Notify,
}

/// Turn of a watch to poll.
pub(super) struct PollTurn {
    /// Time for which the node may hold the request.
    pub(super) wait_ms: u32,
    _permit: Option<OwnedSemaphorePermit>,
}

/// Revision up to which a watch has returned every change. Clones share it. Locked before a set.
#[derive(Clone, Debug)]
pub(super) struct Position(Arc<Mutex<Keeper>>);

/// Holder of a [`Position`].
#[derive(Debug)]
enum Keeper {
    Watch(At),
    /// The set moves all of its waiters on at once.
    Set {
        shared: Arc<Shared>,
        id: u64,
    },
}

impl Position {
    pub(super) fn new(at: At) -> Self {
        Self(Arc::new(Mutex::new(Keeper::Watch(at))))
    }

    pub(super) fn get(&self) -> At {
        match &*lock(&self.0) {
            Keeper::Watch(at) => *at,
            Keeper::Set { shared, id } => lock(&shared.set).place(*id),
        }
    }

    pub(super) fn set(&self, at: At) {
        *lock(&self.0) = Keeper::Watch(at);
    }
}

/// Watch in a set. It takes its progress along when it leaves.
struct Parked<'a>(&'a Position);

impl Drop for Parked<'_> {
    fn drop(&mut self) {
        let mut keeper = lock(&self.0.0);
        if let Keeper::Set { shared, id } = &*keeper {
            let at = lock(&shared.set).leave(*id);
            shared.changed.notify_one();
            *keeper = Keeper::Watch(at);
        }
    }
}

impl Client {
    /// Waits until a watch should poll. Meanwhile, `position` moves past revisions that do not change its keys.
    pub(super) async fn poll_turn(&self, keys: &KeyRange, position: &Position) -> Result<PollTurn, Refusal> {
        let mut permit = Arc::clone(&self.waiting.direct).try_acquire_owned().ok();
        if permit.is_none() {
            self.park(keys, position).await?;
            let turn = Arc::clone(&self.waiting.woken).acquire_owned();
            permit = self.runtime().timeout(TURN_TIME_MAX, turn).await.ok().and_then(Result::ok);
        }
        Ok(PollTurn { wait_ms: if permit.is_some() { self.watch_wait_ms() } else { 0 }, _permit: permit })
    }

    async fn park(&self, keys: &KeyRange, position: &Position) -> Woken {
        let (wake, woken) = oneshot::channel();
        let after = position.get();
        let (shared, id) = {
            let mut sets = lock(&self.waiting.sets);
            let waiter_count = sets.get(&self.set_key()).map_or(0, |shared| lock(&shared.set).waiter_count());
            if self.is_set_full(waiter_count) {
                return Ok(());
            }
            let shared = sets.entry(self.set_key()).or_insert_with(|| {
                let shared = Arc::default();
                self.runtime().spawn("wait set", self.clone().serve_set(Arc::clone(&shared)));
                shared
            });
            let id = lock(&shared.set).enter(keys.clone(), after, wake);
            (Arc::clone(shared), id)
        };
        shared.changed.notify_one();
        *lock(&position.0) = Keeper::Set { shared, id };
        let _parked = Parked(position);
        woken.await.expect("a waiter is removed only by waking it")
    }

    fn set_key(&self) -> SetKey {
        (self.login.clone(), self.timeout)
    }

    fn is_set_full(&self, waiter_count: usize) -> bool {
        let limits = lock(&self.waiting.limits);
        limits
            .get(&self.set_key())
            .is_some_and(|limit| waiter_count >= limit.waiter_count && self.runtime().now() < limit.until)
    }

    /// Keeps a set at the size that the node has accepted.
    fn limit_set(&self, set: &mut WaitSet, refused: &WaitRequest) {
        set.note_refusal(refused);
        let now = self.runtime().now();
        let mut limits = lock(&self.waiting.limits);
        limits.retain(|_, limit| now < limit.until);
        limits.insert(self.set_key(), Limit { waiter_count: set.waiter_count(), until: now + LIMIT_TIME });
    }

    /// Keeps a set at some node until it is empty.
    async fn serve_set(self, shared: Arc<Shared>) {
        let runtime = self.runtime();
        let mut pauses = BACKOFF;
        lock(&shared.set).reopen(runtime.random_u64());
        while let Some(request) = self.next_request(&shared) {
            let reply = tokio::select! {
                biased;
                reply = self.ask_set(&request) => reply,
                () = shared.has_changes(), if !request.is_change() => continue,
            };
            match reply {
                Ok(Some(reply)) => {
                    lock(&shared.set).note_reply(&request, &reply);
                    continue;
                }
                // The request went to another node, or this one has restarted.
                Ok(None) => {}
                Err(refusal) if lacks_room(&refusal) && !request.added.is_empty() => {
                    self.limit_set(&mut lock(&shared.set), &request);
                    continue;
                }
                Err(refusal) if lacks_room(&refusal) => lock(&shared.set).wake_all(&Ok(())),
                Err(refusal) => lock(&shared.set).wake_all(&Err(refusal)),
            }
            lock(&shared.set).reopen(runtime.random_u64());
            runtime.sleep(pauses.pause(runtime)).await;
        }
    }

    /// Returns the next request of a set. If there is none, the next watch starts a new set.
    fn next_request(&self, shared: &Shared) -> Option<WaitRequest> {
        let mut sets = lock(&self.waiting.sets);
        let request = lock(&shared.set).next_request(self.watch_wait_ms());
        if request.is_none() {
            sets.remove(&self.set_key());
        }
        request
    }

    async fn ask_set(&self, request: &WaitRequest) -> Result<Option<WaitReply>, Refusal> {
        let wait = Duration::from_millis(request.wait_ms.into());
        let kind = if request.is_change() { Kind::Question } else { Kind::Watching(wait) };
        self.ask(kind, |node: &KvClient| node.wait(request.clone())).await
    }
}

impl Shared {
    async fn has_changes(&self) {
        while !lock(&self.set).has_changes() {
            self.changed.notified().await;
        }
    }
}

/// Returns whether long polls may work although the set was refused.
fn lacks_room(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Node(KvError::Denied { .. } | KvError::Busy { .. }))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}
