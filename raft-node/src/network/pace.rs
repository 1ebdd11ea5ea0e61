//! Pace of the messages to each follower.
//!
//! A quorum needs only the followers that answer first. Each message costs the others as much, and an append a sync
//! too. So such a *spare* follower gets a message only after a pause since the last one, with all entries of that
//! time. If a faster member falls silent, a write waits for at most one pause.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::Instant;
use tokio::sync::Notify;

/// Time after a linearizable read in which its follower is not spare. Such a read waits for its entries.
const READING_TIME: Duration = Duration::from_millis(100);
/// Time for which a follower counts as watched after it has said so.
pub(crate) const WATCHED_TIME: Duration = Duration::from_secs(10);
/// An answer makes up one part in this many of the usual time.
const SMOOTHING: u32 = 8;

/// Messages of one kind to all followers.
#[derive(Debug)]
pub(crate) struct Pace {
    pause: Duration,
    followers: Mutex<BTreeMap<u64, Follower>>,
    /// Notified when a read ends a pause early.
    pub(super) resumed: Notify,
}

#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    /// Usual time until its answer; `None` before the first one.
    usual: Option<Duration>,
    /// Time of the last message.
    sent_at: Instant,
    /// Time since which an answer is missing.
    silent_since: Option<Instant>,
    /// It lacked more entries than its last message had.
    is_behind: bool,
    paused_until: Instant,
    reads_until: Instant,
    watched_until: Instant,
    /// Last index that the leader had applied at the follower's last read.
    read_index: Option<u64>,
}

impl Follower {
    /// Returns the time that its next answer will probably take, unless it is behind.
    fn answer_time(&self, now: Instant) -> Option<Duration> {
        let silence = self.silent_since.map_or(Duration::ZERO, |since| now - since);
        self.usual.filter(|_| !self.is_behind).map(|usual| usual.max(silence))
    }
}

impl Pace {
    /// Creates the pace with this `pause` between two messages to a spare follower.
    pub(crate) fn new(pause: Duration) -> Self {
        Self { pause, followers: Mutex::default(), resumed: Notify::new() }
    }

    /// Records a message to a follower. `is_full` means that it may have had no room for all entries.
    pub(crate) fn send(&self, member: u64, now: Instant, is_full: bool) {
        let mut followers = self.lock();
        let follower = followers.entry(member).or_default();
        (follower.sent_at, follower.is_behind) = (now, is_full);
        follower.silent_since.get_or_insert(now);
    }

    /// Records that a follower has accepted the message of `sent_at`.
    pub(crate) fn accepted(&self, member: u64, sent_at: Instant, now: Instant) {
        let mut followers = self.lock();
        let (follower, time) = (followers.entry(member).or_default(), now - sent_at);
        follower.usual = Some((follower.usual.unwrap_or(time) * (SMOOTHING - 1) + time) / SMOOTHING);
        follower.silent_since = (sent_at < follower.sent_at).then_some(now);
    }

    /// Records that a follower serves a linearizable read at `index`. If its last read had the same index, it has all
    /// that this one needs, and stays spare.
    pub(crate) fn reads(&self, member: u64, index: Option<u64>, now: Instant) {
        let mut followers = self.lock();
        let follower = followers.entry(member).or_default();
        if follower.read_index == index {
            return;
        }
        follower.read_index = index;
        follower.reads_until = now + READING_TIME;
        if follower.paused_until > now {
            follower.paused_until = now;
            self.resumed.notify_waiters();
        }
    }

    /// Records that clients watch changes at a follower, which is therefore not spare.
    pub(crate) fn watched(&self, member: u64, now: Instant) {
        self.lock().entry(member).or_default().watched_until = now + WATCHED_TIME;
    }

    /// Returns whether clients watch changes at a follower.
    pub(crate) fn is_watched(&self, member: u64, now: Instant) -> bool {
        self.lock().get(&member).is_some_and(|follower| now < follower.watched_until)
    }

    /// Returns when the answer of each follower to a message sent now would be late, ascending. Those that are late already are left out.
    pub(crate) fn fastest(&self, now: Instant) -> Vec<(Instant, u64)> {
        let due = |(member, follower): (&u64, &Follower)| {
            let patience = follower.usual? * 2 + self.pause;
            (follower.answer_time(now)? < patience).then(|| (now + patience, *member))
        };
        let mut followers: Vec<_> = self.lock().iter().filter_map(due).collect();
        followers.sort_unstable();
        followers
    }

