//! Log lines about dropped datagrams: totals by reason, not one line for each.

use std::time::Duration;

use rpc_core_runtime::Instant;
use rpc_core_transport::endpoint::Counters;

/// Minimum time between two lines: a sender of garbage must not control how much is logged.
const PERIOD: Duration = Duration::from_secs(10);

/// Limit for log lines of one kind.
#[derive(Debug, Default)]
pub(super) struct Reports {
    next: Instant,
}

impl Reports {
    /// Returns whether a line may be logged now, and counts it.
    pub(super) fn is_due(&mut self, now: Instant) -> bool {
        let is_due = self.next <= now;
        if is_due {
            self.next = now + PERIOD;
        }
        is_due
    }
}

/// Totals that were logged.
#[derive(Default)]
pub(super) struct Drops {
    said: [u64; Counters::DROPS],
    next: Option<Instant>,
}

impl Drops {
    /// Returns a line about the datagrams dropped since the last one, if there are any and it is time.
    pub(super) fn line(&mut self, now: Instant, counters: &Counters) -> Option<String> {
        if self.next.is_some_and(|next| now < next) {
            return None;
        }
        let drops = counters.drops();
        let fresh = drops.iter().zip(self.said).filter(|((_, count), said)| count > said);
        let words: Vec<_> = fresh.map(|((name, count), said)| format!("{name} {}", count - said)).collect();
        if words.is_empty() {
            return None;
        }
        self.said = drops.map(|(_, count)| count);
        self.next = Some(now + PERIOD);
        Some(words.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_datagrams_are_told_by_reason_and_not_too_often() {
        let (mut drops, mut counters, start) = (Drops::default(), Counters::default(), Instant::default());
        assert_eq!(drops.line(start, &counters), None);
        counters.dropped_bad_seal = 3;
        counters.dropped_truncated = 1;
        assert_eq!(drops.line(start, &counters).as_deref(), Some("truncated 1, bad_seal 3"));
        counters.dropped_bad_seal = 5;
        assert_eq!(drops.line(start + PERIOD / 2, &counters), None, "too early");
        assert_eq!(drops.line(start + PERIOD, &counters).as_deref(), Some("bad_seal 2"));
        assert_eq!(drops.line(start + PERIOD * 3, &counters), None, "all is said");
    }
}
