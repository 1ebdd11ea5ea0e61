//! Counts and latencies of requests.

use std::time::Duration;

use hdrhistogram::Histogram;
use kv_client::api::GetReply;
use kv_client::{Client, Reason, Refusal, Token};
use rpc_core::runtime::Instant;
use serde::Serialize;

/// Counters of all clients.
pub(super) struct Tally {
    pub(super) puts: Histogram<u64>,
    pub(super) gets: Histogram<u64>,
    pub(super) not_committed: u64,
    pub(super) unread: u64,
    pub(super) unknown: Vec<Unknown>,
    /// Reason of the last failed request.
    pub(super) failure: Option<Reason>,
    /// Time of the last commit; initially the start time.
    committed_at: Instant,
    /// Longest time without a commit.
    pub(super) gap_max: Duration,
}

impl Tally {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            puts: latencies(),
            gets: latencies(),
            not_committed: 0,
            unread: 0,
            unknown: Vec::new(),
            failure: None,
            committed_at: now,
            gap_max: Duration::ZERO,
        }
    }

    pub(super) fn add_commit(&mut self, now: Instant, latency: Duration) {
        record(&mut self.puts, latency);
        self.end_gap(now);
        self.committed_at = now;
    }

    /// Counts the time since the last commit as a gap.
    pub(super) fn end_gap(&mut self, now: Instant) {
        self.gap_max = self.gap_max.max(now - self.committed_at);
    }

    pub(super) fn add_refusal(&mut self, reason: Reason) {
        self.not_committed += 1;
        self.failure = Some(reason);
    }

    pub(super) fn add_get(&mut self, latency: Duration, read: Result<GetReply, Refusal>) {
        match read {
            Ok(_) => record(&mut self.gets, latency),
            Err(refusal) => {
                self.unread += 1;
                self.failure = Some(Reason::Refused(refusal));
            }
        }
    }

    /// Returns the number of successful requests.
    pub(super) fn served(&self) -> u64 {
        self.puts.len() + self.gets.len()
    }
}

/// Put with an unknown outcome.
pub(super) struct Unknown {
    pub(super) token: Token,
    /// Client that sent the put. It keeps the session open until the put is settled.
    pub(super) client: Client,
    /// Index of the key.
    pub(super) key: u64,
}

/// Quantiles of latencies in microseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Latencies {
    pub(super) p50: u64,
    pub(super) p90: u64,
    pub(super) p99: u64,
    pub(super) p999: u64,
    pub(super) max: u64,
}

impl Latencies {
    pub(super) fn of(histogram: &Histogram<u64>) -> Option<Self> {
        (!histogram.is_empty()).then(|| Self {
            p50: histogram.value_at_quantile(0.5),
            p90: histogram.value_at_quantile(0.9),
            p99: histogram.value_at_quantile(0.99),
            p999: histogram.value_at_quantile(0.999),
            max: histogram.max(),
        })
    }
}

/// Returns an empty histogram of latencies.
pub(super) fn latencies() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("1 < LATENCY_US_MAX, and 3 digits are allowed")
}

pub(super) fn record(histogram: &mut Histogram<u64>, latency: Duration) {
    histogram.saturating_record(latency.as_micros() as u64);
}

/// Maximum latency of the histogram. Longer ones are counted as this value.
const LATENCY_US_MAX: u64 = 600_000_000;
