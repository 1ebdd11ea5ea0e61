//! Distance to the other members: the round trip that the transport measures.
//!
//! The default timers leave room for [`ROUND_TRIP_DEFAULT`]. If a member is farther away, this node waits longer
//! for answers: to votes, heartbeats and transfers of the leadership. No promise or lease depends on the
//! measurement ([`crate::consensus::lease`]), so members need not agree on it, and a wrong one costs only time.

use std::time::Duration;

use parking_lot::Mutex;
use rpc_core::runtime::Instant;

use crate::config::ROUND_TRIP_DEFAULT;

/// Upper bound of the round trip. The transport measures much longer ones while a member is suspended.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// Time for which a measurement is reused. Each one visits all connections, including those of clients.
const READING_LIFETIME: Duration = Duration::from_millis(250);

/// Round trip to the farthest member.
#[derive(Debug, Default)]
pub(super) struct Distance(Mutex<Option<Reading>>);

#[derive(Clone, Copy, Debug)]
struct Reading {
    round_trip: Duration,
    at: Instant,
}

impl Distance {
    /// Returns the round trip, or zero if the timers leave room for it. Calls `measure` unless there is a recent
    /// result.
    pub(super) fn round_trip(&self, now: Instant, measure: impl FnOnce() -> Duration) -> Duration {
        let last = *self.0.lock();
        if let Some(last) = last
            && now < last.at + READING_LIFETIME
        {
            return last.round_trip;
        }
        let measured = measure();
        let round_trip = if is_far(measured) { measured.min(ROUND_TRIP_MAX) } else { Duration::ZERO };
        *self.0.lock() = Some(Reading { round_trip, at: now });
        round_trip
    }
}

/// Returns whether `round_trip` is too long for the default timers.
pub(super) fn is_far(round_trip: Duration) -> bool {
    round_trip > ROUND_TRIP_DEFAULT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_round_trips_count_and_only_up_to_a_bound() {
        let distance = Distance::default();
        let read = |at_ms: u64, measured_ms| {
            let now = Instant::from_nanos(at_ms * 1_000_000);
            distance.round_trip(now, || Duration::from_millis(measured_ms)).as_millis()
        };
        assert_eq!(read(0, 150), 0);
        assert_eq!(read(1_000, 400), 400);
        assert_eq!(read(1_100, 1), 400, "a recent measurement is reused");
        assert_eq!(read(2_000, 9_000), 500);
        assert_eq!(read(3_000, 1), 0);
    }
}
