//! Checks of those parts of the files that no read of an item touches, but that the next start needs.

use std::io;

use super::JournaledStore;
use crate::real::journal::{self, journal_files, mark};
use crate::{ScrubbedFile, damaged};

impl JournaledStore {
    pub(super) fn check_names(&self) -> io::Result<()> {
        let database = &self.layers.database;
        if database.engine.db().is_deleted() {
            return Err(damaged("the file sled/db was deleted"));
        }
        database.journal.check_names(mark::FILE)
    }

    /// Scrubs the journal file with this number, and the same part of the database. `SYNCED` goes with the first one.
    pub(super) fn scrub(&self, number: u32) -> io::Result<Option<ScrubbedFile>> {
        let database = &self.layers.database;
        let files = &database.journal;
        if number >= files.numbers_end().max(database.engine.db().part_count()?) {
            return Ok(None);
        }
        let mut scrubbed = ScrubbedFile::default();
        if database.scrub(number)? {
            scrubbed.awaiting_save.push("the database in sled/");
        }
        if number == 0 {
            self.with_syncer(|syncer| {
                if !syncer.mark.is_intact() {
                    syncer.mark.reset(syncer.journal.number)?;
                    scrubbed.rewritten.push(format!("the file {}", mark::FILE));
                }
                Ok(())
            })?;
        }
        if files.scrub(number)? {
            scrubbed.rewritten.push(format!("the head of {}", journal_files::name(number)));
        }

        let written_end = || {
            self.syncer.lock().unwrap_or_else(std::sync::PoisonError::into_inner).journal.position_after(0)
        };
        let end = written_end();
        if end.file == number {
            // Syncs go on meanwhile. Once they have left the file, it may be reused or removed.
            let is_intact = journal::is_intact(files, end);
            if written_end().file == number && !is_intact? {
                scrubbed.awaiting_save.push("the newest file of the journal");
            }
        }
        Ok(Some(scrubbed))
    }
}
