//! Times with and without a leader, measured from outside.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use raft_node::status::LogPosition;
use rpc_core::runtime::Instant;

/// Times in which nodes reported that they lead, by term and node. An isolated leader can overlap its successor.
#[derive(Clone, Debug, Default)]
pub struct Terms(pub(crate) BTreeMap<(u64, u64), Range<Instant>>);

impl Terms {
    /// Records that `node` leads in `term` at `now`.
    pub(crate) fn record(&mut self, term: u64, node: u64, now: Instant) {
        self.0.entry((term, node)).or_insert(now..now).end = now;
    }
}

/// Observer of the newest entry that any node has applied.
#[derive(Clone, Debug, Default)]
pub struct Leadership {
    newest: Option<(LogPosition, Instant)>,
    /// The newest entry is the first one of its leader.
    is_first: bool,
    gaps: Vec<(Instant, Instant)>,
}

impl Leadership {
    /// Records that `applied` is the last entry that any node has applied at `now`.
    pub fn look(&mut self, now: Instant, applied: LogPosition) {
        if let Some((newest, since)) = self.newest {
            if applied <= newest {
                return;
            }
            let is_first = (applied.term, applied.leader) != (newest.term, newest.leader);
            if is_first || self.is_first || now - since > PAUSE_MAX {
                self.gaps.push((since, now));
            }
            self.is_first = is_first;
        }
        self.newest = Some((applied, now));
    }

    /// Returns the times without a leader, as start and end. Each lasts from the last entry of a leader to
    /// the second entry of the next one, which is the first with a time. A leader without a quorum is none.
    pub fn gaps(&self) -> &[(Instant, Instant)] {
        &self.gaps
    }
}

/// Maximum time between two entries of a leader with a quorum: it commits one at least every second.
const PAUSE_MAX: Duration = Duration::from_millis(1_500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_and_long_pauses_count_until_the_leader_has_committed_a_time() {
        let mut leadership = Leadership::default();
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let entries = [
            (0, 1, 1),
            (900, 1, 2),
            (1_000, 1, 2),
            (1_600, 2, 3),
            (1_700, 2, 9),
            (2_600, 2, 10),
            (5_000, 2, 11),
        ];
        for (ms, term, index) in entries {
            leadership.look(at(ms), LogPosition { term, leader: term, index });
        }
        let expected = [(at(900), at(1_600)), (at(1_600), at(1_700)), (at(2_600), at(5_000))];
        assert_eq!(leadership.gaps(), expected);
    }
}
