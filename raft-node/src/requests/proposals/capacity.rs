//! Limits for proposals: their number, their total size, and the order in which large ones are logged.
//!
//! Large writes wait here for their turn. A write in this queue can still be refused, while the outcome of a
//! write that is late in the log is unknown. While many bytes are held, further large requests wait at their
//! senders.
//!
//! A small write waits for all large ones that are in the log before it. So while there are small writes, large
//! ones get half of the room.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::config::Limits;
use crate::outcome::NodeRefusal;

/// Limits for the proposals of one node.
pub(crate) struct Capacity {
    runtime: Runtime,
    limits: Limits,
    held: Mutex<Held>,
    /// Permits for large writes in the log, held until they are answered. One permit per [`PLACE_SIZE`]
    /// bytes.
    log: Semaphore,
    log_size: usize,
    /// Estimate of the time that large writes recently took from their turn to their answer, in microseconds.
    /// It follows the slow ones.
    log_time_us: AtomicU64,
    on_full: OnceLock<OnFull>,
}

/// Function that makes the senders of large requests wait or continue.
type OnFull = Box<dyn Fn(Waiting) + Send + Sync>;

/// Senders whose large requests must wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Waiting {
    #[default]
    None,
    Clients,
    /// Clients, and nodes that forward their commands.
    All,
}

/// Admitted proposals that are not answered yet.
#[derive(Debug, Default)]
struct Held {
    count: usize,
    bytes: usize,
    /// The user of the node holds many requests that are not proposed yet.
    has_backlog: bool,
    waiting: Waiting,
    /// Time until which further small writes are expected.
    small_until: Instant,
}

impl Capacity {
    pub(crate) fn new(runtime: Runtime, limits: Limits) -> Self {
        let log_size = (limits.proposal_bytes_max / 4).min(LOG_SIZE_MAX).div_ceil(PLACE_SIZE);
        Self {
            runtime,
            limits,
            held: Mutex::default(),
            log: Semaphore::new(log_size),
            log_size,
            log_time_us: AtomicU64::new(0),
            on_full: OnceLock::new(),
        }
    }

    /// Sets the function that makes senders wait. Only the first call has an effect.
    pub(crate) fn on_full(&self, on_full: impl Fn(Waiting) + Send + Sync + 'static) {
        let _ = self.on_full.set(Box::new(on_full));
    }

    /// Makes the large requests of clients wait even if few proposals are held, or ends that.
    pub(crate) fn set_backlog(&self, has_backlog: bool) {
        let mut held = self.lock();
        held.has_backlog = has_backlog;
        self.look_at(&mut held);
    }

    /// Returns whether no proposal is held.
    pub(crate) fn is_empty(&self) -> bool {
        self.count() == 0
    }

    /// Returns the number of proposals that are held.
    pub(crate) fn count(&self) -> usize {
        self.lock().count
    }

    /// Admits a proposal of `size` bytes.
    ///
    /// # Errors
    /// [`NodeRefusal::TooLarge`], or [`NodeRefusal::Busy`] if the limit for the number or size of proposals
    /// is reached.
    pub(crate) fn admit(&self, size: usize) -> Result<Admitted<'_>, NodeRefusal> {
        let Limits { body_size_max, proposals_max, proposal_bytes_max } = self.limits;
        if size > body_size_max {
            return Err(NodeRefusal::TooLarge { size, max: body_size_max });
        }
        let mut held = self.lock();
        if held.count >= proposals_max || held.bytes + size > proposal_bytes_max {
            return Err(NodeRefusal::Busy);
        }
        held.count += 1;
        held.bytes += size;
        self.look_at(&mut held);
        Ok(Admitted { capacity: self, size })
    }

    /// Waits for the turn of a write of `size` bytes. Small writes do not wait.
    ///
    /// # Errors
    /// [`NodeRefusal::Busy`] if its turn comes too late to commit it before `deadline`, even if that takes
    /// twice as long as for the last ones.
    pub(crate) async fn turn(&self, size: usize, deadline: Instant) -> Result<Option<Turn<'_>>, NodeRefusal> {
        if size < LARGE_SIZE_MIN {
            self.lock().small_until = self.runtime.now() + SMALL_WRITES_TIME;
            return Ok(None);
        }
        let mut count = size.div_ceil(PLACE_SIZE).min(self.log_size);
        if self.runtime.now() < self.lock().small_until {
            // Two writes still fit, so that one is sent while the other is synced.
            count = (2 * count).min(self.log_size / 2).max(count);
        }
        let count = count as u32;
        let turn = |place| Turn { capacity: self, begun: self.runtime.now(), _place: place };
        if let Ok(place) = self.log.try_acquire_many(count) {
            return Ok(Some(turn(place)));
        }
        let place = self.runtime.timeout_at(deadline, self.log.acquire_many(count)).await;
        let turn = place.ok().and_then(Result::ok).map(turn).ok_or(NodeRefusal::Busy)?;
        if deadline - turn.begun < Duration::from_micros(self.log_time_us.load(Ordering::Relaxed)) * 2 {
            return Err(NodeRefusal::Busy);
        }
        Ok(Some(turn))
    }

    /// Makes senders wait or continue, if that has changed.
    fn look_at(&self, held: &mut Held) {
        let waiting = if held.bytes >= self.limits.proposal_bytes_max / 4 {
            Waiting::All
        } else if held.has_backlog {
            Waiting::Clients
        } else {
            Waiting::None
        };
        if waiting != held.waiting {
            held.waiting = waiting;
            if let Some(on_full) = self.on_full.get() {
                on_full(waiting);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Held> {
        self.held.lock()
    }
}

/// Admitted proposal.
pub(crate) struct Admitted<'a> {
    capacity: &'a Capacity,
    size: usize,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut held = self.capacity.lock();
        held.count -= 1;
        held.bytes -= self.size;
        self.capacity.look_at(&mut held);
    }
}