    /// Begins a pause if `member` is spare, and returns its end. The leader `own` needs `own_time` to accept a message
    /// itself. A quorum needs a majority of each set of `voters`.
    pub(crate) fn pause(
        &self,
        member: u64,
        now: Instant,
        (own, own_time): (u64, Duration),
        voters: &[BTreeSet<u64>],
    ) -> Option<Instant> {
        let mut followers = self.lock();
        let follower = followers.get(&member)?;
        let (time, end) = (follower.answer_time(now)?, follower.sent_at + self.pause);
        // A follower that pauses itself, or that gets a snapshot instead of messages, is of no use to the quorum.
        let is_served = |other: &&Follower| other.paused_until <= now && now < other.sent_at + self.pause;
        let is_faster = |id: &&u64| {
            let other = followers.get(*id).filter(is_served).and_then(|other| other.answer_time(now));
            let other = if **id == own { Some(own_time) } else { other };
            other.is_some_and(|other| (other, **id) < (time, member))
        };
        let is_spare = voters.iter().all(|voters| voters.iter().filter(is_faster).count() > voters.len() / 2);
        if !is_spare || end <= now || now < follower.reads_until.max(follower.watched_until) {
            return None;
        }
        followers.get_mut(&member)?.paused_until = end;
        Some(end)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Follower>> {
        self.followers.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    /// Returns a pace of 10 ms in which follower N has answered a message of the time 100 after N ms.
    fn answered() -> Pace {
        let pace = Pace::new(Duration::from_millis(10));
        for member in 2..=5 {
            pace.send(member, at(100), false);
            pace.accepted(member, at(100), at(100 + member));
        }
        pace
    }

    /// Returns the followers of the leader 1 that pause at the time `ms`.
    fn spare(pace: &Pace, ms: u64, voters: &[&[u64]]) -> Vec<u64> {
        let voters: Vec<BTreeSet<u64>> = voters.iter().map(|ids| ids.iter().copied().collect()).collect();
        (2..=5).filter(|member| pace.pause(*member, at(ms), (1, Duration::ZERO), &voters).is_some()).collect()
    }

    #[test]
    fn followers_behind_the_fastest_quorum_pause_after_a_message() {
        assert_eq!(spare(&answered(), 106, &[&[1, 2, 3]]), [3, 4, 5]);
        assert_eq!(spare(&answered(), 106, &[&[1, 2, 3, 4, 5]]), [4, 5]);
        assert_eq!(spare(&answered(), 106, &[&[1, 2, 3], &[1, 4, 5]]), [5]);
        assert_eq!(spare(&answered(), 106, &[&[2, 3, 4]]), [4, 5], "the leader is no voter");
        assert_eq!(spare(&answered(), 110, &[&[1]]), [0; 0], "the last message is old enough");
    }

    #[test]
    fn a_follower_that_is_silent_behind_or_pausing_replaces_no_other() {
        let voters: &[&[u64]] = &[&[1, 2, 3]];
        let silent = answered();
        silent.send(2, at(102), false);
        assert!(!spare(&silent, 106, voters).contains(&3));

        let behind = answered();
        behind.send(2, at(106), true);
        assert_eq!(spare(&behind, 106, voters), [4, 5]);

        let pausing = answered();
        assert!(spare(&pausing, 105, voters).contains(&3));
        pausing.send(2, at(105), false);
        assert!(!spare(&pausing, 109, voters).contains(&2), "3 is faster now, but pauses");

        let unserved = answered();
        unserved.send(3, at(200), false);
        assert_eq!(spare(&unserved, 200, voters), [0; 0]);
    }

    #[test]
    fn a_follower_that_serves_reads_does_not_pause() {
        let pace = answered();
        pace.reads(3, Some(7), at(105));
        assert_eq!(spare(&pace, 106, &[&[1, 2, 3]]), [4, 5]);
    }

    #[test]
    fn reads_of_the_same_index_leave_a_follower_spare() {
        let pace = answered();
        pace.reads(3, Some(7), at(0));
        pace.reads(3, Some(7), at(105));
        assert_eq!(spare(&pace, 106, &[&[1, 2, 3]]), [3, 4, 5]);
    }
}
