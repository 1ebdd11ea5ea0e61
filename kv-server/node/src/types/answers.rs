//! Memory for answers, from the moment that their values are loaded until their bytes have left.
//!
//! Code that loads values holds a [`Reservation`] for them until it hands the encoded answer to the HTTP server. The HTTP server then
//! charges the bytes themselves ([`Reader::charge`]). A reservation waits for memory. A charge never does, and delays
//! later reservations instead.
//!
//! Each connection is one [`Reader`]. These rules keep memory available for those that take their answers:
//! - The last quarter is for small answers.
//! - A reader that holds much gets more only while as much stays free.
//! - Free memory goes first to the reader that holds least, and then to the one that took its last answer soonest.
//! - While answers wait for memory or exceed it, readers that take nothing are evicted ([`Reader::evicted`]), as few as possible.
//!   A slow reader is not, however long it holds its memory.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::{Notify, oneshot};

pub use self::delivery::{Delivery, LOOK_INTERVAL, stalled_looks};
use self::ledger::{Ledger, Ticket};

mod delivery;
mod ledger;
#[cfg(test)]
mod tests;

/// Maximum size in bytes of a small answer, which does not wait for larger ones.
pub const SMALL_SIZE_MAX: usize = 64 << 10;

/// Memory for the answers of one HTTP server. Clones share it.
#[derive(Clone)]
pub struct AnswerMemory(Arc<Pool>);

struct Pool {
    runtime: Runtime,
    ledger: Mutex<Ledger<Waiter>>,
}

/// Call of [`Reader::reserve`] that waits.
struct Waiter {
    reader: Reader,
    grant: oneshot::Sender<Reservation>,
}

impl AnswerMemory {
    /// Creates a memory of `size` bytes.
    pub fn new(runtime: Runtime, size: usize) -> Self {
        Self(Arc::new(Pool { runtime, ledger: Mutex::new(Ledger::new(size)) }))
    }

    /// Returns the reader for a new connection.
    pub fn reader(&self) -> Reader {
        let signals = Arc::new(Signals::default());
        let id = self.ledger().open(Arc::clone(&signals));
        Reader(Arc::new(Account { memory: self.clone(), id, signals }))
    }

    /// Returns the number of bytes in use.
    pub fn used(&self) -> usize {
        self.ledger().used()
    }

    /// Lowers the memory to `room` bytes, or raises it again up to its size. The largest answer stays the same.
    pub fn set_room(&self, room: usize) {
        self.update(|ledger| ledger.set_room(room));
    }

    /// Changes the ledger, and then serves the waiters that fit.
    fn update<T>(&self, change: impl FnOnce(&mut Ledger<Waiter>) -> T) -> T {
        let mut ledger = self.ledger();
        let result = change(&mut ledger);
        let granted: Vec<_> = std::iter::from_fn(|| ledger.grant_next()).collect();
        let needs_watching = ledger.begin_watching();
        drop(ledger);
        // A room that is not received is given back at once, which needs the lock.
        for (Waiter { reader, grant }, size) in granted {
            let _ = grant.send(Reservation { reader, size });
        }
        if needs_watching {
            self.0.runtime.spawn("stalled readers", self.clone().watch_readers());
        }
        result
    }

