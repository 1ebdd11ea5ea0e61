//! The outcome of a write: it is recorded once, and every retry gets that record.
//!
//! A write is identified by its session and its sequence number. Retries can put it into the log several times, but only the first
//! entry is applied. The *floor* of a session is the lowest sequence number whose answer the client still needs. Records below it
//! are removed, and writes below it are refused.

use raft_types::Numbering;

use super::{HashedRecord, RowName, Session, Sessions, record_hash};
use crate::command::{Record, Reply, SEQUENCE_WINDOW};
use crate::plant;

/// Decision on a write.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Apply the write, then call [`Sessions::settle`].
    Apply,
    /// Do not apply the write. This is its answer.
    Answer(Reply),
}

impl Sessions {
    /// Decides whether the state machine may apply a write.
    pub(crate) fn admit(&mut self, session: u64, sequence: u64, floor: u64, time_ms: u64) -> Admission {
        let Some(found) = self.touch(session, floor, time_ms) else {
            return Admission::Answer(Reply::SessionExpired);
        };

        // A retry, or a write that was rolled back.
        if let Some(reply) = found.known(sequence)
            && !plant::APPLIED_TWICE.is_planted()
        {
            return Admission::Answer(reply);
        }

        let numbering = Numbering::of(session);
        if found.rival(numbering, sequence).is_some() {
            return Admission::Answer(Reply::Stale);
        }
        // This bounds the records of a session.
        if numbering.distance(found.floor, sequence) >= SEQUENCE_WINDOW {
            return Admission::Answer(Reply::RecordsFull);
        }
        Admission::Apply
    }

    /// Returns true only if [`Sessions::admit`] would let a write be applied. Changes nothing.
    pub(crate) fn is_new(&self, session: u64, sequence: u64, floor: u64) -> bool {
        let Some(found) = self.table.get(&session) else { return false };
        let numbering = Numbering::of(session);
        sequence >= floor
            && found.known(sequence).is_none()
            && found.rival(numbering, sequence).is_none()
            && numbering.distance(found.floor.max(floor), sequence) < SEQUENCE_WINDOW
    }

    /// Admits a write that [is new](Sessions::is_new), and records its outcome.
    pub(crate) fn settle_new(
        &mut self,
        session: u64,
        sequence: u64,
        floor: u64,
        time_ms: u64,
        record: Record,
    ) {
        self.touch(session, floor, time_ms);
        debug_assert!(matches!(self.admit(session, sequence, floor, time_ms), Admission::Apply));
        self.settle(session, sequence, record);
    }

    /// Records the outcome of a write that was just admitted.
    pub(crate) fn settle(&mut self, session: u64, sequence: u64, record: Record) {
        let Some(found) = self.table.get_mut(&session) else { return };
        debug_assert!(self.changed.contains(&session), "no save comes between admission and outcome");
        debug_assert!(sequence >= found.floor, "a record below the floor would never be removed");
        let hash = record_hash(&record, session, sequence);
        self.hash = self.hash.wrapping_add(hash);
        match found.records.insert(sequence, Box::new(HashedRecord { record, hash, is_saved: false })) {
            Some(replaced) => {
                self.hash = self.hash.wrapping_sub(replaced.hash);
                self.removed.push(RowName { session, sequence: Some(sequence) });
            }
            None => self.record_count += 1,
        }
    }
}

impl Session {
    /// Returns the reply to a write that has a record or is below the floor.
    pub(super) fn known(&self, sequence: u64) -> Option<Reply> {
        if sequence < self.floor {
            return Some(Reply::Stale);
        }
        self.records.get(&sequence).map(|found| Reply::Settled(found.record.clone()))
    }

    /// Returns the record of another write with the same number. While there is one, `sequence` is not applied, and
    /// afterwards it is below the floor.
    pub(super) fn rival(&self, numbering: Numbering, sequence: u64) -> Option<&Record> {
        let same_number = numbering.with_same_number(sequence);
        // Most writes come in order, and need no search.
        if self.records.last_key_value()?.0 < same_number.start() {
            return None;
        }
        let mut records = self.records.range(same_number);
        records.find(|(other, _)| **other != sequence).map(|(_, found)| &found.record)
    }
}
