//! Handle of an export, which its reader holds.

use std::fmt;
use std::io;
use std::sync::Arc;

use super::core::Core;
use super::export::{ExportCursor, ExportedRow};

/// Rows of the state machine at one revision, without history and sessions. The export ends when this is dropped.
pub struct Export {
    core: Arc<Core>,
    id: u64,
    index: u64,
    revision: u64,
}

impl Export {
    /// Saves the state and walks through its index, which blocks the thread. Returns `None` while the index
    /// lacks a part of the last entry.
    pub(super) fn begin(core: &Arc<Core>) -> io::Result<Option<Self>> {
        // No entry is applied while the sessions are locked.
        let mut sessions = core.sessions.lock();
        core.replica().check()?;
        if core.is_unsettled() {
            return Ok(None);
        }
        core.save(&mut sessions)?;
        let cursor = ExportCursor::new(&core.replica());
        let revision = core.replica().head.revision();
        let index = core.replica().applied.index().unwrap_or_default();
        let id = core.cuts.lock().add_export(cursor);
        drop(sessions);
        Ok(Some(Self { core: Arc::clone(core), id, index, revision }))
    }

    /// Returns the index of the last entry in the exported state.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the revision of the exported state.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// As [`Export::next_rows`], but waits for the repair of a damaged row.
    ///
    /// # Errors
    /// As [`Export::next_rows`].
    pub async fn load_rows(&mut self) -> io::Result<Option<Vec<ExportedRow>>> {
        loop {
            match self.next_rows() {
                Err(error) => self.core.damage.recover_from(error).await?,
                rows => return rows,
            }
            self.skip_lost();
        }
    }

    /// Ends the export if it needs a version that was given up instead of being repaired.
    fn skip_lost(&self) {
        let mut cuts = self.core.cuts.lock();
        let Some(cursor) = cuts.exports.get_mut(&self.id) else { return };
        let replica = self.core.replica();
        if !replica.lost.iter().all(|(name, stand_in)| cursor.skip_lost(name, stand_in)) {
            cuts.exports.remove(&self.id);
        }
    }

    /// Returns some rows, possibly none, or `None` after the last one. Each row comes once, in no particular
    /// order. Blocks on the disk.
    ///
    /// # Errors
    /// Fails with `Interrupted` if the state was replaced, or the reader fell too far behind the writes; otherwise
    /// with the error of the disk.
    pub fn next_rows(&mut self) -> io::Result<Option<Vec<ExportedRow>>> {
        match self.core.cuts.lock().exports.get_mut(&self.id) {
            Some(cursor) => cursor.chunk(),
            None => {
                let lost = "the state was replaced, or overwritten faster than it could be read";
                Err(io::Error::new(io::ErrorKind::Interrupted, lost))
            }
        }
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        self.core.cuts.lock().exports.remove(&self.id);
    }
}

impl fmt::Debug for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export").field("revision", &self.revision).finish_non_exhaustive()
    }
}
