//! Use of the memory for answers, and the order of those that wait for it. This module has no I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rpc_core::runtime::Instant;

use super::{SMALL_SIZE_MAX, Signals, stalled_looks};

/// Holdings of all readers, and their waiters of type `W`.
///
/// `used` is the sum of all holdings, and `order` has the rank of each reader with a waiter.
pub(super) struct Ledger<W> {
    size: usize,
    /// Part of the size that the node can spare now.
    room: usize,
    used: usize,
    readers: BTreeMap<u64, Holding<W>>,
    order: BTreeSet<Rank>,
    /// Number of grants that go to the newest waiter: one for each reader that was evicted. The readers that came
    /// with that one are likely to stall too.
    overtakes: usize,
    /// True while a task looks for stalled readers.
    is_watched: bool,
    next_number: u64,
}

struct Holding<W> {
    /// Bytes in rooms and in answers that are being sent.
    held: usize,
    /// Bytes in answers that are being sent.
    sending: usize,
    /// Time for which the last large answer was held.
    sending_time: Duration,
    /// Number of looks since the reader last made progress.
    stalled_looks: u32,
    waiters: BTreeMap<Ticket, Queued<W>>,
    signals: Arc<Signals>,
}

/// Position among the waiters of one reader. Small answers go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    is_large: bool,
    number: u64,
}

struct Queued<W> {
    size: usize,
    /// Time at which it began to wait, plus the time that its reader is likely to need for it.
    due: Instant,
    waiter: W,
}

/// Position of a reader among those that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    held: usize,
    due: Instant,
    ticket: Ticket,
    reader: u64,
}

impl<W> Holding<W> {
    fn rank(&self, reader: u64) -> Option<Rank> {
        let (&ticket, first) = self.waiters.first_key_value()?;
        Some(Rank { held: self.held, due: first.due, ticket, reader })
    }
}

impl<W> Ledger<W> {
    pub(super) fn new(size: usize) -> Self {
        Self {
            size,
            room: size,
            used: 0,
            readers: BTreeMap::new(),
            order: BTreeSet::new(),
            overtakes: 0,
            is_watched: false,
            next_number: 0,
        }
    }

    pub(super) fn used(&self) -> usize {
        self.used
    }

    pub(super) fn set_room(&mut self, room: usize) {
        self.room = room.min(self.size);
    }

    /// Returns the number of bytes that large answers may use.
    pub(super) fn size_max(&self) -> usize {
        self.size / 4 * 3
    }

    /// Adds a reader, and returns its id.
    pub(super) fn open(&mut self, signals: Arc<Signals>) -> u64 {
        self.next_number += 1;
        let holding = Holding {
            held: 0,
            sending: 0,
            sending_time: SENDING_TIME_UNKNOWN,
            stalled_looks: 0,
            waiters: BTreeMap::new(),
            signals,
        };
        self.readers.insert(self.next_number, holding);
        self.next_number
    }

    pub(super) fn close(&mut self, reader: u64) {
        let holding = self.readers.remove(&reader);
        debug_assert!(holding.is_some_and(|it| it.held == 0 && it.waiters.is_empty()));
    }

    /// Adds `more` bytes to a room of `size` bytes, if they fit and no waiter comes first.
    pub(super) fn try_take(&mut self, reader: u64, size: usize, more: usize) -> bool {
        let is_large = size.saturating_add(more) > SMALL_SIZE_MAX;
        let held = self.readers[&reader].held;
        let is_first = !is_large || self.order.first().is_none_or(|first| held < first.held);
        let is_granted = is_first && self.fits(held, more, is_large);
        if is_granted {
            self.change(reader, |holding| holding.held += more);
        }
        is_granted
    }

    pub(super) fn give_back(&mut self, reader: u64, size: usize) {
        self.change(reader, |holding| holding.held -= size);
    }

    pub(super) fn begin_sending(&mut self, reader: u64, size: usize) {
        self.change(reader, |holding| {
            holding.held += size;
            holding.sending += size;
        });
    }

    /// Gives back the bytes of an answer. `time` is the time for which they were held, if it was measured.
    pub(super) fn end_sending(&mut self, reader: u64, size: usize, time: Option<Duration>) {
        self.change(reader, |holding| {
            holding.held -= size;
            holding.sending -= size;
            holding.sending_time = time.unwrap_or(holding.sending_time).min(SENDING_TIME_MAX);
            if holding.sending == 0 {
                holding.stalled_looks = 0;
            }
        });
    }

    pub(super) fn enqueue(&mut self, reader: u64, size: usize, now: Instant, waiter: W) -> Ticket {
        self.next_number += 1;
        let ticket = Ticket { is_large: size > SMALL_SIZE_MAX, number: self.next_number };
        self.change(reader, |holding| {
            holding.waiters.insert(ticket, Queued { size, due: now + holding.sending_time, waiter });
        });
        ticket
    }

    /// Removes a waiter. Returns `None` if it was served.
    pub(super) fn dequeue(&mut self, reader: u64, ticket: Ticket) -> Option<W> {
        self.change(reader, |holding| holding.waiters.remove(&ticket)).map(|queued| queued.waiter)
    }

