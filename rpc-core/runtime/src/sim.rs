//! Simulation of nodes in virtual time. One seed determines everything: the same seed gives the same trace.
//!
//! A [`World`] is a separate executor without a tokio runtime or threads. Tasks run in the order in which
//! they were woken. When none is ready, time jumps to the next timer. Each node has a separate random
//! generator and a clock with its own rate and offset. It can crash (its tasks are dropped and its sockets
//! closed), be paused or be suspended. The network ([`World::bind`], [`World::set_link`]) delivers datagrams
//! between sockets with the same link policies as real sockets. The layers above run unchanged: they use only
//! [`Runtime`] and [`DatagramSocket`](crate::driver::DatagramSocket).

mod arrival;
mod capacity;
mod clock;
mod executor;
mod middleboxes;
mod network;
mod step_limit;
#[doc(hidden)]
pub mod sweep;
mod trace;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

pub use self::capacity::{Capacity, CapacityHits};
#[doc(hidden)]
pub use self::middleboxes::MiddleboxHits;
pub use self::network::SimSocket;
pub use self::trace::TraceLine;

use self::executor::Executor;
use self::network::Network;
use self::trace::Trace;
use crate::Runtime;
use crate::driver::fault::{FaultHits, LinkPolicy};
use crate::random::SeededRandom;

/// Number of a node in a world. Zero is the observer: the test itself, which never crashes.
pub type NodeNumber = u64;

/// Number of the observer.
pub const OBSERVER: NodeNumber = 0;

/// Simulated world. Cheap to clone. It ends when the last clone is dropped. Tasks in it that hold clones keep
/// it alive, with its whole contents, until [`World::end`].
#[derive(Clone)]
pub struct World {
    shared: Arc<Shared>,
    _end: Arc<End>,
}

