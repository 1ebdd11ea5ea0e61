//! Memory of the kernel's socket buffers, which counts against the limit of a container under cgroup v2.
//!
//! Sockets may use what the shares of the [`Budget`] leave free, and take nothing from them. So no request is refused for them.
//! Each write is charged at once, and the kernel is asked for the real use only when the charges have become large:
//!
//! | charges | effect |
//! | --- | --- |
//! | up to half of the limit | none |
//! | above half | the sockets are measured four times per second |
//! | above the limit | a socket gets further bytes only up to a small queue, and the longest stalled connections are closed |

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use kv_server_node::types::answers;
use kv_server_node::types::answers::{Delivery, LOOK_INTERVAL};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::SetOnce;

use super::budget::Budget;

/// Number of bytes that each socket may have in its queue, however short the memory is.
pub(crate) const QUEUE_SIZE_MIN: usize = 16 << 10;
/// Number of sockets that are measured before other tasks get their turn.
const SOCKETS_PER_TURN: usize = 64;

/// Buffers of one socket, as the kernel reports them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Buffers {
    /// Number of bytes that were written, and that the peer has not acknowledged.
    pub(crate) queued: usize,
    /// Memory in bytes that these take.
    pub(crate) output_size: usize,
    /// Memory in bytes of what has arrived, and was not read.
    pub(crate) input_size: usize,
    /// The peer has room for queued bytes, so they wait only for the network.
    pub(crate) is_in_transit: bool,
}

/// Function that measures one socket.
pub(crate) type Probe = Box<dyn Fn() -> Buffers + Send + Sync>;

/// Memory of the sockets of one port. Clones share it.
#[derive(Clone)]
pub(crate) struct SocketMemory(Arc<Pool>);

struct Pool {
    budget: Budget,
    /// Sum of the charges of all sockets, and its limit at the last look.
    used: AtomicUsize,
    limit: AtomicUsize,
    registry: Mutex<Registry>,
}

#[derive(Default)]
struct Registry {
    sockets: BTreeMap<u64, Weak<SocketCharge>>,
    next_id: u64,
    /// True while a task looks at the sockets.
    is_watched: bool,
}

/// Charge for the buffers of one socket.
pub(crate) struct SocketCharge {
    pool: Arc<Pool>,
    id: u64,
    probe: Probe,
    state: Mutex<State>,
    evicted: SetOnce<()>,
}

#[derive(Default)]
struct State {
    /// Last measurement, plus all that was written since then.
    buffers: Buffers,
    written: u64,
    read: u64,
    /// The last read has found nothing, so the port reads whatever arrives next.
    awaits_input: bool,
    /// Number of bytes that were delivered or read up to the last look.
    progress: u64,
    stalled_looks: u32,
}

impl SocketMemory {
    pub(crate) fn new(budget: Budget) -> Self {
        let limit = AtomicUsize::new(budget.spare());
        Self(Arc::new(Pool { budget, used: AtomicUsize::new(0), limit, registry: Mutex::default() }))
    }

    /// Returns the charge of a new socket.
    pub(crate) fn add(&self, probe: Probe) -> Arc<SocketCharge> {
        let mut registry = lock(&self.0.registry);
        registry.next_id += 1;
        let id = registry.next_id;
        let pool = Arc::clone(&self.0);
        let socket =
            Arc::new(SocketCharge { pool, id, probe, state: Mutex::default(), evicted: SetOnce::new() });
        registry.sockets.insert(id, Arc::downgrade(&socket));

        if !registry.is_watched {
            registry.is_watched = true;
            self.0.budget.runtime().spawn("socket buffers", Arc::clone(&self.0).watch());
        }
        socket
    }
}

impl Pool {
    fn is_full(&self) -> bool {
        self.used.load(Relaxed) > self.limit.load(Relaxed)
    }

    fn is_short(&self) -> bool {
        self.used.load(Relaxed) > self.limit.load(Relaxed) / 2
    }

    /// Looks at the sockets as long as there are any.
    async fn watch(self: Arc<Self>) {
        loop {
            self.budget.runtime().sleep(LOOK_INTERVAL).await;
            let sockets: Vec<_> = {
                let mut registry = lock(&self.registry);
                if registry.sockets.is_empty() {
                    registry.is_watched = false;
                    return;
                }
                registry.sockets.values().filter_map(Weak::upgrade).collect()
            };

            self.limit.store(self.budget.spare(), Relaxed);
            let is_short = self.is_short();
            let due = sockets.iter().filter(|socket| lock(&socket.state).needs_look(is_short));
            for batch in due.collect::<Vec<_>>().chunks(SOCKETS_PER_TURN) {
                for socket in batch {
                    socket.look();
                }
                tokio::task::yield_now().await;
            }
            if self.is_full() {
                self.evict_stalled(&sockets);
            }
        }
    }

