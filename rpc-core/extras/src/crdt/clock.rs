//! Hybrid clock that orders writes: a wall clock that never goes back, with a counter for writes at the same
//! time.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Time and writer of a write. A later stamp is greater, and no two writes have equal stamps if all writers
/// behave correctly.
///
/// As CBOR: the array `[wall_ms, counter, writer]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "(u64, u32, u64)", into = "(u64, u32, u64)")]
pub struct Stamp {
    /// Milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// Number of the write among those with the same `wall_ms`.
    pub counter: u32,
    /// Number of the writer.
    pub writer: u64,
}

impl From<(u64, u32, u64)> for Stamp {
    fn from((wall_ms, counter, writer): (u64, u32, u64)) -> Self {
        Self { wall_ms, counter, writer }
    }
}

impl From<Stamp> for (u64, u32, u64) {
    fn from(stamp: Stamp) -> Self {
        (stamp.wall_ms, stamp.counter, stamp.writer)
    }
}

/// Clock whose stamps are greater than all stamps that it created or observed before.
#[derive(Clone, Debug)]
pub struct HybridClock {
    writer: u64,
    wall_ms: u64,
    counter: u32,
}

impl HybridClock {
    /// Creates the clock of `writer`, whose number must be unique.
    pub const fn new(writer: u64) -> Self {
        Self { writer, wall_ms: 0, counter: 0 }
    }

    /// Returns the next stamp. `wall_ms` is the time of the wall clock.
    pub fn tick(&mut self, wall_ms: u64) -> Stamp {
        if wall_ms > self.wall_ms {
            (self.wall_ms, self.counter) = (wall_ms, 0);
        } else {
            self.step();
        }
        Stamp { wall_ms: self.wall_ms, counter: self.counter, writer: self.writer }
    }

    /// Makes all following stamps greater than `stamp`.
    ///
    /// # Errors
    /// Fails if `stamp` is more than `ahead_max` ahead of `wall_ms`. It is then ignored, and the write must
    /// not be merged.
    pub fn observe(&mut self, stamp: Stamp, wall_ms: u64, ahead_max: Duration) -> Result<(), FarAhead> {
        let ahead = Duration::from_millis(stamp.wall_ms.saturating_sub(wall_ms));
        if ahead > ahead_max {
            return Err(FarAhead { ahead });
        }
        if (stamp.wall_ms, stamp.counter) > (self.wall_ms, self.counter) {
            (self.wall_ms, self.counter) = (stamp.wall_ms, stamp.counter);
        }
        Ok(())
    }

    /// Increments the counter. At its maximum the wall time is incremented instead, since the stamp of a peer
    /// may be the last one of its millisecond.
    fn step(&mut self) {
        match self.counter.checked_add(1) {
            Some(counter) => self.counter = counter,
            None => (self.wall_ms, self.counter) = (self.wall_ms.saturating_add(1), 0),
        }
    }
}

/// Error for a stamp whose clock is too far ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a stamp is {:?} ahead of the clock", self.ahead)]
pub struct FarAhead {
    /// Difference to the local clock.
    pub ahead: Duration,
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn stamps_rise_though_the_wall_clock_stands_or_goes_back() {
        let mut clock = HybridClock::new(1);
        let mut last = Stamp::default();
        for wall_ms in [100, 100, 100, 50, 0, 101, 101, u64::MAX, u64::MAX, 3] {
            let stamp = clock.tick(wall_ms);
            assert!(stamp > last, "{stamp:?} after {last:?}");
            last = stamp;
        }
    }

    #[test]
    fn what_was_observed_is_outbid() {
        let mut clock = HybridClock::new(1);
        for counter in [0, 7, u32::MAX] {
            let seen = Stamp { wall_ms: 60_500, counter, writer: 9 };
            assert_eq!(clock.observe(seen, 1_000, MINUTE), Ok(()));
            assert!(clock.tick(1_000) > seen, "{seen:?}");
        }
    }

    #[test]
    fn a_stamp_far_ahead_is_refused_and_leaves_no_mark() {
        let mut clock = HybridClock::new(1);
        let stamp = Stamp { wall_ms: u64::MAX, counter: u32::MAX, writer: 2 };
        assert!(clock.observe(stamp, 1_000, MINUTE).is_err());
        let bound = Stamp { wall_ms: 61_000, ..stamp };
        assert!(clock.observe(Stamp { wall_ms: 61_001, ..stamp }, 1_000, MINUTE).is_err());
        assert_eq!(clock.clone().observe(bound, 1_000, MINUTE), Ok(()));
        assert_eq!(clock.tick(1_000), Stamp { wall_ms: 1_000, counter: 0, writer: 1 });
    }
}