/// Breaks the reference cycle between the world and its tasks, which hold runtimes of the world.
struct End(Arc<Shared>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// State shared by all handles of a world. It is never locked while a task runs.
struct Shared {
    state: Mutex<State>,
    ready: executor::ReadyQueue,
}

struct State {
    executor: Executor,
    network: Network,
    trace: Trace,
    random: SeededRandom,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn crash(&self, node: NodeNumber) {
        let tasks = {
            let mut state = self.lock();
            let State { executor, network, trace, .. } = &mut *state;
            let now = executor.now();
            let tasks = executor.end(node);
            network.close_node(node);
            if !tasks.is_empty() {
                trace.record(now, TraceLine::Crash { node, tasks: tasks.len() });
            }
            tasks
        };
        // Destructors may read clocks and wake other tasks, so they run without the lock, in the order of
        // spawning.
        drop(tasks);
    }

    fn end(&self) {
        let nodes = self.lock().executor.numbers();
        nodes.into_iter().for_each(|node| self.crash(node));
    }
}

impl World {
    /// Creates a world in which `seed` determines all random choices. Its wall clocks start at 2026-01-01.
    pub fn new(seed: u64) -> Self {
        let mut random = SeededRandom::new(seed);
        let network = Network::new(random.fork());
        let state = State { executor: Executor::default(), network, trace: Trace::default(), random };
        let shared = Arc::new(Shared { state: Mutex::new(state), ready: executor::ReadyQueue::default() });
        Self { _end: Arc::new(End(Arc::clone(&shared))), shared }
    }

    /// Starts or restarts a node, and returns the runtime for everything on it. If the node is running, it
    /// crashes first.
    pub fn start(&self, node: NodeNumber) -> Runtime {
        self.crash(node);
        let mut state = self.shared.lock();
        let State { executor, random, .. } = &mut *state;
        executor.start(node, random);
        self.runtime_in(executor, node)
    }

    /// Returns the runtime of a running node.
    ///
    /// # Panics
    /// Panics if the node is not running.
    pub fn runtime(&self, node: NodeNumber) -> Runtime {
        self.runtime_in(&self.shared.lock().executor, node)
    }

    fn runtime_in(&self, executor: &Executor, node: NodeNumber) -> Runtime {
        Runtime::new(Arc::new(executor.backend(&self.shared, node).expect("the node was started")))
    }

    /// Crashes a node: its tasks are dropped immediately, and its sockets closed. Disks are not affected.
    pub fn crash(&self, node: NodeNumber) {
        self.shared.crash(node);
    }

    /// Ends the world: all nodes crash, so that no reference keeps it alive.
    pub fn end(&self) {
        self.shared.end();
    }

    /// Stops polling a node's tasks, like SIGSTOP. Its clock continues, and its datagrams are queued.
    pub fn pause(&self, node: NodeNumber) {
        let mut state = self.shared.lock();
        let now = state.executor.now();
        state.executor.pause(node);
        state.trace.record(now, TraceLine::Pause { node });
    }

    /// Continues a paused node.
    pub fn resume(&self, node: NodeNumber) {
        let mut state = self.shared.lock();
        let now = state.executor.now();
        state.trace.record(now, TraceLine::Resume { node });
        state.executor.resume(node, &self.shared.ready);
    }

    /// Suspends a node like a sleeping machine: its tasks and its monotonic clock stop, and datagrams to it
    /// are lost. Its boot clock and its wall clock continue.
    pub fn suspend(&self, node: NodeNumber) {
        let mut state = self.shared.lock();
        let now = state.executor.now();
        state.executor.suspend(node);
        state.network.deaf.insert(node);
        state.trace.record(now, TraceLine::Suspend { node });
    }

    /// Continues a suspended node. Its boot clock shows how long it was suspended.
    pub fn wake(&self, node: NodeNumber) {
        let mut state = self.shared.lock();
        let now = state.executor.now();
        state.network.deaf.remove(&node);
        state.trace.record(now, TraceLine::Woken { node });
        let sleepers = state.executor.wake(node, &self.shared.ready);
        drop(state);
        sleepers.into_iter().for_each(Waker::wake);
    }

    /// Returns the number of datagrams that were lost because their receiver was suspended.
    pub fn missed_count(&self) -> u64 {
        self.shared.lock().network.missed_count
    }

    /// Sets the rate of a node's monotonic clock from now on, in parts per million of virtual time (1,000,000
    /// = exact).
    pub fn set_clock_rate(&self, node: NodeNumber, parts_per_million: u32) {
        let sleepers = self.shared.lock().executor.set_clock_rate(node, parts_per_million);
        sleepers.into_iter().for_each(Waker::wake);
    }

    /// Moves a node's wall clock by `milliseconds`.
    pub fn jump_wall_clock(&self, node: NodeNumber, milliseconds: i64) {
        self.shared.lock().executor.jump_wall_clock(node, milliseconds);
    }

    /// Opens a socket on `node`.
    ///
    /// # Panics
    /// Panics if the address is in use or the node is not running.
    pub fn bind(&self, node: NodeNumber, address: SocketAddr) -> SimSocket {
        let generation = {
            let mut state = self.shared.lock();
            let generation = state.executor.generation(node).expect("the node was started");
            state.network.open(node, address);
            generation
        };
        SimSocket::new(Arc::clone(&self.shared), node, generation, address)
    }

    /// Returns a function that opens sockets on free ports of `node`. It does not keep the world alive.
    #[doc(hidden)]
    pub fn free_ports(&self, node: NodeNumber) -> impl Fn() -> io::Result<SimSocket> + Send + Sync + use<> {
        let shared = Arc::clone(&self.shared);
        move || {
            let mut state = shared.lock();
            let generation = state.executor.generation(node).ok_or(io::ErrorKind::NetworkDown)?;
            let address = state.network.free_address();
            state.network.open(node, address);
            Ok(SimSocket::new(Arc::clone(&shared), node, generation, address))
        }
    }

    /// Sets the policy of all links without a separate one.
    pub fn set_default_link(&self, policy: LinkPolicy) {
        self.shared.lock().network.default = policy;
    }

    /// Sets the policy of the directed link between two nodes.
    pub fn set_link(&self, from: NodeNumber, to: NodeNumber, policy: LinkPolicy) {
        self.shared.lock().network.links.insert((from, to), policy);
    }

    /// Resets all links to the default policy.
    pub fn heal_links(&self) {
        self.shared.lock().network.links.clear();
    }

    /// Adds a bottleneck with an empty queue to the directed link between two nodes.
    pub fn set_capacity(&self, from: NodeNumber, to: NodeNumber, capacity: Capacity) {
        let bottleneck = capacity::Bottleneck::new(capacity);
        self.shared.lock().network.bottlenecks.insert((from, to), bottleneck);
    }

    /// Removes the bottlenecks of all links.
    pub fn widen_links(&self) {
        self.shared.lock().network.bottlenecks.clear();
    }

    /// Returns the effects of the bottlenecks so far.
    pub fn capacity_hits(&self) -> CapacityHits {
        self.shared.lock().network.capacity_hits
    }

    /// Moves a socket, like a NAT that lost its state: from now on its address appears as `outside`, and
    /// datagrams to its earlier addresses are lost. The socket itself does not notice.
    pub fn rebind(&self, address: SocketAddr, outside: SocketAddr) {
        self.shared.lock().network.translate(address, outside);
    }

    /// Treats `address` as a virtual one, and moves its socket to a new machine behind it, as when a container is recreated.
    /// Whoever has sent there within 30 s has a stale NAT entry, until that socket pauses for as long. The socket's own
    /// datagrams come from the address of the new machine, unless they answer a flow to the virtual one.
    #[doc(hidden)]
    pub fn recreate_behind_nat(&self, address: SocketAddr) {
        let mut state = self.shared.lock();
        let now = state.executor.now();
        state.network.middleboxes.recreate(now, address);
    }

    /// Lets the NAT entry from `source` to `destination` lead to the socket at `other` for good, as if that had got the machine
    /// of a stale entry.
    #[doc(hidden)]
    pub fn mislead(&self, source: SocketAddr, destination: SocketAddr, other: SocketAddr) {
        let mut state = self.shared.lock();
        state.network.middleboxes.mislead(source, destination, other);
    }

    /// Sets the nodes whose network cards drop every batch of datagrams.
    #[doc(hidden)]
    pub fn drop_batches(&self, nodes: impl IntoIterator<Item = NodeNumber>) {
        self.shared.lock().network.middleboxes.dropping_batches = nodes.into_iter().collect();
    }

    /// Sets the nodes whose sends fail, as under a rule of the local firewall.
    #[doc(hidden)]
    pub fn fail_sends(&self, nodes: impl IntoIterator<Item = NodeNumber>) {
        self.shared.lock().network.middleboxes.failing_sends = nodes.into_iter().collect();
    }

    /// Returns the effects of the middleboxes so far.
    #[doc(hidden)]
    pub fn middlebox_hits(&self) -> MiddleboxHits {
        self.shared.lock().network.middleboxes.hits
    }

    /// Returns the number of datagrams that link faults have hit so far.
    pub fn fault_hits(&self) -> FaultHits {
        self.shared.lock().network.hits
    }

    /// Returns the virtual time since the start of the world.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.shared.lock().executor.now())
    }

    /// Returns a generator derived from the world's own one, for the plan of a test.
    pub fn fork_random(&self) -> SeededRandom {
        self.shared.lock().random.fork()
    }

    /// Runs the world until `future`, a task of the observer, is done.
    ///
    /// # Panics
    /// Panics if no event is left and the future is not done, or if a task panicked.
    pub fn run<F>(&self, future: F) -> F::Output
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let runtime = self.observer();
        let mut task = runtime.spawn("observer", future);
        executor::run(&self.shared, &mut task)
    }

    /// Returns the runtime of the observer, whose clock is virtual time itself.
    pub fn observer(&self) -> Runtime {
        let mut state = self.shared.lock();
        let State { executor, random, .. } = &mut *state;
        if executor.generation(OBSERVER).is_none() {
            executor.start(OBSERVER, random);
        }
        self.runtime_in(executor, OBSERVER)
    }

    /// Returns the hash of all events so far, and their number.
    pub fn trace_hash(&self) -> (u64, u64) {
        let state = self.shared.lock();
        (state.trace.hash(), state.trace.count())
    }

    /// Passes every later event to `sink` as a line of text.
    pub fn print_trace(&self, sink: impl FnMut(&str) + Send + 'static) {
        self.shared.lock().trace.set_sink(Box::new(sink));
    }
}

#[cfg(test)]
mod tests;
