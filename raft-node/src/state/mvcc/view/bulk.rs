//! Removal of a set of rows by a command: one by one if they are few, and else as a bulk removal.

use std::io;

use bytes::Bytes;

use super::super::replica::Replica;
use super::super::versions::{BulkEnds, RowKey};
use super::View;
use crate::machine::{Removed, RowSet, Version, VersionedRows};
use crate::state::levels::BULK_LEVEL;
use crate::state::mvcc::rows::row::{CLASS_VERSION, Origin};
use crate::state::mvcc::rows::version_row::{Bulk, VersionRow, version_key};
use crate::state::mvcc::versions::chain::Kept;

/// Maximum number of rows that are removed one by one, each with a row on the disk. Part of the log format.
const SINGLE_COUNT_MAX: usize = 64;

impl View<&mut Replica> {
    /// Implements [`VersionedRows::remove_all`].
    pub(super) fn remove_set(&mut self, set: &RowSet) -> io::Result<Removed> {
        let mut removed = Removed::default();
        if self.has_revision {
            // A bulk removal applies only to versions of earlier revisions.
            for (key, tag) in self.replica.versions.set_at(set, self.timeline.revision) {
                removed.add(1, [tag].into_iter());
                self.write(&key, None, 0)?;
            }
        } else {
            self.settle_earlier_revision();
        }
        for part in self.replica.versions.untaken_parts(set) {
            let versions = &self.replica.versions;
            let count = versions.keys_in(&part).count();
            let chains = versions.keys_in(&part).filter_map(|key| versions.find(key));
            removed.add(count as u64, chains.map(|chain| chain.version().tag));
            if count > SINGLE_COUNT_MAX && self.timeline.level >= BULK_LEVEL {
                let revision = self.take_revision();
                self.undo.is_impossible = true;
                self.replica.versions.begin_bulk(part, revision, self.origin.n, self.moment.clock_ms);
                self.origin.n += 1;
            } else {
                for key in versions.keys_in(&part).cloned().collect::<Vec<RowKey>>() {
                    self.write(&key, None, 0)?;
                }
            }
        }
        Ok(removed)
    }

    /// Writes the rows of the bulk removals of the present revision. This waits for the end of the revision,
    /// because a later change could replace the row of a last key.
    pub(super) fn seal_bulk(&mut self) {
        if self.replica.versions.unsettled_revision().is_none() {
            return;
        }
        for ends in self.replica.versions.bulk_ends() {
            self.remove_last(ends);
        }
        self.replica.versions.seal_bulk();
    }

    /// Settles the bulk removals of a revision that this command has ended, all at once.
    pub(super) fn settle_earlier_revision(&mut self) {
        self.replica.versions.settle(usize::MAX);
    }

    /// Removes the last key of a bulk removal, with a row that names all of its keys.
    fn remove_last(&mut self, BulkEnds { first, last, tag, place }: BulkEnds) {
        let replica = &mut *self.replica;
        let revision = self.timeline.revision;
        let created = replica.versions.find(&last).map_or(revision, |chain| chain.version().created);
        let version = Version { revision, created, number: 0, tag: 0, size: 0 };
        let row = VersionRow {
            version,
            clock_ms: self.moment.clock_ms,
            wall_ms: self.moment.wall_ms,
            writer: self.writer.clone(),
            bulk: Some(Bulk { first, tag }),
        };
        let key = version_key(CLASS_VERSION, revision, &last);
        let no_value = Bytes::new();
        let encoded = row.encode(&key, Origin { n: place, ..self.origin }, &no_value);
        let hash = encoded.hash(&key);
        replica.tree.insert(&key, false, encoded, &no_value);
        replica.machine_hash = replica.machine_hash.wrapping_add(hash);
        let replaced =
            replica.versions.add(&last, Kept { version, hash }, (&no_value, false), Some(row.clock_ms));
        assert!(replaced.is_none(), "the last key of a bulk removal has another change at its revision");
    }
}
