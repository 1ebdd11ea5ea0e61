//! Calls that the peer makes. Each is started at most once, even after its state was dropped.

use rpc_core_runtime::Instant;

use super::intake::Reassembly;
use super::ranges::RangeSet;
use super::table::CallTable;
use crate::wire::frame::RequestHead;
use crate::wire::{Lane, Malformed};

/// Calls of the peer, running and answered.
///
/// A call is started only if its number was never taken, and while fewer than `calls_max` are open.
#[derive(Debug)]
pub(super) struct Callee {
    /// 0 if the peer opened the connection and its calls are even, else 1.
    parity: u64,
    calls_max: usize,
    calls: CallTable<Serving>,
    /// Halved numbers of all calls from the floor on that were taken, refused or cancelled. A call in this
    /// set is never started, even if it is no longer in the table.
    taken: RangeSet,
    /// The peer has the outcome of every call below this one.
    floor: u64,
    largest: u64,
    /// Calls that are running or being received.
    open: usize,
}

/// A call of the peer.
#[derive(Debug)]
pub(super) enum Serving {
    /// A large request is being received.
    Receiving(Box<Receiving>),
    /// The layer above is executing the call.
    Running { lane: Lane },
    /// The call was answered, and the response is in the outbox. Once the caller has acknowledged it, only
    /// the number of the call is kept: the caller has read the response and does not repeat the request.
    Done,
}

/// Large request that is being received. `head`, with the deadline, comes with its first byte.
#[derive(Debug)]
pub(super) struct Receiving {
    pub(super) message: Reassembly,
    pub(super) head: Option<(RequestHead, Instant)>,
}

/// Decision about a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// The request is new.
    New,
    /// The request is new, but too many are open: it must be refused.
    Busy,
    /// The request is known and will be answered, or the peer no longer waits for it.
    Ignore,
    /// The request is known, and its response is in the outbox.
    Repeat,
    /// The call was cancelled, or the caller has acknowledged its response.
    Forgotten,
}

impl Callee {
    pub(super) fn new(peer_is_initiator: bool, calls_max: usize) -> Self {
        let parity = if peer_is_initiator { 0 } else { 1 };
        Self {
            parity,
            calls_max,
            calls: CallTable::default(),
            taken: RangeSet::default(),
            floor: parity,
            largest: parity,
            open: 0,
        }
    }

    /// Returns the number of calls that are running or being received.
    pub(super) const fn open_count(&self) -> usize {
        self.open
    }

    /// Returns the largest call number that the peer has used.
    pub(super) const fn largest(&self) -> u64 {
        self.largest
    }

    pub(super) fn get_mut(&mut self, call: u64) -> Option<&mut Serving> {
        self.calls.get_mut(call)
    }

    /// Decides about a request, or about a part whose message is not being received yet. Changes nothing.
    pub(super) fn admission(&self, call: u64) -> Result<Admission, Malformed> {
        if call % 2 != self.parity {
            return Err(Malformed("request with a call of the wrong side"));
        }
        if call < self.floor {
            return Ok(Admission::Ignore);
        }
        Ok(match self.calls.get(call) {
            Some(Serving::Done) => Admission::Repeat,
            Some(_) => Admission::Ignore,
            None if self.taken.contains(call / 2) => Admission::Forgotten,
            None if self.calls.len() >= self.table_max() => {
                return Err(Malformed("far more calls than announced"));
            }
            None if self.open >= self.calls_max => Admission::Busy,
            None => Admission::New,
        })
    }

    /// Adds a call, which [`Callee::admission`] must have found to be new unless it is only answered. Its
    /// number is never accepted again.
    pub(super) fn take(&mut self, call: u64, serving: Serving) -> Result<(), Malformed> {
        if !matches!(serving, Serving::Done) {
            assert!(!self.taken.contains(call / 2), "call {call} of the peer starts twice");
            assert!(self.open < self.calls_max, "call {call} of the peer starts above the limit");
        }
        self.taken.insert(call / 2, call / 2 + 1);
        if self.taken.count() > self.table_max() {
            return Err(Malformed("calls with too many gaps"));
        }
        self.largest = self.largest.max(call);
        if !matches!(serving, Serving::Done) {
            self.open += 1;
        }
        self.calls.insert(call, serving);
        Ok(())
    }

    /// Marks a call in the table as answered.
    pub(super) fn answer(&mut self, call: u64) {
        let Some(serving) = self.calls.get_mut(call) else { return };
        let before = std::mem::replace(serving, Serving::Done);
        self.open -= usize::from(!matches!(before, Serving::Done));
    }