/// Turn of a large write, with its permits.
pub(crate) struct Turn<'a> {
    capacity: &'a Capacity,
    begun: Instant,
    _place: SemaphorePermit<'a>,
}

impl Turn<'_> {
    /// Ends the turn of a write that was answered.
    pub(crate) fn end(self) {
        let took = u64::try_from((self.capacity.runtime.now() - self.begun).as_micros()).unwrap_or(u64::MAX);
        let before = self.capacity.log_time_us.load(Ordering::Relaxed);
        self.capacity.log_time_us.store(took.max(before / 8 * 7), Ordering::Relaxed);
    }
}

/// Minimum size in bytes of a write that waits for its turn.
pub(super) const LARGE_SIZE_MIN: usize = 16 << 10;
/// Maximum total size in bytes of large writes in the log. The log keeps as many bytes in memory for the
/// followers.
const LOG_SIZE_MAX: usize = 4 << 20;
/// Time after a small write in which further ones are expected.
const SMALL_WRITES_TIME: Duration = Duration::from_secs(1);
/// Size in bytes that one permit covers.
const PLACE_SIZE: usize = 1 << 10;

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};

    use rpc_core::sim::World;

    use super::*;

    const MIB: usize = 1 << 20;

    fn capacity(world: &World) -> Capacity {
        Capacity::new(world.observer(), Limits { proposal_bytes_max: 8 * MIB, ..Limits::default() })
    }

    #[test]
    fn senders_wait_from_a_quarter_on_and_what_comes_all_the_same_is_refused_at_the_limit() {
        let (world, reported) = (World::new(1), Arc::new(Mutex::new(Vec::new())));
        let (capacity, telling) = (capacity(&world), Arc::clone(&reported));
        capacity.on_full(move |waiting| telling.lock().push(waiting));
        let mut held: Vec<_> = (0..8).map(|_| capacity.admit(MIB).unwrap()).collect();
        assert_eq!(capacity.admit(1).err(), Some(NodeRefusal::Busy));
        held.truncate(2);
        assert_eq!(*reported.lock(), [Waiting::All]);
        capacity.set_backlog(true);
        held.pop();
        capacity.set_backlog(false);
        assert_eq!(*reported.lock(), [Waiting::All, Waiting::Clients, Waiting::None]);
        assert!(!capacity.is_empty());
        held.pop();
        assert!(capacity.is_empty());
    }

    fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn large_writes_get_half_of_the_room_while_there_are_small_ones() {
        let world = World::new(3);
        let capacity = capacity(&world);
        let clock = world.observer();
        world.run(async move {
            let deadline = clock.now() + Duration::from_secs(60);
            let count_turns = || {
                let turn = || match poll(pin!(capacity.turn(MIB / 8, deadline))) {
                    Poll::Ready(turn) => turn.unwrap(),
                    Poll::Pending => None,
                };
                std::iter::from_fn(turn).collect::<Vec<_>>().len()
            };
            assert_eq!(count_turns(), 16);
            capacity.turn(100, deadline).await.unwrap();
            assert_eq!(count_turns(), 8);
            clock.sleep(SMALL_WRITES_TIME).await;
            assert_eq!(count_turns(), 16);
        });
    }

    #[test]
    fn large_writes_take_turns_and_one_that_would_be_late_is_refused_while_small_ones_pass() {
        let world = World::new(2);
        let capacity = capacity(&world);
        let clock = world.observer();
        world.run(async move {
            let (soon, later) = (clock.now() + Duration::from_secs(1), clock.now() + Duration::from_secs(3));
            let first = capacity.turn(2 * MIB, soon).await.unwrap().unwrap();
            assert!(capacity.turn(LARGE_SIZE_MIN - 1, soon).await.unwrap().is_none());
            let (mut late, mut next) = (pin!(capacity.turn(MIB, soon)), pin!(capacity.turn(MIB, later)));
            assert!(poll(late.as_mut()).is_pending() && poll(next.as_mut()).is_pending());
            clock.sleep(Duration::from_millis(600)).await;
            first.end();
            // A write takes 600 ms in the log, and this one has only 400 ms left. The next one has 2.4 s.
            assert!(matches!(poll(late.as_mut()), Poll::Ready(Err(NodeRefusal::Busy))));
            assert!(matches!(poll(next.as_mut()), Poll::Ready(Ok(Some(_)))));
        });
    }
}