    /// Takes the bytes for the next waiter if they fit, and returns it with their number.
    pub(super) fn grant_next(&mut self) -> Option<(W, usize)> {
        let Some(&first) = self.order.first() else {
            self.overtakes = 0;
            return None;
        };
        let next = if self.overtakes > 0 { self.newest_with(first.held)? } else { first };
        let size = self.readers[&next.reader].waiters[&next.ticket].size;
        if !self.fits(next.held, size, next.ticket.is_large) {
            return None;
        }
        self.overtakes = self.overtakes.saturating_sub(1);
        self.change(next.reader, |holding| {
            holding.held += size;
            holding.waiters.remove(&next.ticket).map(|queued| (queued.waiter, size))
        })
    }

    /// Returns the reader that began to wait last among those that hold `held` bytes, which is the least.
    fn newest_with(&self, held: usize) -> Option<Rank> {
        self.order.iter().take_while(|rank| rank.held == held).max_by_key(|rank| rank.ticket.number).copied()
    }

    /// Returns whether a reader that holds `held` bytes may have `size` more.
    fn fits(&self, held: usize, size: usize, is_large: bool) -> bool {
        // One answer may exceed the room, or the largest ones would never be sent. Other readers still get a small one.
        let limit = match is_large {
            true if self.used <= self.room / 2 => self.size_max(),
            true => self.room / 4 * 3,
            false if held == 0 => self.size,
            false => self.room,
        };
        let Some(free) = limit.checked_sub(self.used.saturating_add(size)) else { return false };
        !is_large || held <= MODEST_SIZE_MAX || held + size <= free
    }

    /// Returns whether a task must begin to call [`Ledger::look_for_stalled`].
    pub(super) fn begin_watching(&mut self) -> bool {
        let must_begin = !self.is_watched && self.is_short();
        self.is_watched |= must_begin;
        must_begin
    }

    /// Returns the signals of the readers that hold answers, and whose sockets can be measured.
    pub(super) fn sending_sockets(&self) -> Vec<Arc<Signals>> {
        let is_due = |holding: &&Holding<W>| holding.sending > 0 && holding.signals.probe.get().is_some();
        self.readers.values().filter(is_due).map(|holding| Arc::clone(&holding.signals)).collect()
    }

    /// Evicts readers that have made no progress for several looks, as far as their memory is needed. Returns whether further
    /// looks are needed.
    pub(super) fn look_for_stalled(&mut self) -> bool {
        self.is_watched = self.is_short();
        let mut needed = self.needed();
        let mut stalled = Vec::new();
        for holding in self.readers.values_mut().filter(|holding| holding.sending > 0) {
            if !self.is_watched || holding.signals.taken.load(Ordering::Relaxed) >= PROGRESS_SIZE_MIN {
                holding.signals.taken.store(0, Ordering::Relaxed);
                holding.stalled_looks = 0;
                continue;
            }
            holding.stalled_looks += 1;
            if holding.stalled_looks >= stalled_looks(holding.signals.is_in_transit.load(Ordering::Relaxed)) {
                stalled.push(holding);
            }
        }

        // A slow reader makes progress now and then, so it comes after those that have stopped.
        stalled.sort_by_key(|holding| Reverse((holding.stalled_looks, holding.held)));
        for holding in stalled {
            if needed == 0 {
                break;
            }
            needed = needed.saturating_sub(holding.held);
            holding.signals.evicted.notify_one();
            holding.stalled_looks = 0;
            self.overtakes += 1;
        }
        self.is_watched
    }

    /// Returns the number of bytes that must become free: for all waiters, or else for charges beyond the size.
    fn needed(&self) -> usize {
        if self.order.is_empty() {
            return self.used.saturating_sub(self.size);
        }
        let waiters = self.order.iter().flat_map(|rank| self.readers[&rank.reader].waiters.values());
        let wanted = waiters.fold(self.used, |sum, queued| sum.saturating_add(queued.size));
        // A waiter may also be held back because its reader has much already.
        wanted.saturating_sub(self.room / 4 * 3).max(1)
    }

    fn is_short(&self) -> bool {
        !self.order.is_empty() || self.used > self.room / 2
    }

    /// Changes a holding, and with it the sum and the order.
    fn change<T>(&mut self, reader: u64, change: impl FnOnce(&mut Holding<W>) -> T) -> T {
        let holding = self.readers.get_mut(&reader).expect("a reader is closed when nothing refers to it");
        if let Some(rank) = holding.rank(reader) {
            self.order.remove(&rank);
        }
        self.used -= holding.held;
        let result = change(holding);
        self.used += holding.held;
        self.order.extend(holding.rank(reader));
        debug_assert!(holding.sending <= holding.held);
        result
    }
}

/// Maximum number of bytes that a reader may hold and still take all free memory for one answer.
const MODEST_SIZE_MAX: usize = 1 << 20;
/// Number of bytes that count as progress. One full packet is enough, but not the pings of HTTP/2 beside a stalled stream.
const PROGRESS_SIZE_MIN: u64 = 1 << 10;
/// Time that a new reader is expected to need for a large answer.
const SENDING_TIME_UNKNOWN: Duration = Duration::from_secs(1);
/// Maximum time by which faster readers may overtake a slow one.
const SENDING_TIME_MAX: Duration = Duration::from_secs(30);
