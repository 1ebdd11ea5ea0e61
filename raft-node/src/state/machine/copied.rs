//! Versioned rows that are a copy of those of another store, with its revisions.

use std::io;

use bytes::Bytes;

use super::Version;

/// What a command needs besides [`VersionedRows`](super::VersionedRows) to keep a copy. Since format level 7.
///
/// A copy that has lost track of its original is replaced in three stages: [`forget_some`](Self::forget_some) until
/// the history is empty, [`begin_at`](Self::begin_at), and then [`discard`](Self::discard) and
/// [`adopt`](super::VersionedRows::adopt) for each row that differs. The machine must keep readers away during the last.
pub trait CopiedRows {
    /// As [`set`](super::VersionedRows::set), with the numbers of the original. The version has the command's revision.
    fn set_version(&mut self, key: &[u8], version: Version, value: Bytes) -> io::Result<()>;

    /// Skips the revisions up to this one, which is at least [`REVISION_STEP`](crate::offline::REVISION_STEP) ahead.
    fn skip_to(&mut self, revision: u64);

    /// Removes the oldest changes from the history. Returns whether none is left.
    fn forget_some(&mut self) -> io::Result<bool>;

    /// Makes `revision` the oldest and the newest one, and ends all pins before it. The history must be empty.
    fn begin_at(&mut self, revision: u64);

    /// Removes a row, if it exists, without a change. The history must be empty.
    fn discard(&mut self, key: &[u8]) -> io::Result<()>;

    /// Raises the [numbers](super::Moment::entry) of all later entries by `count`.
    fn skip_entries(&mut self, count: u64);

    /// Sets [`Moment::restored_ms`](super::Moment::restored_ms) to the present.
    fn set_restored(&mut self);
}
