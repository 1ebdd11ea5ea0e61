//! Form of the sequences in a session.
//!
//! Copies of one process share a session and its counter, so a number alone does not identify a write. Since format
//! level 9, a sequence may also have a *stamp*, which the client draws for each write:
//! ```text
//! | 1 | number, 24 bits | stamp, 39 bits |
//! ```
//! The log gives each number to one write. Tokens and requests have the whole sequence, so earlier programs pass a stamp
//! on without knowing of it. A floor is the sequence with the stamp 0.

use std::ops::{Range, RangeInclusive};

/// Form of the sequences in one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Numbering {
    /// Each sequence is a number.
    Plain,
    /// A sequence whose highest bit is set has a stamp. Earlier clients send plain numbers here too.
    Stamped,
}

impl Numbering {
    /// Ids of the sessions that take stamps. They are above all log indexes, and below the ids of format level 8.
    pub const STAMPED_SESSIONS: Range<u64> = 1 << 51..1 << 52;

    /// Returns the numbering of the session with this id.
    pub fn of(session: u64) -> Self {
        if Self::STAMPED_SESSIONS.contains(&session) { Self::Stamped } else { Self::Plain }
    }

    /// Returns the last number of a session.
    pub fn number_max(self) -> u64 {
        match self {
            Self::Plain => u64::MAX - 1,
            // The floor after it needs a number too.
            Self::Stamped => (MARK >> STAMP_BITS) - 2,
        }
    }

    /// Returns the sequence of a number. Its stamp is a part of `random`.
    pub fn sequence(self, number: u64, random: u64) -> u64 {
        assert!(number <= self.number_max() + 1, "number {number} does not fit into a sequence");
        match self {
            Self::Plain => number,
            Self::Stamped => MARK | number << STAMP_BITS | random & STAMP_MASK,
        }
    }

    /// Returns whether a sequence has a stamp.
    pub fn has_stamp(self, sequence: u64) -> bool {
        self == Self::Stamped && sequence & MARK != 0
    }

    /// Returns the number in a sequence.
    pub fn number(self, sequence: u64) -> u64 {
        if self.has_stamp(sequence) { (sequence & !MARK) >> STAMP_BITS } else { sequence }
    }

    /// Returns all sequences with the same number as this one.
    pub fn with_same_number(self, sequence: u64) -> RangeInclusive<u64> {
        let stamps = if self.has_stamp(sequence) { STAMP_MASK } else { 0 };
        sequence & !stamps..=sequence | stamps
    }

    /// Returns by how many numbers a sequence is above a floor.
    pub fn distance(self, floor: u64, sequence: u64) -> u64 {
        // A plain floor is below all stamped sequences, whatever its number.
        let floor = if self.has_stamp(sequence) { floor.max(self.sequence(1, 0)) } else { floor };
        self.number(sequence).saturating_sub(self.number(floor))
    }
}

const MARK: u64 = 1 << 63;
const STAMP_BITS: u32 = 39;
const STAMP_MASK: u64 = (1 << STAMP_BITS) - 1;
