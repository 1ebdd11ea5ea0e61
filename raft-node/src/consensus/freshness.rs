//! Maximum age of the state that this node has applied.
//!
//! Every append and heartbeat contains the leader's commit index, and the time since a quorum acknowledged
//! the leader. No other node can have committed an entry before that acknowledgement. Once the entries up to
//! this commit index are applied here, the state therefore contains every write that was answered until then.
//!
//! A message may have been delayed for any time, and clocks of different nodes are not compared. Instead,
//! each answer to the leader contains a timestamp of this node's clock, and each message returns the latest
//! one that the leader has received. The message was created after that time.
//!
//! Ages are measured with the boot clock, which also runs while the machine is suspended.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{BootTime, Instant};
use serde::{Deserialize, Serialize};

use crate::outcome::Age;
use crate::plant;

/// Time in one process of a node: the number of the process, and microseconds. Only that node can interpret
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp(pub(crate) u64, pub(crate) u64);

/// Recent commit indexes and quorum ages that this node received from its leaders, or sent as the leader.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    /// Number of this process, which identifies its own timestamps.
    generation: u64,
    /// Arrival time of the last message that was accepted from a leader, in nanoseconds of the node's clock;
    /// 0 if there was none.
    led_at: AtomicU64,
    /// Time at which this node last learned of a new leader.
    elected_at: Mutex<Option<BootTime>>,
    heard: Mutex<VecDeque<Heard>>,
}

#[derive(Clone, Copy, Debug)]
struct Heard {
    at: BootTime,
    commit: Option<u64>,
    /// Age of the leader's last quorum acknowledgement at `at`.
    quorum_ack_age: Duration,
}

impl Heard {
    fn age(&self, now: BootTime) -> Duration {
        now.since(self.at) + self.quorum_ack_age
    }
}

impl Freshness {
    /// Creates an empty record. `generation` is a random number of this process.
    pub(crate) fn new(generation: u64) -> Self {
        Self { generation, ..Self::default() }
    }

    /// Records that a message that arrived `at` this time was accepted from the leader.
    pub(crate) fn set_led(&self, at: Instant) {
        self.led_at.fetch_max(at.as_nanos(), Ordering::Relaxed);
    }

    /// Returns the arrival time of the last message that was accepted from a leader, if any.
    pub(crate) fn led_at(&self) -> Option<Instant> {
        let nanos = self.led_at.load(Ordering::Relaxed);
        (nanos > 0).then(|| Instant::from_nanos(nanos))
    }

    /// Returns the timestamp for an answer that is sent `now`.
    pub(crate) fn stamp(&self, now: BootTime) -> Stamp {
        Stamp(self.generation, u64::try_from(now.since_start().as_micros()).unwrap_or(u64::MAX))
    }

    /// Returns whether this process created `stamp`.
    pub(crate) fn is_own(&self, Stamp(generation, _): Stamp) -> bool {
        generation == self.generation
    }

    /// As [`Freshness::hear`], for a message that a leader created after it had received `stamp`. Timestamps
    /// of other processes are ignored.
    pub(crate) fn hear_since(
        &self,
        now: BootTime,
        stamp: Stamp,
        commit: Option<u64>,
        quorum_ack_age: Duration,
    ) {
        let at = BootTime::new(Duration::from_micros(stamp.1));
        if self.is_own(stamp) && at <= now {
            self.hear(at, commit, quorum_ack_age);
        }
    }

    /// Records that a leader knew `commit` to be committed at time `at`, and was acknowledged by a quorum
    /// `quorum_ack_age` before.
    pub(crate) fn hear(&self, at: BootTime, commit: Option<u64>, quorum_ack_age: Duration) {
        let mut heard = self.heard();
        if let Some(last) = heard.back_mut() {
            if last.commit == commit {
                // The same commit index, confirmed later.
                if at - quorum_ack_age > last.at - last.quorum_ack_age {
                    *last = Heard { at, commit, quorum_ack_age };
                }
                return;
            }
            if at.since(last.at) < HEARD_INTERVAL_MIN {
                return;
            }
        }
        if heard.len() == HEARD_MAX {
            heard.pop_front();
        }
        heard.push_back(Heard { at, commit, quorum_ack_age });
    }

    /// Returns the maximum age of a state that contains everything up to `applied`.
    pub(crate) fn age(&self, now: BootTime, applied: Option<u64>) -> Age {
        if plant::STALE_READ_AGELESS.is_planted() {
            return Age::AtMost(Duration::ZERO);
        }
        let heard = self.heard();
        let known = heard.iter().filter(|it| it.commit <= applied);
        known.map(|it| it.age(now)).min().map_or(Age::Unbounded, Age::AtMost)
    }

