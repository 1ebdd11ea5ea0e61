//! Load of threads, compared with one processor.
//!
//! It counts CPU time, and not the time for which they are awake: on a machine without an idle processor, further threads
//! would only add work.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rpc_core::runtime::Instant;

/// Minimum time between two measurements.
const WINDOW: Duration = Duration::from_millis(20);
/// Share of a processor, in percent, at which saturation begins.
const BEGIN_PERCENT: u32 = 80;
/// Share that prolongs it. It is much lower, because some of the work has gone elsewhere meanwhile.
const PROLONG_PERCENT: u32 = 35;

#[derive(Clone, Copy)]
struct Measurement {
    at: Instant,
    cpu_time: Duration,
}

/// State in which threads take nearly all of a processor.
pub(super) struct Saturation {
    /// Time for which it holds after a measurement. It must expire by itself, because idle threads do not measure.
    hold_time: Duration,
    last: Mutex<Option<Measurement>>,
    /// Its end in nanoseconds.
    until_ns: AtomicU64,
}

impl Saturation {
    pub(super) fn new(hold_time: Duration) -> Self {
        Self { hold_time, last: Mutex::new(None), until_ns: AtomicU64::new(0) }
    }

    pub(super) fn holds(&self, now: Instant) -> bool {
        now.as_nanos() < self.until_ns.load(Ordering::Relaxed)
    }

    pub(super) fn hold_until(&self, end: Instant) {
        self.until_ns.store(end.as_nanos(), Ordering::Relaxed);
    }

    /// Returns the CPU time of the last measurement.
    pub(super) fn cpu_time(&self) -> Duration {
        self.last.lock().map_or(Duration::ZERO, |last| last.cpu_time)
    }

    /// Makes a measurement if one is due, and returns whether it did.
    pub(super) fn measure(&self, now: Instant, cpu_time: impl FnOnce() -> Duration) -> bool {
        let mut last = self.last.lock();
        if last.is_some_and(|last| now < last.at + WINDOW) {
            return false;
        }
        let cpu_time = cpu_time();
        let percent = if self.holds(now) { PROLONG_PERCENT } else { BEGIN_PERCENT };
        if let Some(before) = last.replace(Measurement { at: now, cpu_time })
            && cpu_time.saturating_sub(before.cpu_time) * 100 >= (now - before.at) * percent
        {
            self.hold_until(now + self.hold_time);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_begins_near_a_whole_processor_and_expires_far_below() {
        let saturation = Saturation::new(2 * WINDOW);
        let mut now = Instant::from_nanos(0);
        let mut used = Duration::ZERO;
        let found = [100, 70, 90, 50, 50, 20, 20, 70, 90].map(|percent| {
            now += WINDOW;
            used += WINDOW * percent / 100;
            assert!(saturation.measure(now, || used));
            saturation.holds(now)
        });
        assert_eq!(found, [false, false, true, true, true, true, false, false, true]);
        assert!(!saturation.measure(now + WINDOW / 2, || unreachable!()));
        assert!(!saturation.holds(now + 2 * WINDOW));
    }
}
