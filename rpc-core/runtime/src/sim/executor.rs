//! Executor for tasks and timers in virtual time.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;

use super::arrival::{Arrival, Generation};
use super::clock::{self, Clock};
use super::trace::TraceLine;
use super::{NodeNumber, Shared, step_limit};
use crate::random::SeededRandom;
use crate::{Abort, Backend, BootTime, BoxFuture, Instant, Task};

/// Maximum number of polls without progress of virtual time. Above it the world is considered stuck.
const POLLS_PER_INSTANT_MAX: u64 = 1_000_000;

type TaskId = u64;
type TimerKey = (u64, u64);

#[derive(Default)]
pub(super) struct Executor {
    /// Virtual time in nanoseconds. Nodes read it often, without the lock.
    now: Arc<AtomicU64>,
    sequence: u64,
    /// Unfinished tasks, in the order of spawning.
    tasks: BTreeMap<TaskId, Arc<TaskWaker>>,
    timers: BTreeMap<TimerKey, Timer>,
    nodes: BTreeMap<NodeNumber, Node>,
}

struct Node {
    generation: Generation,
    alive: bool,
    paused: bool,
    /// Tasks that became ready while the node was paused or suspended.
    stalled: Vec<Arc<TaskWaker>>,
    clock: Arc<Clock>,
    random: SeededRandom,
}

enum Timer {
    Wake {
        node: NodeNumber,
        waker: Waker,
    },
    /// Boxed, because the map moves its values.
    Arrive(Box<Arrival>),
}

impl Executor {
    pub(super) fn now(&self) -> u64 {
        self.now.load(Ordering::Relaxed)
    }

    pub(super) fn generation(&self, node: NodeNumber) -> Option<Generation> {
        self.nodes.get(&node).filter(|node| node.alive).map(|node| node.generation)
    }

    pub(super) fn start(&mut self, node: NodeNumber, random: &mut SeededRandom) {
        // Every life has a random clock origin, so code that compares instants of two nodes fails here.
        let base = if node == super::OBSERVER { 0 } else { random.below(1 << 40) };
        let generation = self.nodes.get(&node).map_or(1, |node| node.generation + 1);
        let clock = Arc::new(Clock::new(base, self.now()));
        let random = random.fork();
        let stalled = Vec::new();
        self.nodes.insert(node, Node { generation, alive: true, paused: false, stalled, clock, random });
    }

    /// Ends the node's life. Returns its tasks, which the caller must drop.
    pub(super) fn end(&mut self, node: NodeNumber) -> Vec<BoxFuture<()>> {
        let Some(state) = self.nodes.get_mut(&node) else { return Vec::new() };
        state.alive = false;
        state.stalled.clear();
        let ended = self.tasks.extract_if(.., |_, task| task.node == node);
        ended.filter_map(|(_, task)| task.end()).collect()
    }

    pub(super) fn numbers(&self) -> Vec<NodeNumber> {
        self.nodes.keys().copied().collect()
    }

    pub(super) fn pause(&mut self, node: NodeNumber) {
        if let Some(node) = self.nodes.get_mut(&node) {
            node.paused = true;
        }
    }

    pub(super) fn resume(&mut self, node: NodeNumber, ready: &ReadyQueue) {
        if let Some(node) = self.nodes.get_mut(&node) {
            node.paused = false;
            ready.lock().extend(node.stalled.drain(..));
        }
    }

    pub(super) fn suspend(&mut self, node: NodeNumber) {
        let now = self.now();
        if let Some(node) = self.nodes.get_mut(&node) {
            node.clock.stop(now, true);
        }
    }

    /// Continues a suspended node. Returns the wakers of its timers, whose times have changed.
    pub(super) fn wake(&mut self, node: NodeNumber, ready: &ReadyQueue) -> Vec<Waker> {
        let now = self.now();
        if let Some(node) = self.nodes.get_mut(&node) {
            node.clock.stop(now, false);
            ready.lock().extend(node.stalled.drain(..));
        }
        self.sleepers(node)
    }

    /// Sets the rate of a node's clock. Returns the wakers of its timers, whose times have changed.
    pub(super) fn set_clock_rate(&mut self, node: NodeNumber, parts_per_million: u32) -> Vec<Waker> {
        let now = self.now();
        if let Some(node) = self.nodes.get_mut(&node) {
            node.clock.set_rate(now, parts_per_million);
        }
        self.sleepers(node)
    }

    /// Removes and returns the wakers of a node's timers. The woken tasks read the clock again.
    fn sleepers(&mut self, node: NodeNumber) -> Vec<Waker> {
        let is_meant = |timer: &mut Timer| matches!(timer, Timer::Wake { node: of, .. } if *of == node);
        let taken = self.timers.extract_if(.., |_, timer| is_meant(timer));
        taken
            .filter_map(|(_, timer)| match timer {
                Timer::Wake { waker, .. } => Some(waker),
                Timer::Arrive(_) => None,
            })
            .collect()
    }

