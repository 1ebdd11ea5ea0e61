//! Load of the nodes, from the counters in their status. This module has no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use kv_client::api::Status;
use serde::Serialize;

/// Number of requests, and the distribution of their times.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Counts {
    uptime_ms: u64,
    reads: u64,
    writes: u64,
    /// Number of requests by the limit of their time in microseconds. Each is above half of its limit.
    times: BTreeMap<u64, u64>,
}

/// Load in an interval.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct Load {
    /// Reads per second.
    pub(crate) reads: f64,
    /// Writes per second.
    pub(crate) writes: f64,
    /// Time that half of the requests did not exceed, in microseconds; null if there were none.
    pub(crate) p50_us: Option<u64>,
    /// Time that 99 % of the requests did not exceed.
    pub(crate) p99_us: Option<u64>,
}

impl Counts {
    /// Returns the counts of a node since its start.
    pub(crate) fn of(status: &Status) -> Self {
        let mut counts = Self { uptime_ms: status.uptime_ms, ..Self::default() };
        for (name, count) in &status.counters {
            match (name.as_str(), name.strip_prefix("latency_us_")) {
                ("reads", _) => counts.reads = *count,
                ("writes", _) => counts.writes = *count,
                (_, Some(limit)) => {
                    counts.times.insert(limit.parse().unwrap_or(SLOW_US), *count);
                }
                _ => {}
            }
        }
        counts
    }

    /// Returns what was added to `before`. A node that was restarted counts from 0.
    pub(crate) fn since(&self, before: &Self) -> Self {
        if self.uptime_ms < before.uptime_ms {
            return self.clone();
        }
        let times = self.times.iter().map(|(limit, count)| {
            let before = before.times.get(limit).copied().unwrap_or_default();
            (*limit, count.saturating_sub(before))
        });
        Self {
            uptime_ms: self.uptime_ms,
            reads: self.reads.saturating_sub(before.reads),
            writes: self.writes.saturating_sub(before.writes),
            times: times.collect(),
        }
    }

    /// Adds the counts of another node.
    pub(crate) fn add(&mut self, other: &Self) {
        self.reads += other.reads;
        self.writes += other.writes;
        for (limit, count) in &other.times {
            *self.times.entry(*limit).or_default() += count;
        }
    }

    /// Returns the load, if the requests were made in `time`.
    pub(crate) fn over(&self, time: Duration) -> Load {
        let per_second = |count: u64| (count as f64 / time.as_secs_f64().max(0.001) * 10.0).round() / 10.0;
        Load {
            reads: per_second(self.reads),
            writes: per_second(self.writes),
            p50_us: self.quantile(0.5),
            p99_us: self.quantile(0.99),
        }
    }

    /// Returns the time that a share of the requests did not exceed. Within a range of times, they are taken
    /// as evenly distributed.
    fn quantile(&self, share: f64) -> Option<u64> {
        let total: u64 = self.times.values().sum();
        let rank = total as f64 * share;
        let mut seen = 0.0;
        for (limit, count) in self.times.iter().filter(|(_, count)| **count > 0) {
            let count = *count as f64;
            if seen + count >= rank {
                let half = *limit as f64 / 2.0;
                return Some((half + half * (rank - seen) / count).round() as u64);
            }
            seen += count;
        }
        None
    }
}

/// Limit that stands for requests which took longer than the last one.
const SLOW_US: u64 = 1 << 24;

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(uptime_ms: u64, reads: u64, times: &[(u64, u64)]) -> Counts {
        Counts { uptime_ms, reads, writes: 0, times: times.iter().copied().collect() }
    }

    #[test]
    fn a_restarted_node_counts_from_the_start() {
        let before = counts(9_000, 100, &[(128, 90), (256, 10)]);
        let later = counts(14_000, 150, &[(128, 140), (256, 10)]).since(&before);
        assert_eq!((later.reads, later.times[&128], later.times[&256]), (50, 50, 0));
        assert_eq!(counts(1_000, 7, &[(128, 7)]).since(&before).reads, 7);
    }

    #[test]
    fn times_are_those_of_all_nodes() {
        let mut all = counts(0, 90, &[(1_000, 90)]);
        all.add(&counts(0, 10, &[(1_000, 8), (100_000, 2)]));
        let load = all.over(Duration::from_secs(5));
        assert_eq!((load.reads, load.writes), (20.0, 0.0));
        assert_eq!(load.p50_us, Some(755));
        assert_eq!(load.p99_us, Some(75_000));
        assert_eq!(Counts::default().over(Duration::from_secs(5)).p50_us, None);
    }
}
