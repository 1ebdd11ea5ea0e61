//! Sequences of the writes in one session: the next one, the open ones, and the floor.
//!
//! The floor tells the server that the client has received every answer below it, so that the server can
//! remove their records. A write with an unknown outcome holds the floor back until it is resolved.
//!
//! Copies of this process may share the session. So in a session with stamps, **the floor passes a number only if the
//! log has given it to a write of this copy.** No copy then removes the record of another one, and a write that finds
//! its number below the floor has had no effect. A number that has not reached the log goes to the next write.

use std::collections::{BTreeMap, BTreeSet};

use crate::numbering::Numbering;
use crate::plant;

/// Width of the window of recorded writes. A write is recorded if its sequence is less than this above the
/// session's floor, and otherwise refused. There is thus always space for its record and for a resolve. Clients keep
/// the range of their unanswered sequences below this width.
pub const SEQUENCE_WINDOW: u64 = 960;

/// Writes of one session.
#[derive(Debug)]
pub(crate) struct Sequences {
    numbering: Numbering,
    /// Lowest number that no write has had.
    next: u64,
    /// Writes that hold the floor back, by sequence.
    open: BTreeMap<u64, State>,
    /// Sequences whose numbers go to the next writes. They hold the floor back too.
    unused: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The write was started, and its answer may still arrive.
    InFlight,
    /// See [`WriteEnd::Unknown`].
    Unknown,
    /// See [`WriteEnd::RolledBack`].
    RolledBack,
}

/// End of a write, as far as it concerns its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteEnd {
    /// The log has answered with the record of this write.
    Recorded,
    /// The write was never sent, or each attempt was refused.
    Unused,
    /// A resolve has found that the write has no effect. Its number may belong to the write of another copy.
    RolledBack,
    /// The client no longer waits for the answer.
    Unknown,
}

impl Sequences {
    pub(crate) fn new(numbering: Numbering) -> Self {
        Self { numbering, next: 1, open: BTreeMap::new(), unused: BTreeSet::new() }
    }

    /// Returns the floor: every answer below it was received.
    pub(crate) fn floor(&self) -> u64 {
        self.numbering.sequence(self.floor_number(), 0)
    }

    fn floor_number(&self) -> u64 {
        let passes = |state: &State| *state == State::Unknown && plant::FLOOR_TOO_HIGH.is_planted();
        let open = self.open.iter().find(|(_, state)| !passes(state)).map(|(sequence, _)| sequence);
        let lowest = open.into_iter().chain(self.unused.first()).min();
        lowest.map_or(self.next, |sequence| self.numbering.number(*sequence))
    }

    /// Returns whether there is a number for another write.
    pub(crate) fn has_room(&self) -> bool {
        !self.unused.is_empty() || (self.next - self.floor_number() < SEQUENCE_WINDOW && !self.is_used_up())
    }

    /// Returns the next sequence, with a stamp from `random`, or `None` if there is no room.
    pub(crate) fn reserve(&mut self, random: u64) -> Option<u64> {
        if plant::SEQUENCE_REUSED.is_planted()
            && let Some((reused, _)) = self.open.iter().find(|(_, state)| **state == State::Unknown)
        {
            return Some(*reused);
        }
        if !self.has_room() {
            return None;
        }

        let number = self.unused.pop_first().map_or(self.next, |unused| self.numbering.number(unused));
        self.next = self.next.max(number + 1);
        let random = if plant::RECORD_REPLAYED.is_planted() { 0 } else { random };
        let sequence = self.numbering.sequence(number, random);
        self.open.insert(sequence, State::InFlight);
        Some(sequence)
    }

    /// Records the end of a write. A resolve may report another one, earlier or later.
    pub(crate) fn end(&mut self, sequence: u64, end: WriteEnd) {
        let before = self.open.remove(&sequence);
        if before.is_none() && !self.unused.remove(&sequence) {
            return;
        }
        let has_stamps = self.numbering == Numbering::Stamped;
        let is_rolled_back = end == WriteEnd::RolledBack || before == Some(State::RolledBack);
        match end {
            WriteEnd::Recorded => {}
            _ if has_stamps && is_rolled_back => {
                self.open.insert(sequence, State::RolledBack);
            }
            WriteEnd::Unknown => {
                self.open.insert(sequence, State::Unknown);
            }
            WriteEnd::Unused if has_stamps => {
                self.unused.insert(sequence);
            }
            // Without a stamp, a second write with this number would have the same token.
            WriteEnd::Unused | WriteEnd::RolledBack => {}
        }
    }