    /// Evicts no more sockets than it takes to free a quarter of the limit.
    fn evict_stalled(&self, sockets: &[Arc<SocketCharge>]) {
        let mut stalled = Vec::new();
        let mut input_size = 0;
        for socket in sockets {
            let State { buffers, stalled_looks, .. } = *lock(&socket.state);
            input_size += buffers.input_size;
            if stalled_looks >= answers::stalled_looks(buffers.is_in_transit) {
                stalled.push((socket, buffers, stalled_looks));
            }
        }
        stalled.sort_by_key(|(_, buffers, looks)| {
            (buffers.queued == 0, Reverse(*looks), Reverse(buffers.size()))
        });

        let limit = self.limit.load(Relaxed);
        let mut used = self.used.load(Relaxed);
        for (socket, buffers, _) in stalled {
            // Input alone is mostly a write that waits for its turn. It does not give way to anything but other input.
            let is_needed = if buffers.queued > 0 { used > limit / 4 * 3 } else { input_size > limit };
            if is_needed {
                // It may be evicted already, and about to close.
                let _ = socket.evicted.set(());
                used = used.saturating_sub(buffers.size());
                input_size -= buffers.input_size;
            }
        }
    }
}

impl SocketCharge {
    /// Returns the number of bytes that may be written now.
    pub(crate) fn allowance(&self) -> usize {
        if !self.pool.is_full() {
            return usize::MAX;
        }
        // Most of what a healthy client was charged has left by now.
        let queued = self.queued();
        if self.pool.is_full() { QUEUE_SIZE_MIN.saturating_sub(queued) } else { usize::MAX }
    }

    pub(crate) fn note_written(&self, size: usize) {
        let mut state = lock(&self.state);
        state.written += size as u64;
        state.buffers.queued += size;
        state.buffers.output_size += size;
        self.pool.used.fetch_add(size, Relaxed);
    }

    /// Notes the number of bytes that a read has returned; `None` if it waits.
    pub(crate) fn note_read(&self, size: Option<usize>) {
        let mut state = lock(&self.state);
        state.read += size.unwrap_or(0) as u64;
        state.awaits_input = size.is_none();
    }

    /// Returns whether more than [`QUEUE_SIZE_MIN`] bytes have not reached the peer.
    pub(crate) fn has_long_queue(&self) -> bool {
        let may_be_long = lock(&self.state).buffers.queued > QUEUE_SIZE_MIN;
        may_be_long && self.queued() > QUEUE_SIZE_MIN
    }

    /// Measures how far the written bytes have come.
    pub(crate) fn delivery(&self) -> Delivery {
        let state = self.measure();
        Delivery { size: state.delivered(), is_in_transit: state.buffers.is_in_transit }
    }

    /// Returns whether the memory of this socket is needed as soon as its connection ends.
    pub(crate) fn is_needed(&self) -> bool {
        self.evicted.initialized() || self.pool.is_short() && self.has_long_queue()
    }

    /// Completes when the connection must be closed, because it is stalled and the sockets take too much memory.
    pub(crate) async fn evicted(&self) {
        self.evicted.wait().await;
    }

    fn queued(&self) -> usize {
        self.measure().buffers.queued
    }

    fn look(&self) {
        let mut state = self.measure();
        let progress = state.delivered() + state.read;
        let is_stalled = progress <= state.progress && state.buffers.size() > 0;
        state.stalled_looks = if is_stalled { state.stalled_looks + 1 } else { 0 };
        state.progress = progress;
    }

    /// Replaces the charge by the real use.
    fn measure(&self) -> MutexGuard<'_, State> {
        // Under the lock, so that a write in the meantime is charged afterwards.
        let mut state = lock(&self.state);
        let buffers = (self.probe)();
        self.pool.used.fetch_add(buffers.size(), Relaxed);
        self.pool.used.fetch_sub(state.buffers.size(), Relaxed);
        state.buffers = buffers;
        state
    }
}

impl Drop for SocketCharge {
    fn drop(&mut self) {
        self.pool.used.fetch_sub(lock(&self.state).buffers.size(), Relaxed);
        lock(&self.pool.registry).sockets.remove(&self.id);
    }
}

