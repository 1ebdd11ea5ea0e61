//! Order in which a busy node serves requests, over UDP and from its HTTP server.
//!
//! Each kind of [`Load`] has a window of bytes in flight, which bounds the work that a new request finds before it: in
//! the log, and on the threads that serve it. Further requests wait here, where they can still be reordered or refused, in
//! a queue that is fair among clients. Renewals of leases, health checks and messages between nodes never wait.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_client_protocol::api::{Expect, KeyRange, KvError, WriteOp};
use kv_server_machine::txn::is_one_key;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::oneshot;

use self::fair_queue::{FairQueue, Grant, Ticket};
use crate::replica::refusal;

mod fair_queue;

/// Work of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// Read of one key.
    Key,
    /// Read of a page of keys.
    Range,
    /// Write of so many bytes.
    Write(usize),
}

impl Load {
    pub(crate) fn of_read(keys: &KeyRange) -> Self {
        if is_one_key(keys) { Self::Key } else { Self::Range }
    }

    pub(crate) fn of_write(op: &WriteOp) -> Self {
        Self::Write(match op {
            WriteOp::Delete { key } => key.len(),
            WriteOp::Cas { key, expect: Expect::Value(old), value } => key.len() + old.len() + value.len(),
            WriteOp::Put { key, value } | WriteOp::Cas { key, value, .. } => key.len() + value.len(),
            WriteOp::Txn(txn) => txn.size(),
        })
    }
}

/// Owner of a share of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Client {
    /// User, by the hash of its name.
    User(u64),
    /// Connection without a user.
    Connection(SocketAddr),
}

impl Client {
    pub(crate) fn user(name: &str) -> Self {
        // This hasher has fixed keys. Two users with the same hash would only share their turns.
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        Self::User(hasher.finish())
    }
}

/// Request that asks for its turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Applicant {
    pub(crate) client: Client,
    pub(crate) load: Load,
    pub(crate) deadline: Instant,
    /// It has come over UDP, so no budget covers its bytes while it waits.
    pub(crate) is_remote: bool,
    /// The node has nearly as many requests as it may have.
    pub(crate) is_crowded: bool,
}

/// Queues of one node.
pub(crate) struct Admission {
    runtime: Runtime,
    keys: Arc<Gate>,
    ranges: Arc<Gate>,
    small_writes: Arc<Gate>,
    large_writes: Arc<Gate>,
    backlog: Backlog,
}

impl Admission {
    /// Creates the queues of a node that may hold `writes_size_max` bytes of writes.
    pub(crate) fn new(runtime: Runtime, writes_size_max: usize) -> Self {
        let gate = |window, first_guess| {
            let state = GateState { queue: FairQueue::new(window, first_guess), turn_time: Duration::ZERO };
            Arc::new(Gate { runtime: runtime.clone(), state: Mutex::new(state) })
        };
        Self {
            keys: gate(WINDOW, KEY_SIZE_GUESS),
            ranges: gate(WINDOW, RANGE_SIZE_GUESS),
            small_writes: gate(WINDOW, 0),
            large_writes: gate((writes_size_max / 8).clamp(LARGE_SIZE_MIN, LARGE_WRITES_WINDOW_MAX), 0),
            backlog: Backlog { size: Mutex::new(0), size_max: writes_size_max, hold: OnceLock::new() },
            runtime,
        }
    }

    /// Sets the function that makes large requests wait at their senders (true) or continue (false).
    pub(crate) fn on_backlog(&self, hold: impl Fn(bool) + Send + Sync + 'static) {
        // Only the first call has an effect.
        let _ = self.backlog.hold.set(Box::new(hold));
    }

    /// Waits for the turn of a request.
    ///
    /// # Errors
    /// [`KvError::Busy`] if its turn does not come in time, or if the node has no room for another waiting request of
    /// this client.
    pub(crate) async fn enter(&self, applicant: Applicant) -> Result<Turn, KvError> {
        let (gate, size) = match applicant.load {
            Load::Key => (&self.keys, None),
            Load::Range => (&self.ranges, None),
            Load::Write(size) if size < LARGE_SIZE_MIN => (&self.small_writes, Some(size)),
            Load::Write(size) => (&self.large_writes, Some(size)),
        };
        let grant = gate.lock().queue.try_begin(applicant.client, size);
        let turn = match grant {
            Some(grant) => Turn::new(gate, grant),
            // Boxed because it is large, and few requests need it.
            None => Box::pin(self.wait(gate, size, applicant)).await.ok_or(BUSY)?,
        };
        if size.is_none() && turn.grant.weight > 2 * KEY_SIZE_GUESS {
            // A local read never pauses. Without this, large ones would run one after the other in the order of their
            // arrival, and none would find the window in use.
            tokio::task::yield_now().await;
        }
        Ok(turn)
    }