    /// Looks for stalled readers as long as memory is short.
    async fn watch_readers(self) {
        loop {
            self.0.runtime.sleep(LOOK_INTERVAL).await;

            // Without the lock, because each measurement is a system call.
            let sending = self.ledger().sending_sockets();
            for batch in sending.chunks(SOCKETS_PER_TURN) {
                for signals in batch {
                    signals.measure();
                }
                tokio::task::yield_now().await;
            }

            if !self.ledger().look_for_stalled() {
                return;
            }
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger<Waiter>> {
        self.0.ledger.lock()
    }
}

/// Receiver of answers: one connection. Clones share it, and may be used on any thread.
#[derive(Clone)]
pub struct Reader(Arc<Account>);

struct Account {
    memory: AnswerMemory,
    id: u64,
    signals: Arc<Signals>,
}

/// State that a connection and the ledger share without the lock.
#[derive(Default)]
struct Signals {
    /// Number of bytes that the socket has accepted or delivered since the client last counted as making progress.
    taken: AtomicU64,
    /// Function that measures the socket, if that is possible.
    probe: OnceLock<Box<dyn Fn() -> Delivery + Send + Sync>>,
    /// Parts of the last [`Delivery`].
    delivered: AtomicU64,
    is_in_transit: AtomicBool,
    evicted: Notify,
}

impl Signals {
    /// Counts what the socket has delivered. Writes alone would miss that: a full socket accepts none until half of its queue
    /// has left.
    fn measure(&self) {
        let Some(probe) = self.probe.get() else { return };
        let Delivery { size, is_in_transit } = probe();
        let before = self.delivered.fetch_max(size, Ordering::Relaxed);
        self.taken.fetch_add(size.saturating_sub(before), Ordering::Relaxed);
        self.is_in_transit.store(is_in_transit, Ordering::Relaxed);
    }
}

impl Reader {
    /// Returns a reader that never waits, for answers that do not leave the process.
    pub fn unlimited(runtime: Runtime) -> Self {
        AnswerMemory::new(runtime, usize::MAX / 2).reader()
    }

    /// Returns the size in bytes of the largest room.
    pub fn size_max(&self) -> usize {
        self.0.memory.ledger().size_max()
    }

    /// Reserves `size` bytes if that needs no waiting.
    pub fn try_reserve(&self, size: usize) -> Option<Reservation> {
        let mut reservation = Reservation { reader: self.clone(), size: 0 };
        reservation.try_grow(size).then_some(reservation)
    }

    /// Waits until `size` bytes are free. The caller must not hold another room meanwhile: two such callers could
    /// wait for each other.
    ///
    /// # Errors
    /// Fails at once if `size` is above [`Reader::size_max`].
    pub async fn reserve(&self, size: usize) -> Result<Reservation, TooLarge> {
        if let Some(reservation) = self.try_reserve(size) {
            return Ok(reservation);
        }
        let size_max = self.size_max();
        if size > size_max {
            return Err(TooLarge { size, size_max });
        }
        let (grant, granted) = oneshot::channel();
        let waiter = Waiter { reader: self.clone(), grant };
        let now = self.0.memory.0.runtime.now();
        let ticket = self.0.memory.update(|ledger| ledger.enqueue(self.0.id, size, now, waiter));
        let _guard = QueueGuard { reader: self, ticket };
        Ok(granted.await.expect("a waiter is dropped only with its place"))
    }

    /// Charges bytes that are ready to be sent, until the result and all slices of it are dropped.
    pub fn charge(&self, bytes: Bytes) -> Bytes {
        self.0.memory.update(|ledger| ledger.begin_sending(self.0.id, bytes.len()));
        let since = (bytes.len() > SMALL_SIZE_MAX).then(|| self.0.memory.0.runtime.now());
        Bytes::from_owner(Sending { reader: self.clone(), bytes, since })
    }

    /// Notes that the connection has accepted `size` bytes.
    pub fn note_taken(&self, size: usize) {
        self.0.signals.taken.fetch_add(size as u64, Ordering::Relaxed);
    }

    /// Sets the function that measures the socket of the connection while memory is short.
    pub fn set_probe(&self, probe: impl Fn() -> Delivery + Send + Sync + 'static) {
        let is_first = self.0.signals.probe.set(Box::new(probe)).is_ok();
        debug_assert!(is_first, "a connection has one socket");
    }

    /// Completes when the connection must be closed, because it does not take its answers and others need the memory.
    pub async fn evicted(&self) {
        self.0.signals.evicted.notified().await;
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reader({})", self.0.id)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.memory.ledger().close(self.id);
    }
}

/// Memory for values that are being loaded or encoded. Dropping it gives the memory back.
#[derive(Debug)]
#[must_use]
pub struct Reservation {
    reader: Reader,
    size: usize,
}

impl Reservation {
    /// Returns the size in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Adds `more` bytes if that needs no waiting. Returns whether it did.
    pub fn try_grow(&mut self, more: usize) -> bool {
        let Account { memory, id, .. } = &*self.reader.0;
        let is_granted = memory.update(|ledger| ledger.try_take(*id, self.size, more));
        if is_granted {
            self.size += more;
        }
        is_granted
    }

    /// Gives back all bytes above `size`.
    pub fn shrink_to(&mut self, size: usize) {
        if size < self.size {
            let Account { memory, id, .. } = &*self.reader.0;
            let freed = self.size - size;
            self.size = size;
            memory.update(|ledger| ledger.give_back(*id, freed));
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// Error of an answer that must be in memory as a whole, and is larger than all memory for answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the answer needs {} MiB at once, and this node has {} MiB for answers: ask for less, or start it with \
     more --memory",
    self.size.div_ceil(1 << 20), self.size_max >> 20
)]
pub struct TooLarge {
    /// Size of the answer in bytes.
    pub size: usize,
    /// Size of the largest room in bytes.
    pub size_max: usize,
}

/// Position in the queue, which is left when this is dropped.
struct QueueGuard<'a> {
    reader: &'a Reader,
    ticket: Ticket,
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        let Account { memory, id, .. } = &*self.reader.0;
        memory.update(|ledger| ledger.dequeue(*id, self.ticket));
    }
}

/// Owner of bytes that are being sent.
struct Sending {
    reader: Reader,
    bytes: Bytes,
    /// Time of the charge, unless the answer is too small to tell how fast the reader is.
    since: Option<Instant>,
}

impl AsRef<[u8]> for Sending {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        let Account { memory, id, .. } = &*self.reader.0;
        let time = self.since.map(|since| memory.0.runtime.now() - since);
        memory.update(|ledger| ledger.end_sending(*id, self.bytes.len(), time));
    }
}

/// Number of sockets that are measured before other tasks get their turn.
const SOCKETS_PER_TURN: usize = 64;
