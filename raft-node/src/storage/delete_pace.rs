//! Pace of deletes on a full disk. This module has no I/O.
//!
//! A delete takes space before it frees any: for its log entry, and for its versions until they have left the
//! history. Many deletes of small keys would use up the reserve, and stop the node.

use std::time::Duration;

use rpc_core::runtime::Instant;

/// Deletes of the present period.
#[derive(Debug, Default)]
pub(super) struct DeletePace(Option<Period>);

#[derive(Debug)]
struct Period {
    end: Instant,
    /// Free space in bytes below which further deletes wait.
    free_min: u64,
    count: u32,
}

impl DeletePace {
    /// Returns whether a delete may be made `now`, while `free` bytes of the reserve are left. The deletes of one
    /// period may take a quarter of what was left at its beginning.
    pub(super) fn admit(&mut self, now: Instant, free: u64) -> bool {
        self.0.take_if(|period| period.end <= now);
        let period = self.0.get_or_insert(Period { end: now + PERIOD, free_min: free - free / 4, count: 0 });
        if period.count >= COUNT_MIN && free < period.free_min {
            return false;
        }
        period.count = period.count.saturating_add(1);
        true
    }
}

/// Time in which a full node removes a delete from its history, and gets its space back.
const PERIOD: Duration = Duration::from_secs(15);
/// Number of deletes that each period admits, whatever else takes the space.
const COUNT_MIN: u32 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_wait_when_they_have_taken_a_quarter_of_the_space() {
        let (mut pace, begin) = (DeletePace::default(), Instant::from_nanos(0));
        let admitted = (0..100).take_while(|taken| pace.admit(begin, 100 - taken)).count();
        assert_eq!(admitted, 26);
        assert!(!pace.admit(begin + PERIOD / 2, 74));
        assert!(pace.admit(begin + PERIOD / 2, 90), "space has come back");
        assert!(pace.admit(begin + PERIOD, 50), "none has, but deletes are the only way out");
    }

    #[test]
    fn a_few_deletes_do_not_wait_for_space_that_others_took() {
        let (mut pace, now) = (DeletePace::default(), Instant::from_nanos(0));
        assert!(pace.admit(now, 100));
        assert_eq!((0..100).take_while(|_| pace.admit(now, 1)).count(), COUNT_MIN as usize - 1);
    }
}