    /// Waits for the turn to read `size` bytes of changes for a watch, however long that takes.
    pub(crate) async fn enter_for_changes(&self, client: Client, size: usize) -> Turn {
        let gate = if size <= 2 * KEY_SIZE_GUESS { &self.keys } else { &self.ranges };
        let grant = gate.lock().queue.try_begin(client, Some(size));
        if let Some(grant) = grant {
            return Turn::new(gate, grant);
        }
        let (sender, granted) = oneshot::channel();
        let ticket = gate.update(|state| state.queue.enqueue(client, Some(size), sender));
        let _guard = QueueGuard { gate, client, ticket };
        granted.await.expect("only its place takes a request from the queue without a turn")
    }

    async fn wait(&self, gate: &Arc<Gate>, size: Option<usize>, applicant: Applicant) -> Option<Turn> {
        let Applicant { client, deadline, is_remote, is_crowded, .. } = applicant;
        let held = self.backlog.add(size.filter(|_| is_remote).unwrap_or(0));
        // The last slots are for clients that have none.
        if (is_crowded || held.is_excess) && gate.lock().queue.is_waiting(client) {
            return None;
        }
        let time = deadline - self.runtime.now();
        let (sender, granted) = oneshot::channel();
        let ticket = gate.update(|state| state.queue.enqueue(client, size, sender));
        let _guard = QueueGuard { gate, client, ticket };
        let turn = self.runtime.timeout_at(deadline, granted).await.ok()?.ok()?;
        // A write that is refused has a known outcome, unlike one that is late in the log.
        let needed = (2 * gate.lock().turn_time).min(time / 2);
        (deadline - self.runtime.now() >= needed).then_some(turn)
    }
}

/// Window with its queue.
struct Gate {
    runtime: Runtime,
    state: Mutex<GateState>,
}

struct GateState {
    queue: FairQueue<Client, oneshot::Sender<Turn>>,
    /// Estimate of the time that recent turns took. It follows the slow ones.
    turn_time: Duration,
}

impl Gate {
    /// Changes the state, and then begins the requests that have room.
    fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut GateState) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        let begun: Vec<_> = std::iter::from_fn(|| state.queue.begin_next()).collect();
        drop(state);
        // A turn that is not received ends at once, which needs the lock.
        for (waiter, grant) in begun {
            let _ = waiter.send(Turn::new(self, grant));
        }
        result
    }

    fn lock(&self) -> MutexGuard<'_, GateState> {
        self.state.lock()
    }
}

/// Part of a window that a request uses until this is dropped.
pub(crate) struct Turn {
    gate: Arc<Gate>,
    grant: Grant<Client>,
    begun: Instant,
    answer_size: Option<usize>,
}

impl Turn {
    fn new(gate: &Arc<Gate>, grant: Grant<Client>) -> Self {
        Self { gate: Arc::clone(gate), grant, begun: gate.runtime.now(), answer_size: None }
    }

    /// Notes the number of bytes that were read. The next reads of the client are expected to be as large.
    pub(crate) fn weigh(&mut self, size: usize) {
        self.answer_size = Some(size);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let time = self.gate.runtime.now() - self.begun;
        self.gate.update(|state| {
            state.turn_time = time.max(state.turn_time / 8 * 7);
            state.queue.end(self.grant, self.answer_size);
        });
    }
}

/// Position in a queue, which is left when this is dropped.
struct QueueGuard<'a> {
    gate: &'a Arc<Gate>,
    client: Client,
    ticket: Ticket,
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        self.gate.update(|state| state.queue.dequeue(self.client, self.ticket));
    }
}

/// Bytes of the waiting writes that have come over UDP. From a quarter of `size_max` on, further large requests wait at
/// their senders. The rest is for those that are already being received.
struct Backlog {
    size: Mutex<usize>,
    size_max: usize,
    hold: OnceLock<Box<dyn Fn(bool) + Send + Sync>>,
}

/// Part of the backlog until it is dropped.
struct Held<'a> {
    backlog: &'a Backlog,
    size: usize,
    is_excess: bool,
}

impl Backlog {
    fn add(&self, size: usize) -> Held<'_> {
        let total = self.resize(|total| total + size);
        Held { backlog: self, size, is_excess: size > 0 && total > self.size_max }
    }

    fn resize(&self, resize: impl FnOnce(usize) -> usize) -> usize {
        let mut size = self.size.lock();
        let was_full = *size > self.size_max / 4;
        *size = resize(*size);
        let is_full = *size > self.size_max / 4;
        if is_full != was_full
            && let Some(hold) = self.hold.get()
        {
            hold(is_full);
        }
        *size
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.backlog.resize(|total| total - self.size);
    }
}

const BUSY: KvError = KvError::Busy { retry_after_ms: refusal::RETRY_AFTER_MS };
/// Window of reads and of small writes in bytes: 2,000 of the smallest requests.
const WINDOW: usize = 2 << 20;
/// Maximum window of large writes in bytes. The leader lets as many into its log.
const LARGE_WRITES_WINDOW_MAX: usize = 4 << 20;
/// Minimum size in bytes of a large write. Smaller ones do not wait for these, not even those of the same client.
const LARGE_SIZE_MIN: usize = 16 << 10;
/// Expected sizes in bytes of the first answers to a client.
const KEY_SIZE_GUESS: usize = 16 << 10;
const RANGE_SIZE_GUESS: usize = 128 << 10;
