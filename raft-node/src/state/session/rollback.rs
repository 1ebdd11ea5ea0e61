//! Rollback of a write whose outcome is unknown.
//!
//! Nothing is undone, because only committed entries change the keys. The danger is that the write is committed *later*: a
//! copy may still be in a packet, or in the log of a node that is cut off. So a *resolve* goes through the log too, and
//! whichever of the two is applied first decides:
//!
//! - **The write is first.** It has left a record, and the resolve returns that.
//! - **The resolve is first.** It leaves a *tombstone* in the place of that record. Any later copy of the write finds the
//!   tombstone, and is not applied ([`super::outcome`]).
//!
//! The tombstone is removed with its session, or when the client reports that it has all answers up to there (the session's *floor*).
//! A write below the floor or without a session is refused, and ids of sessions are not reused. So the rollback is final.

use bytes::Bytes;
use raft_types::Numbering;

use super::Sessions;
use crate::command::{RESOLVES_AHEAD_MAX, Record, Reply, SEQUENCE_WINDOW, Verdict};
use crate::plant;

impl Sessions {
    /// Returns the outcome of a write. If it has none, it is rolled back permanently. `revision` is the store's present one.
    pub(crate) fn resolve(
        &mut self,
        session: u64,
        sequence: u64,
        floor: u64,
        time_ms: u64,
        revision: u64,
    ) -> Reply {
        let Some(found) = self.touch(session, floor, time_ms) else { return Reply::SessionExpired };
        if let Some(reply) = found.known(sequence) {
            return reply;
        }

        // Two processes that were cloned from one, as from a snapshot of a virtual machine, give their next writes the same number,
        // with different random stamps. Only one write of a number is applied, so the record of the rival serves as the tombstone.
        let numbering = Numbering::of(session);
        if let Some(rival) = found.rival(numbering, sequence) {
            // A resolve with a floor is the last attempt of a write. Its client must leave the session: after a settled
            // outcome, it would move the floor past the rival's record.
            if floor > 0 {
                return Reply::Stale;
            }
            let revision = rival.revision;
            return Reply::Settled(Record { verdict: Verdict::RolledBack, revision, detail: Bytes::new() });
        }

        // Anyone with a token can resolve, so the tombstones beyond the session's window have a limit.
        let is_ahead = |sequence: u64| numbering.distance(found.floor, sequence) >= SEQUENCE_WINDOW;
        if is_ahead(sequence)
            && found.records.keys().filter(|it| is_ahead(**it)).count() >= RESOLVES_AHEAD_MAX
        {
            return Reply::RecordsFull;
        }

        let tombstone = Record { verdict: Verdict::RolledBack, revision, detail: Bytes::new() };
        if !plant::RESOLVE_WITHOUT_TOMBSTONE.is_planted() {
            self.settle(session, sequence, tombstone.clone());
            debug_assert!(!self.is_new(session, sequence, 0), "a rolled-back write is never applied");
        }
        Reply::Settled(tombstone)
    }
}
