//! Changes by a command that keeps a copy of another store.

use std::io;

use bytes::Bytes;

use super::super::forget::FORGOTTEN_PER_TICK;
use super::super::replica::Replica;
use super::View;
use crate::machine::{CopiedRows, Version, VersionedRows};
use crate::state::head::REVISION_STEP;

impl CopiedRows for View<&mut Replica> {
    fn set_version(&mut self, key: &[u8], version: Version, value: Bytes) -> io::Result<()> {
        self.check_size(key, &value)?;
        assert_eq!(version.revision, self.take_revision(), "a change has the revision of its command");
        self.add(key, version, &value, true)
    }

    fn skip_to(&mut self, revision: u64) {
        self.end_revision();
        self.settle_earlier_revision();
        assert!(revision >= self.timeline.revision + REVISION_STEP, "readers know a gap by its size");
        self.timeline.revision = revision;
    }

    fn forget_some(&mut self) -> io::Result<bool> {
        // The replica works on its own timeline, which gets the command's only at the end.
        self.replica.head.timeline = Some(self.timeline);
        self.replica.forget(None, FORGOTTEN_PER_TICK)?;
        self.timeline = self.replica.head.timeline.unwrap_or(self.timeline);
        Ok(self.replica.versions.oldest_change().is_none())
    }

    fn begin_at(&mut self, revision: u64) {
        assert!(self.replica.versions.oldest_change().is_none(), "the history is empty");
        assert!(revision >= self.timeline.revision, "revisions never go back");
        self.replica.pinned.give_up();
        self.timeline.revision = revision;
        self.timeline.oldest = revision;
        self.timeline.cut_ms = None;
    }

    fn discard(&mut self, key: &[u8]) -> io::Result<()> {
        match self.replica.versions.discard(key) {
            Some(discarded) => self.replica.remove_rows(&discarded),
            None => Ok(()),
        }
    }

    fn skip_entries(&mut self, count: u64) {
        let head = &mut self.replica.head;
        head.revision_base = head.revision_base.saturating_add(count);
    }

    fn set_restored(&mut self) {
        self.timeline.restored_ms = self.moment.clock_ms;
    }
}