    pub(super) fn jump_wall_clock(&mut self, node: NodeNumber, milliseconds: i64) {
        if let Some(node) = self.nodes.get_mut(&node) {
            node.clock.jump_wall(milliseconds);
        }
    }

    /// Schedules the arrival of a datagram in `delay_ns`.
    pub(super) fn arrive_later(&mut self, delay_ns: u64, arrival: Arrival) {
        let key = self.timer_key(self.now().saturating_add(delay_ns));
        self.timers.insert(key, Timer::Arrive(Box::new(arrival)));
    }

    /// Returns the runtime backend of a running node.
    pub(super) fn backend(&self, shared: &Arc<Shared>, node: NodeNumber) -> Option<NodeBackend> {
        let generation = self.generation(node)?;
        let (clock, now) = (Arc::clone(&self.nodes.get(&node)?.clock), Arc::clone(&self.now));
        Some(NodeBackend { shared: Arc::clone(shared), node, generation, clock, now })
    }

    fn timer_key(&mut self, at: u64) -> TimerKey {
        self.sequence += 1;
        (at, self.sequence)
    }

    fn node_of_generation(&mut self, node: NodeNumber, generation: Generation) -> Option<&mut Node> {
        self.nodes.get_mut(&node).filter(|node| node.alive && node.generation == generation)
    }
}

/// Woken tasks, in order. Separate from the state, because wakers may be called under any lock.
#[derive(Default)]
pub(super) struct ReadyQueue {
    queue: Arc<Mutex<VecDeque<Arc<TaskWaker>>>>,
}

impl ReadyQueue {
    fn lock(&self) -> parking_lot::MutexGuard<'_, VecDeque<Arc<TaskWaker>>> {
        self.queue.lock()
    }
}

struct TaskWaker {
    id: TaskId,
    node: NodeNumber,
    name: &'static str,
    queued: AtomicBool,
    queue: Arc<Mutex<VecDeque<Arc<Self>>>>,
    state: Mutex<TaskState>,
}

enum TaskState {
    Waiting(BoxFuture<()>),
    /// The future is being polled.
    Polled,
    /// Completed, aborted, or dropped with its node.
    Ended,
}

