//! Measures of a node since its start, for operators. Each event is counted where it happens, so that none is
//! missed between two looks.

use std::time::Duration;

/// Events of a node since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Events {
    /// Number of elections in which this node voted, for itself or for another candidate.
    pub elections: u64,
    /// Number of times that this node got a leader, including itself.
    pub leader_changes: u64,
    /// Times that it took to make written data durable.
    pub syncs: Histogram,
    /// Times that it took to write a batch of applied changes to the store. No entry is applied meanwhile.
    pub saves: Histogram,
}

/// Traffic between a node and one other member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberTraffic {
    /// Bytes in the datagrams sent to the member.
    pub bytes_sent: u64,
    /// Bytes in the datagrams received from it.
    pub bytes_received: u64,
    /// Number of heartbeats, appends and vote requests that it did not answer.
    pub unanswered: u64,
    /// Samples of the smoothed round trip time of its connection.
    pub round_trips: Histogram,
}

/// Distribution of times, by powers of two of microseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    /// Number of times up to each limit and above the one before. The last one has no limit.
    counts: [u64; LIMITS + 1],
    sum: Duration,
}

/// Number of limits.
const LIMITS: usize = 18;
/// Power of two of the first limit in microseconds. The last one is 8.4 s.
const FIRST_POWER: u32 = 6;

impl Histogram {
    /// Adds a time.
    pub fn record(&mut self, time: Duration) {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        // The smallest power of two that is not below the time.
        let power = u64::BITS - us.saturating_sub(1).leading_zeros();
        let place = (power.saturating_sub(FIRST_POWER) as usize).min(LIMITS);
        self.counts[place] += 1;
        self.sum = self.sum.saturating_add(time);
    }

    /// Adds all times of another distribution.
    pub fn merge(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
        self.sum = self.sum.saturating_add(other.sum);
    }

    /// Returns the number of times.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the sum of all times.
    pub fn sum(&self) -> Duration {
        self.sum
    }

    /// Returns each limit with the number of times that are not above it, but above the limit before. The
    /// last number has no limit.
    pub fn ranges(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let limit =
            |place| (place < LIMITS).then(|| Duration::from_micros(1_u64 << (FIRST_POWER as usize + place)));
        self.counts.iter().enumerate().map(move |(place, count)| (limit(place), *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_belongs_to_the_times_below_it() {
        let mut times = Histogram::default();
        for us in [0, 64, 65, 128, 8_388_608, 8_388_609, u64::MAX] {
            times.record(Duration::from_micros(us));
        }
        let found: Vec<_> = times.ranges().filter(|(_, count)| *count > 0).collect();
        let limit = |us| Some(Duration::from_micros(us));
        assert_eq!(found, [(limit(64), 2), (limit(128), 2), (limit(8_388_608), 1), (None, 2)]);
        assert_eq!(times.count(), 7);

        let mut both = times.clone();
        both.merge(&times);
        assert_eq!((both.count(), both.ranges().count()), (14, LIMITS + 1));
    }
}