    /// Cancels `call`, which will never be started from now on. Returns its state.
    pub(super) fn cancel(&mut self, call: u64) -> Result<Option<Serving>, Malformed> {
        if call % 2 != self.parity {
            return Err(Malformed("cancellation of a call of the wrong side"));
        }
        if call < self.floor {
            return Ok(None);
        }
        self.taken.insert(call / 2, call / 2 + 1);
        if self.taken.count() > self.table_max() {
            return Err(Malformed("calls with too many gaps"));
        }
        self.largest = self.largest.max(call);
        Ok(self.remove(call))
    }

    /// Raises the floor: the peer has the outcome of every call below it. Removes and returns the lowest call
    /// below the floor; must be called until it returns `None`.
    pub(super) fn forget_below(&mut self, floor: u64) -> Option<(u64, Serving)> {
        if floor > self.floor {
            self.floor = floor;
            self.taken.remove_below((floor - self.parity).div_ceil(2));
        }
        let call = self.calls.first().filter(|call| *call < self.floor)?;
        Some((call, self.remove(call)?))
    }

    /// Removes every call.
    pub(super) fn clear(&mut self) {
        self.calls.clear();
        self.open = 0;
    }

    fn table_max(&self) -> usize {
        self.calls_max.saturating_mul(TABLE_FACTOR).max(TABLE_MIN)
    }

    /// Removes a call from the table. Its number stays taken.
    pub(super) fn remove(&mut self, call: u64) -> Option<Serving> {
        let serving = self.calls.remove(call)?;
        self.open -= usize::from(!matches!(serving, Serving::Done));
        Some(serving)
    }
}

/// Size of the tables as a multiple of `calls_max`: the peer may learn late that its calls have ended.
const TABLE_FACTOR: usize = 8;
const TABLE_MIN: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    /// A copy of its request may arrive after its answer was acknowledged, and before the floor rises again.
    #[test]
    fn the_call_at_the_floor_stays_taken_on_both_sides() {
        for (peer_is_initiator, call) in [(true, 4), (false, 3)] {
            let mut callee = Callee::new(peer_is_initiator, 3);
            callee.take(call, Serving::Running { lane: Lane::Normal }).unwrap();
            assert!(callee.forget_below(call).is_none());
            callee.remove(call);
            assert_eq!(callee.admission(call), Ok(Admission::Forgotten), "call {call}");
        }
    }

    #[test]
    fn of_a_call_whose_answer_arrived_only_the_fact_is_kept_until_the_floor_passes_it() {
        let mut callee = Callee::new(true, 3);
        for call in [0, 2, 4] {
            assert_eq!(callee.admission(call), Ok(Admission::New));
            callee.take(call, Serving::Running { lane: Lane::Normal }).unwrap();
            callee.answer(call);
            assert_eq!(callee.admission(call), Ok(Admission::Repeat));
        }
        callee.remove(0);
        callee.remove(4);
        assert_eq!(
            [0, 4].map(|call| callee.admission(call)),
            [Ok(Admission::Forgotten), Ok(Admission::Forgotten)]
        );
        assert_eq!((callee.calls.len(), callee.open_count()), (1, 0));
        assert!(matches!(callee.forget_below(6), Some((2, Serving::Done))));
        assert!(callee.forget_below(6).is_none() && callee.taken.count() == 0);
        assert_eq!(callee.admission(4), Ok(Admission::Ignore));
    }

    #[test]
    fn what_is_cancelled_before_it_comes_never_runs_and_counts_as_made() {
        let mut callee = Callee::new(false, 3);
        assert!(matches!(callee.cancel(7), Ok(None)));
        assert_eq!((callee.admission(7), callee.largest()), (Ok(Admission::Forgotten), 7));
        assert!(callee.cancel(8).is_err(), "of the wrong side");
        for call in (1..=3).map(|index| 2 * index + 7) {
            callee.take(call, Serving::Running { lane: Lane::Normal }).unwrap();
        }
        assert_eq!(callee.admission(15), Ok(Admission::Busy));
        assert!(matches!(callee.cancel(13), Ok(Some(Serving::Running { .. }))));
        assert_eq!((callee.admission(15), callee.open_count()), (Ok(Admission::New), 2));
    }

    #[test]
    fn a_peer_that_never_says_what_it_has_seen_or_leaves_gaps_is_bounded() {
        let mut callee = Callee::new(true, 3);
        for call in (0..).step_by(2).take(TABLE_MIN) {
            assert_eq!(callee.admission(call), Ok(Admission::New));
            callee.take(call, Serving::Done).unwrap();
        }
        assert!(callee.admission(2 * TABLE_MIN as u64).is_err());
        let mut callee = Callee::new(true, 3);
        for call in (0..).step_by(4).take(TABLE_MIN) {
            assert!(matches!(callee.cancel(call), Ok(None)));
        }
        assert!(callee.cancel(4 * TABLE_MIN as u64).is_err());
    }
}
