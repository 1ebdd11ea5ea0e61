//! Log of the reads and writes that take longer than a threshold.

use std::mem;
use std::time::Duration;

use kv_server_machine::KvMachine;
use parking_lot::Mutex;
use raft_node::Node;
use rpc_core::runtime::Instant;

use super::admission::Load;
use super::recent::Ended;

pub(crate) const THRESHOLD_DEFAULT: Duration = Duration::from_millis(500);
/// Minimum time between two lines.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct SlowLog {
    threshold: Duration,
    rate: Mutex<Rate>,
}

#[derive(Default)]
struct Rate {
    next_line: Instant,
    skipped: u64,
}

impl SlowLog {
    pub(crate) fn new(threshold: Duration) -> Self {
        Self { threshold, rate: Mutex::default() }
    }

    /// Logs a request that has just ended, if it was slow. `node` is `None` if it was not performed, or has failed.
    pub(crate) fn note(&self, method: &str, code: &str, ended: &Ended<'_>, node: Option<&Node<KvMachine>>) {
        let arrival = ended.arrival;
        let Some(load) = arrival.load else { return };
        let Some(skipped) = self.admit(ended.at - arrival.at, ended.at) else { return };

        let writer = node.filter(|_| matches!(load, Load::Write(_)));
        let leader = writer.and_then(Node::other_leader).map(|leader| leader.id);
        let proposer = writer.filter(|_| leader.is_none());
        let split = proposer.and_then(|node| node.timings().of_last_answer(ended.started));
        let ms = |time: Duration| time.as_millis() as u64;
        tracing::warn!(
            method,
            code,
            client = %arrival.sender,
            total_ms = ms(ended.at - arrival.at),
            admission_ms = ms(ended.started - arrival.at),
            leader,
            forward_ms = leader.map(|_| ms(ended.at - ended.started)),
            append_ms = split.map(|split| ms(split.append)),
            majority_ms = split.map(|split| ms(split.majority)),
            apply_ms = split.map(|split| ms(split.apply)),
            skipped,
            "slow request"
        );
    }

    /// Decides whether a request that took `time` gets a line. If so, returns the number of slow ones that got none.
    fn admit(&self, time: Duration, now: Instant) -> Option<u64> {
        if time <= self.threshold {
            return None;
        }

        let mut rate = self.rate.lock();
        if now < rate.next_line {
            rate.skipped += 1;
            return None;
        }
        rate.next_line = now + PAUSE;
        Some(mem::take(&mut rate.skipped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_requests_get_a_line_and_only_one_in_a_second() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let log = SlowLog::new(THRESHOLD_DEFAULT);
        assert_eq!(log.admit(THRESHOLD_DEFAULT, at(0)), None);
        let lines: Vec<_> = (0..25).filter_map(|n| log.admit(THRESHOLD_DEFAULT * 2, at(n * 100))).collect();
        assert_eq!(lines, [0, 9, 9]);
    }
}