impl TaskWaker {
    /// Ends the task. Returns its future, if there is one, which the caller must drop.
    fn end(&self) -> Option<BoxFuture<()>> {
        match std::mem::replace(&mut *self.lock(), TaskState::Ended) {
            TaskState::Waiting(future) => Some(future),
            TaskState::Polled | TaskState::Ended => None,
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, TaskState> {
        self.state.lock()
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if !self.queued.swap(true, Ordering::Relaxed) {
            let queue = Arc::clone(&self.queue);
            queue.lock().push_back(self);
        }
    }
}

/// Set when the result of [`run()`] may be available.
struct ResultWaker(AtomicBool);

impl Wake for ResultWaker {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs tasks and advances time until `task` is done.
pub(super) fn run<T>(shared: &Arc<Shared>, task: &mut Task<T>) -> T {
    let (mut polls, mut spinning) = (0, Vec::new());
    let result = Arc::new(ResultWaker(AtomicBool::new(true)));
    let waker = Waker::from(Arc::clone(&result));
    loop {
        if result.0.swap(false, Ordering::Relaxed)
            && let Poll::Ready(result) = Pin::new(&mut *task).poll(&mut Context::from_waker(&waker))
        {
            return result.expect("the observer's task is not aborted");
        }
        step_limit::count();
        let woken = shared.ready.lock().pop_front();
        if let Some(woken) = woken {
            polls += 1;
            if polls >= POLLS_PER_INSTANT_MAX {
                spinning.push(format!("{} of node {}", woken.name, woken.node));
            }
            assert!(
                spinning.len() < 12,
                "tasks run for ever without any passing of time: {}",
                spinning.join(", ")
            );
            poll_task(shared, &woken);
        } else {
            polls = 0;
            advance(shared);
        }
    }
}

fn poll_task(shared: &Arc<Shared>, woken: &Arc<TaskWaker>) {
    let is_held = |node: &&mut Node| node.paused || node.clock.is_stopped();
    if let Some(node) = shared.lock().executor.nodes.get_mut(&woken.node).filter(is_held) {
        node.stalled.push(Arc::clone(woken));
        return;
    }
    woken.queued.store(false, Ordering::Relaxed);
    let mut future = {
        let mut state = woken.lock();
        match std::mem::replace(&mut *state, TaskState::Polled) {
            TaskState::Waiting(future) => future,
            other => {
                *state = other;
                return;
            }
        }
    };
    let waker = Waker::from(Arc::clone(woken));
    let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
    {
        let mut state = woken.lock();
        // Otherwise the task was aborted, or its node crashed, while it ran.
        if matches!(*state, TaskState::Polled) && polled.is_pending() {
            *state = TaskState::Waiting(future);
            return;
        }
        *state = TaskState::Ended;
    }
    shared.lock().executor.tasks.remove(&woken.id);
    drop(future);
}

/// Advances time to the next timer and fires it.
fn advance(shared: &Arc<Shared>) {
    let mut state = shared.lock();
    let super::State { executor, network, trace, .. } = &mut *state;
    let next = executor.timers.pop_first().filter(|((at, _), _)| *at < clock::NEVER);
    let Some(((at, _), timer)) = next else {
        drop(state);
        panic!("nothing can happen any more, and the observer still waits");
    };
    let now = executor.now().max(at);
    executor.now.store(now, Ordering::Relaxed);
    let waker = match timer {
        Timer::Wake { node, waker } => {
            trace.record(now, TraceLine::Timer { node });
            Some(waker)
        }
        Timer::Arrive(arrival) => network.arrive(now, *arrival, trace),
    };
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// Runtime backend for one life of one node.
pub(super) struct NodeBackend {
    shared: Arc<Shared>,
    node: NodeNumber,
    generation: Generation,
    clock: Arc<Clock>,
    now: Arc<AtomicU64>,
}

impl Backend for NodeBackend {
    fn now(&self) -> Instant {
        self.clock.at(self.now.load(Ordering::Relaxed))
    }

    fn boot_time(&self) -> BootTime {
        self.clock.boot_time(self.now.load(Ordering::Relaxed))
    }

    fn wall_ms(&self) -> u64 {
        self.clock.wall_ms(self.now.load(Ordering::Relaxed))
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<()> {
        let at = self.clock.when(deadline);
        let (shared, node, generation) = (Arc::clone(&self.shared), self.node, self.generation);
        Box::pin(Sleep { shared, node, generation, deadline, at, key: None })
    }

    fn spawn(&self, name: &'static str, task: BoxFuture<()>) -> Abort {
        let waker = {
            let mut state = self.shared.lock();
            let executor = &mut state.executor;
            if executor.node_of_generation(self.node, self.generation).is_none() {
                // Spawned by a destructor of a crashed node: the task must never run.
                drop(state);
                drop(task);
                return Box::new(|| {});
            }
            executor.sequence += 1;
            let id = executor.sequence;
            let queue = Arc::clone(&self.shared.ready.queue);
            let (queued, state) = (AtomicBool::new(false), Mutex::new(TaskState::Waiting(task)));
            let waker = Arc::new(TaskWaker { id, node: self.node, name, queued, queue, state });
            executor.tasks.insert(id, Arc::clone(&waker));
            waker
        };
        let id = waker.id;
        waker.wake();
        let shared = Arc::downgrade(&self.shared);
        Box::new(move || {
            let Some(shared) = shared.upgrade() else { return };
            let task = shared.lock().executor.tasks.remove(&id);
            drop(task.and_then(|task| task.end()));
        })
    }

    fn spawn_thread(&self, name: &'static str, task: BoxFuture<()>) {
        drop(self.spawn(name, task));
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        let mut state = self.shared.lock();
        let node = state.executor.nodes.get_mut(&self.node).expect("a node is never forgotten");
        node.random.fill(bytes);
    }

    fn trace(&self, event: &dyn Fn() -> String) {
        let what = event();
        let mut state = self.shared.lock();
        let now = state.executor.now();
        state.trace.record(now, TraceLine::Event { node: self.node, what });
    }
}

/// Future that waits until the clock of a node reaches a time.
struct Sleep {
    shared: Arc<Shared>,
    node: NodeNumber,
    generation: Generation,
    deadline: Instant,
    /// Virtual time of the deadline, as last computed. It is used after the end of the node's life.
    at: u64,
    key: Option<TimerKey>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let shared = Arc::clone(&self.shared);
        let mut state = shared.lock();
        let executor = &mut state.executor;
        if let Some(node) = executor.node_of_generation(self.node, self.generation) {
            // The clock may have changed its rate or been stopped in the meantime.
            self.at = node.clock.when(self.deadline);
        }
        if let Some(key) = self.key {
            // Usually another event of the task causes this poll.
            if key.0 == self.at
                && executor.now() < self.at
                && let Some(Timer::Wake { waker, .. }) = executor.timers.get_mut(&key)
            {
                waker.clone_from(cx.waker());
                return Poll::Pending;
            }
            executor.timers.remove(&key);
            self.key = None;
        }
        if executor.now() >= self.at {
            return Poll::Ready(());
        }
        let key = executor.timer_key(self.at);
        executor.timers.insert(key, Timer::Wake { node: self.node, waker: cx.waker().clone() });
        self.key = Some(key);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        let timer = self.key.take().and_then(|key| self.shared.lock().executor.timers.remove(&key));
        drop(timer);
    }
}