    /// Returns whether that age is at most `limit`. The newest report usually proves it, so this is much faster.
    pub(crate) fn is_within(&self, limit: Duration, now: BootTime, applied: Option<u64>) -> bool {
        self.heard().iter().rev().any(|it| it.commit <= applied && it.age(now) <= limit)
    }

    /// Records that a leader is new to this node. Its election stands for a quorum until it can report one.
    pub(crate) fn set_elected(&self, now: BootTime) {
        *self.elected_at.lock() = Some(now);
    }

    /// Returns the time since a leader last had a quorum and heard this node. It serves the status, and no read.
    pub(crate) fn quorum_age(&self, now: BootTime) -> Option<Duration> {
        let reported = self.heard().back().map(|it| it.age(now));
        let elected = self.elected_at.lock().map(|at| now.since(at));
        reported.into_iter().chain(elected).min()
    }

    /// Returns the commit index that a leader has last reported.
    pub(crate) fn leader_commit(&self) -> Option<u64> {
        self.heard().back()?.commit
    }

    fn heard(&self) -> MutexGuard<'_, VecDeque<Heard>> {
        self.heard.lock()
    }
}

/// Maximum number of entries in the record; the oldest is dropped first. They cover at least 0.6 s. If
/// applying lags behind by more, the age of a read is unbounded.
const HEARD_MAX: usize = 128;
/// Minimum time between two entries in the record.
const HEARD_INTERVAL_MIN: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> BootTime {
        BootTime::new(Duration::from_millis(ms))
    }

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn nothing_heard_is_unbounded() {
        assert_eq!(Freshness::default().age(at(5), Some(100)), Age::Unbounded);
    }

    #[test]
    fn the_age_is_silence_plus_the_age_of_the_quorum() {
        let freshness = Freshness::default();
        freshness.hear(at(100), Some(7), ms(30));
        assert_eq!(freshness.age(at(150), Some(7)), Age::AtMost(ms(80)));
        freshness.hear(at(120), Some(7), ms(30));
        assert_eq!(freshness.age(at(150), Some(9)), Age::AtMost(ms(60)));
    }

    #[test]
    fn a_state_is_within_its_age_and_no_less() {
        let freshness = Freshness::default();
        freshness.hear(at(100), Some(7), ms(30));
        // The later report has an older quorum, and the last one is not applied.
        freshness.hear(at(200), Some(8), ms(180));
        freshness.hear(at(300), Some(9), ms(0));
        assert_eq!(freshness.age(at(300), Some(8)), Age::AtMost(ms(230)));
        assert!(freshness.is_within(ms(230), at(300), Some(8)));
        assert!(!freshness.is_within(ms(229), at(300), Some(8)));
        assert!(!freshness.is_within(Duration::MAX, at(300), Some(6)));
    }

    #[test]
    fn a_message_that_was_held_up_is_as_old_as_the_stamp_that_it_brings() {
        let freshness = Freshness::new(3);
        let stamp = freshness.stamp(at(100));
        // The message was created right after the leader received the timestamp, and took 400 ms.
        freshness.hear_since(at(500), stamp, Some(7), ms(10));
        assert_eq!(freshness.age(at(520), Some(7)), Age::AtMost(ms(430)));
        for strange in [Stamp(4, stamp.1), Stamp(3, 900_000)] {
            let freshness = Freshness::new(3);
            freshness.hear_since(at(500), strange, Some(7), ms(10));
            assert_eq!(freshness.age(at(520), Some(7)), Age::Unbounded, "{strange:?}");
        }
    }

    #[test]
    fn what_is_not_applied_yet_does_not_make_it_younger() {
        let freshness = Freshness::default();
        freshness.hear(at(100), Some(7), ms(0));
        freshness.hear(at(200), Some(8), ms(0));
        assert_eq!(freshness.age(at(210), Some(7)), Age::AtMost(ms(110)));
        assert_eq!(freshness.age(at(210), Some(6)), Age::Unbounded);
        assert_eq!(freshness.age(at(210), Some(8)), Age::AtMost(ms(10)));
    }

    #[test]
    fn memory_is_bounded_and_reaches_back() {
        let freshness = Freshness::default();
        for tick in 0..10_000 {
            freshness.hear(at(tick), Some(tick), ms(0));
        }
        assert!(freshness.heard().len() <= HEARD_MAX);
        assert!(matches!(freshness.age(at(10_000), Some(9_500)), Age::AtMost(age) if age < ms(510)));
    }
}
