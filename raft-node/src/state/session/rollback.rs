//! Rollback of a write whose outcome is unknown.

use bytes::Bytes;
use raft_types::Numbering;

use super::Sessions;
use crate::command::{RESOLVES_AHEAD_MAX, Record, Reply, SEQUENCE_WINDOW, Verdict};
use crate::plant;

impl Sessions {
    /// Returns the outcome of a write. If it has none, it is rolled back permanently.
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

        let is_ahead = |sequence: u64| numbering.distance(found.floor, sequence) >= SEQUENCE_WINDOW;
        if is_ahead(sequence)
            && found.records.keys().filter(|it| is_ahead(**it)).count() >= RESOLVES_AHEAD_MAX
        {
            return Reply::RecordsFull;
        }
        let tombstone = Record { verdict: Verdict::RolledBack, revision, detail: Bytes::new() };
        if !plant::RESOLVE_WITHOUT_TOMBSTONE.is_planted() {
            self.settle(session, sequence, tombstone.clone());
        }
        Reply::Settled(tombstone)
    }
}
