//! Counts the pauses of the whole process.
//!
//! A task cannot tell them from a task that blocks its thread. So the clock is watched from a thread that does nothing else.

#![expect(clippy::disallowed_methods, reason = "this is a part of the driver that hands time out")]

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// Counter of the times that no thread of this process has looked at the clock for more than [`GAP_MS_MAX`].
pub(super) struct Pauses {
    origin: Instant,
    /// Time of the last look since `origin`.
    looked_ms: AtomicU64,
    count: AtomicU64,
}

impl Pauses {
    /// Starts the thread, which ends after the counter is dropped.
    pub(super) fn start() -> Arc<Self> {
        let pauses = Arc::new(Self::new());
        let watched = Arc::downgrade(&pauses);
        // Without the thread, which a fork does not copy either, every gap between two calls counts. That is the safe side.
        let _ = std::thread::Builder::new().name("pauses".to_owned()).spawn(move || watch(&watched));
        pauses
    }

    fn new() -> Self {
        Self { origin: Instant::now(), looked_ms: AtomicU64::new(0), count: AtomicU64::new(0) }
    }

    /// Returns the count. It includes a pause that has only just ended, whichever thread wakes first.
    pub(super) fn look(&self) -> u64 {
        self.look_at(u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn look_at(&self, now_ms: u64) -> u64 {
        // The count rises first, so that no thread finds a recent look and the old count.
        if now_ms.saturating_sub(self.looked_ms.load(Ordering::SeqCst)) > GAP_MS_MAX {
            self.count.fetch_add(1, Ordering::SeqCst);
        }
        self.looked_ms.fetch_max(now_ms, Ordering::SeqCst);
        self.count.load(Ordering::SeqCst)
    }
}

fn watch(pauses: &Weak<Pauses>) {
    while pauses.upgrade().map(|pauses| pauses.look()).is_some() {
        std::thread::sleep(LOOK_INTERVAL);
    }
}

/// Time between two looks of the thread.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time between two looks that is taken for a busy machine.
const GAP_MS_MAX: u64 = 2_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_counts_once_and_regular_looks_do_not() {
        let pauses = Pauses::new();
        // The look at 3,000 was interrupted by the pause, and ends after a later one.
        let counts = [1_000, 3_000, 5_001, 3_000, 6_000].map(|now_ms| pauses.look_at(now_ms));
        assert_eq!(counts, [0, 0, 1, 1, 1]);
    }
}