impl State {
    /// Input is not charged as it arrives, so a socket that the port does not read is always measured.
    fn needs_look(&self, is_short: bool) -> bool {
        !self.awaits_input || self.buffers.input_size > 0 || is_short && self.buffers.output_size > 0
    }

    fn delivered(&self) -> u64 {
        self.written.saturating_sub(self.buffers.queued as u64)
    }
}

impl Buffers {
    fn size(self) -> usize {
        self.output_size + self.input_size
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use rpc_core::runtime::Runtime;
    use rpc_core::sim::World;

    use super::*;

    const MIB: usize = 1 << 20;

    /// Socket whose buffers the test sets.
    struct Fake {
        charge: Arc<SocketCharge>,
        buffers: Arc<Mutex<Buffers>>,
    }

    impl Fake {
        fn new(memory: &SocketMemory) -> Self {
            let buffers = Arc::<Mutex<Buffers>>::default();
            let probed = Arc::clone(&buffers);
            let charge = memory.add(Box::new(move || *lock(&probed)));
            charge.note_read(None);
            Self { charge, buffers }
        }

        fn holding(memory: &SocketMemory, size: usize) -> Self {
            let fake = Self::new(memory);
            fake.charge.note_written(size);
            fake.keep(size);
            fake
        }

        /// Delivers all but `size` bytes.
        fn keep(&self, size: usize) {
            *lock(&self.buffers) = Buffers { queued: size, output_size: size, ..Buffers::default() };
        }

        fn is_evicted(&self) -> bool {
            self.charge.evicted().now_or_never().is_some()
        }
    }

    /// Runs `test` in virtual time, with 16 MiB for the sockets.
    fn run<F: Future<Output = ()> + Send + 'static>(test: impl FnOnce(SocketMemory, Runtime) -> F) {
        let world = World::new(1);
        world.run(test(SocketMemory::new(Budget::new(world.observer(), 16 * MIB)), world.observer()));
    }

    #[test]
    fn within_the_limit_nothing_is_slowed_or_closed() {
        run(|memory, runtime| async move {
            let stalled = Fake::holding(&memory, 10 * MIB);
            let distant = Fake::holding(&memory, 4 * MIB);
            for _ in 0..100 {
                assert_eq!(distant.charge.allowance(), usize::MAX);
                distant.charge.note_written(4 * MIB);
                runtime.sleep(Duration::from_millis(100)).await;
            }
            assert!(!stalled.is_evicted() && !distant.is_evicted());
        });
    }

    #[test]
    fn above_the_limit_only_as_many_stalled_sockets_are_closed_as_needed() {
        run(|memory, runtime| async move {
            let idle = Fake::new(&memory);
            let slow = Fake::holding(&memory, 2 * MIB);
            let stalled: Vec<_> = (0..16).map(|_| Fake::holding(&memory, MIB)).collect();
            assert_eq!((stalled[0].charge.allowance(), idle.charge.allowance()), (0, QUEUE_SIZE_MIN));

            for second in 1..=5 {
                runtime.sleep(Duration::from_secs(1)).await;
                slow.keep(2 * MIB - second);
            }
            assert!(!idle.is_evicted() && !slow.is_evicted());
            let kept: Vec<_> = stalled.into_iter().filter(|socket| !socket.is_evicted()).collect();
            assert_eq!(kept.len(), 10);
            assert_eq!(slow.charge.allowance(), usize::MAX);
        });
    }

    #[test]
    fn a_socket_that_waits_for_the_network_gets_more_time() {
        run(|memory, runtime| async move {
            let distant = Fake::holding(&memory, 17 * MIB);
            lock(&distant.buffers).is_in_transit = true;
            runtime.sleep(Duration::from_secs(9)).await;
            assert!(!distant.is_evicted());
            runtime.sleep(Duration::from_secs(2)).await;
            assert!(distant.is_evicted());
        });
    }

    #[test]
    fn an_upload_that_waits_gives_way_only_to_other_uploads() {
        run(|memory, runtime| async move {
            let upload = || {
                let fake = Fake::new(&memory);
                fake.charge.note_read(Some(1));
                lock(&fake.buffers).input_size = 6 * MIB;
                fake
            };
            let mut uploads = vec![upload(), upload()];
            let reader = Fake::holding(&memory, 6 * MIB);
            runtime.sleep(Duration::from_secs(5)).await;
            assert!(reader.is_evicted() && !uploads.iter().any(Fake::is_evicted));

            drop(reader);
            uploads.push(upload());
            runtime.sleep(Duration::from_secs(5)).await;
            assert_eq!(uploads.iter().filter(|socket| socket.is_evicted()).count(), 1);
        });
    }
}
