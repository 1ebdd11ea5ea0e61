//! Cluster clock, as a leader reads it.
//!
//! The clock counts the milliseconds in which there was a leader, by the monotonic clocks of the leaders.
//! Each leader stamps its proposals with it, and applying them sets the time of the state
//! ([`crate::state::head::StateHead::set_clock`]). A new leader continues from the time in the state once an
//! entry of its own term is applied, so an election stops the clock.

use std::time::Duration;

use parking_lot::Mutex;
use rpc_core::runtime::Instant;

use crate::state::head::CLOCK_STEP_MAX_MS;

/// Cluster clock of one node. It runs while the node is the leader.
#[derive(Debug, Default)]
pub(crate) struct ClusterClock {
    reading: Mutex<Option<Reading>>,
    /// Index of the last applied entry, and the time at which it was first seen.
    applied: Mutex<Option<(Option<u64>, Instant)>>,
}

#[derive(Clone, Copy, Debug)]
struct Reading {
    term: u64,
    time: Duration,
    at: Instant,
}

impl ClusterClock {
    /// Returns the time in milliseconds for a proposal in `term`, or 0 if no entry of this term is applied
    /// yet. `applied` is the term of the last applied entry and the time after it.
    ///
    /// The result is at most [`CLOCK_STEP_MAX_MS`] ahead of the applied time. The clock therefore stands
    /// still while nothing is committed, and a machine that was suspended does not make it jump. If the state
    /// `allows_long_step`, because no lease depends on that, the clock runs ahead until the next tick of an idle cluster.
    pub(crate) fn read(
        &self,
        now: Instant,
        term: u64,
        (applied_term, applied_ms): (Option<u64>, u64),
        allows_long_step: impl FnOnce() -> bool,
    ) -> u64 {
        let mut last = self.reading.lock();
        let applied = Duration::from_millis(applied_ms);
        let time = match *last {
            Some(last) if last.term == term => {
                let passed = (now - last.at).min(STEP_MAX);
                let time = last.time + passed;
                let is_idle = time > applied + STEP_MAX && allows_long_step();
                time.clamp(applied, applied + if is_idle { 2 * IDLE_TICK_INTERVAL } else { STEP_MAX })
            }
            _ if applied_term == Some(term) => applied,
            _ => return 0,
        };
        *last = Some(Reading { term, time, at: now });
        u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns a lower bound of the time by which the applied clock is behind, on any node. `index` is that of the last applied
    /// entry. The bound is as close as the calls are frequent.
    pub(crate) fn lag(&self, now: Instant, index: Option<u64>) -> Duration {
        let mut applied = self.applied.lock();
        applied.take_if(|(seen, _)| *seen != index);
        let (_, since) = *applied.get_or_insert((index, now));
        (now - since).min(IDLE_TICK_INTERVAL)
    }
}

/// Time between two ticks of a cluster without writes and leases. An election loses at most this much of the clock.
pub(crate) const IDLE_TICK_INTERVAL: Duration = Duration::from_secs(60);
const STEP_MAX: Duration = Duration::from_millis(CLOCK_STEP_MAX_MS);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn a_leader_continues_from_the_state_and_adds_its_own_time() {
        let clock = ClusterClock::default();
        assert_eq!(
            clock.read(at(5_000), 3, (Some(2), 70_000), || false),
            0,
            "no entry of its term is applied"
        );
        assert_eq!(clock.read(at(9_000), 3, (Some(3), 70_000), || false), 70_000);
        assert_eq!(clock.read(at(9_400), 3, (Some(3), 70_000), || false), 70_400);
        assert_eq!(clock.read(at(9_900), 3, (Some(3), 70_400), || false), 70_900);
        assert_eq!(clock.read(at(10_000), 5, (Some(3), 70_900), || false), 0, "another term begins anew");
    }

    #[test]
    fn without_leases_it_runs_between_entries_but_does_not_jump() {
        let clock = ClusterClock::default();
        let read = |second: u64, allows_long_step| {
            clock.read(at(second * 1_000), 1, (Some(1), 0), || allows_long_step)
        };
        for second in 0..=60 {
            assert_eq!(read(second, true), second * 1_000);
        }
        assert_eq!(read(900, true), 62_000, "after the machine was suspended");
        assert_eq!(read(901, false), 2_000);
    }

    #[test]
    fn fractions_of_milliseconds_are_not_lost() {
        let clock = ClusterClock::default();
        let read = |us: u64| clock.read(Instant::from_nanos(us * 1_000), 1, (Some(1), 100), || false);
        assert_eq!(read(0), 100);
        let last = (1..=5_000).fold(0, |_, step| read(step * 300));
        assert_eq!(last, 1_600);
    }

    #[test]
    fn it_stands_still_while_nothing_is_committed() {
        let clock = ClusterClock::default();
        assert_eq!(clock.read(at(0), 1, (Some(1), 1_000), || false), 1_000);
        for second in 1..=60 {
            let time = clock.read(at(second * 1_000), 1, (Some(1), 1_000), || false);
            assert_eq!(time, 1_000 + (second * 1_000).min(CLOCK_STEP_MAX_MS));
        }
        assert_eq!(
            clock.read(at(60_500), 1, (Some(1), 3_000), || false),
            3_500,
            "it goes on at its normal speed"
        );
        assert_eq!(
            clock.read(at(960_500), 1, (Some(1), 3_500), || false),
            5_500,
            "after the machine was suspended"
        );
    }
}
