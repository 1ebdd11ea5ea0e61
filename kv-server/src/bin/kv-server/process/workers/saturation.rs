//! Whether a worker takes nearly all of a processor.
//!
//! It counts CPU time, and not the time for which the worker is awake: on a machine without an idle processor, further threads
//! would only add work.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rpc_core::runtime::Instant;

/// Minimum time between two measurements.
const WINDOW: Duration = Duration::from_millis(20);
/// Share of a processor, in percent, from which a worker is saturated.
const BEGIN_PERCENT: u32 = 80;
/// Share below which that ends. It is much lower, because the worker has passed its new tasks on meanwhile.
const END_PERCENT: u32 = 35;

/// Load of one worker.
#[derive(Default)]
pub(super) struct Saturation {
    /// Time and CPU time of the last measurement.
    last: Mutex<Option<(Instant, Duration)>>,
    /// Time in nanoseconds until which the worker counts as saturated. That must expire, because a worker measures only when
    /// it starts a task.
    until_ns: AtomicU64,
}

impl Saturation {
    pub(super) fn holds(&self, now: Instant) -> bool {
        now.as_nanos() < self.until_ns.load(Ordering::Relaxed)
    }

    /// As [`Saturation::holds`], after a measurement if one is due. Only the worker itself can make it.
    pub(super) fn measure(&self, now: Instant, cpu_time: impl FnOnce() -> Duration) -> bool {
        let mut last = self.last.lock();
        if last.is_none_or(|(then, _)| now - then >= WINDOW) {
            let used = cpu_time();
            let percent = if self.holds(now) { END_PERCENT } else { BEGIN_PERCENT };
            let is_saturated = last.replace((now, used)).is_some_and(|(then, used_then)| {
                used.saturating_sub(used_then) * 100 >= (now - then) * percent
            });
            let until_ns = if is_saturated { (now + 5 * WINDOW).as_nanos() } else { 0 };
            self.until_ns.store(until_ns, Ordering::Relaxed);
        }
        self.holds(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_begins_near_a_whole_processor_and_ends_far_below_or_by_itself() {
        let saturation = Saturation::default();
        let (mut now, mut used) = (Instant::from_nanos(0), Duration::ZERO);
        let found = [100, 70, 90, 50, 20, 70, 90].map(|percent| {
            (now, used) = (now + WINDOW, used + WINDOW * percent / 100);
            saturation.measure(now, || used)
        });
        assert_eq!(found, [false, false, true, true, false, false, true]);
        assert!(saturation.measure(now + WINDOW / 2, || unreachable!()));
        assert!(!saturation.holds(now + 5 * WINDOW));
    }
}
