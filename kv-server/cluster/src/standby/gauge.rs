//! Lag of one node behind its source, and the latest errors.

use std::collections::VecDeque;
use std::time::Duration;

use rpc_core::runtime::Instant;

/// Measurements for one source.
#[derive(Debug, Default)]
pub(super) struct Gauge {
    /// Revisions that the source had at some moment after a time, and that this node has not reached. Both ascend.
    ahead: VecDeque<(Instant, u64)>,
    /// Last time at which the source had no more than this node has now.
    whole_at: Option<Instant>,
    pub(super) source_revision: u64,
    /// Reason why the last question for the source's revision failed.
    pub(super) contact_error: Option<String>,
    /// Reason why the leader's work has stopped.
    pub(super) work_error: Option<String>,
    /// Reason why the leader cannot copy leases or users.
    pub(super) upkeep_error: Option<String>,
}

impl Gauge {
    /// Notes the answer to a question that was sent at `asked`.
    pub(super) fn note(&mut self, asked: Instant, revision: u64) {
        self.source_revision = revision;
        self.ahead.pop_back_if(|(_, last)| *last >= revision);
        // With fewer samples, the lag is only estimated too high.
        if self.ahead.len() == SAMPLES_MAX {
            self.ahead.pop_back();
        }
        self.ahead.push_back((asked, revision));
    }

    /// Returns the most by which a node at the revision `applied` is behind.
    pub(super) fn lag(&mut self, applied: u64, now: Instant) -> Option<Duration> {
        while let Some((asked, _)) = self.ahead.pop_front_if(|(_, revision)| *revision <= applied) {
            self.whole_at = Some(asked);
        }
        self.whole_at.map(|whole_at| now - whole_at)
    }
}

/// Maximum number of revisions that are remembered.
const SAMPLES_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_counts_from_the_last_question_whose_answer_is_applied() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut gauge = Gauge::default();
        for (asked_ms, revision) in [(100, 5), (200, 5), (300, 8)] {
            gauge.note(at(asked_ms), revision);
        }
        let lags = [4, 5, 7, 8].map(|applied| gauge.lag(applied, at(1_000)).map(|lag| lag.as_millis()));
        assert_eq!(lags, [None, Some(800), Some(800), Some(700)]);
    }
}
