//! Support for programs written against earlier releases: the monotonic clock and the wall clock, read together.

#![expect(deprecated, reason = "the type is kept for programs that use it")]

use std::time::Duration;

use crate::{Instant, Runtime};

/// Readings of two clocks of one node.
#[deprecated(note = "use `Runtime::boot_time`, which setting the wall clock does not change")]
#[derive(Clone, Copy, Debug)]
pub struct Clocks {
    /// Monotonic clock. It may stop while the machine is suspended.
    pub now: Instant,
    /// Wall clock, in milliseconds since the Unix epoch. It may be set back.
    pub wall_ms: u64,
}

impl Clocks {
    /// Reads the clocks of `runtime`.
    pub fn of(runtime: &Runtime) -> Self {
        Self { now: runtime.now(), wall_ms: runtime.wall_ms() }
    }

    /// Returns the time since `earlier`, by the clock that shows more of it.
    pub fn since(self, earlier: Self) -> Duration {
        let wall = Duration::from_millis(self.wall_ms.saturating_sub(earlier.wall_ms));
        wall.max(self.now - earlier.now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_passes_by_the_clock_that_shows_more_of_it() {
        let at = |ms: u64, wall_ms| Clocks { now: Instant::from_nanos(ms * 1_000_000), wall_ms };
        let since = |later: Clocks| later.since(at(100, 5_000)).as_millis();
        assert_eq!(since(at(107, 5_007)), 7);
        assert_eq!(since(at(101, 5_200)), 200, "suspended for 199 ms");
        assert_eq!(since(at(300, 10)), 200, "the wall clock was set back");
    }
}