    /// Returns true if waiting for the writes in flight would make no room.
    pub(crate) fn is_held_back(&self) -> bool {
        self.is_used_up() || self.open.first_key_value().is_some_and(|(_, state)| *state != State::InFlight)
    }

    /// Returns true if every write is settled.
    pub(crate) fn is_settled(&self) -> bool {
        self.open.values().all(|state| *state == State::RolledBack)
    }

    fn is_used_up(&self) -> bool {
        self.next > self.numbering.number_max()
    }
}

#[cfg(test)]
mod tests {
    use rpc_core::random::SeededRandom;
    use rpc_core::sim::sweep;

    use super::*;

    /// Compares the floor with a simple model: it is the lowest sequence without an answer.
    #[test]
    fn the_floor_never_passes_a_missing_answer() {
        for seed in sweep::cases(0..64) {
            let mut random = SeededRandom::new(seed);
            let mut sequences = Sequences::new(Numbering::Plain);
            let mut answered = BTreeSet::new();
            let mut given = 0;
            for _ in 0..4_000 {
                if random.chance(520_000) {
                    if let Some(sequence) = sequences.reserve(0) {
                        given += 1;
                        assert_eq!(sequence, given);
                    }
                } else if given > 0 {
                    let sequence = random.between(sequences.floor().min(given), given);
                    if random.chance(900_000) {
                        sequences.end(sequence, WriteEnd::Recorded);
                        answered.insert(sequence);
                    } else {
                        sequences.end(sequence, WriteEnd::Unknown);
                    }
                }
                let lowest_missing = (1..=given + 1).find(|sequence| !answered.contains(sequence));
                assert_eq!(Some(sequences.floor()), lowest_missing, "seed {seed}");
                assert!(given < sequences.floor() + SEQUENCE_WINDOW, "seed {seed}");
            }
        }
    }

    #[test]
    fn with_stamps_the_floor_passes_only_records_of_this_copy() {
        let sequence = |number, stamp| Numbering::Stamped.sequence(number, stamp);
        let mut sequences = Sequences::new(Numbering::Stamped);
        let [refused, applied, rolled_back] = [5, 6, 7].map(|stamp| sequences.reserve(stamp).unwrap());
        sequences.end(refused, WriteEnd::Unused);
        sequences.end(applied, WriteEnd::Recorded);
        sequences.end(rolled_back, WriteEnd::RolledBack);
        assert_eq!(sequences.floor(), sequence(1, 0));

        assert_eq!(sequences.reserve(8), Some(sequence(1, 8)));
        sequences.end(refused, WriteEnd::RolledBack);
        sequences.end(sequence(1, 8), WriteEnd::Recorded);
        assert_eq!(sequences.floor(), sequence(3, 0));
        assert!(sequences.is_held_back() && sequences.is_settled());
    }

    #[test]
    fn a_session_ends_with_its_last_number() {
        let next = Numbering::Stamped.number_max();
        let mut sequences = Sequences { next, ..Sequences::new(Numbering::Stamped) };
        let last = sequences.reserve(u64::MAX).unwrap();
        sequences.end(last, WriteEnd::Recorded);
        assert_eq!(sequences.reserve(0), None);
        assert!(sequences.floor() > last && sequences.is_held_back());
    }

    #[test]
    fn an_unknown_write_fills_the_window_until_it_is_resolved() {
        let mut sequences = Sequences::new(Numbering::Plain);
        let unknown = sequences.reserve(0).unwrap();
        for _ in 1..SEQUENCE_WINDOW {
            let sequence = sequences.reserve(0).unwrap();
            sequences.end(sequence, WriteEnd::Recorded);
        }
        assert_eq!(sequences.reserve(0), None);
        assert!(!sequences.is_held_back());
        sequences.end(unknown, WriteEnd::Unknown);
        assert!(sequences.is_held_back());
        sequences.end(unknown, WriteEnd::Recorded);
        assert_eq!(sequences.reserve(0), Some(SEQUENCE_WINDOW + 1));
    }
}
