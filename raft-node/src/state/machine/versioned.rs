//! Rows that keep their earlier versions, since format level 1 of the cluster.
//!
//! A row is either plain ([`Rows`]) or versioned. Each change of versioned rows has a revision. The host
//! keeps all versions for a while, and always the newest one of a row that was not removed, so that any node
//! can read earlier states and the changes since then.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::copied::CopiedRows;
use super::memo::Memo;
use super::row_set::{Removed, RowSet};
use super::{Rows, RowsRead};
use crate::state::head::REVISION_STEP;
pub use crate::state::history_limits::HistoryLimits;

/// Version of a versioned row, without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Revision of the write.
    pub revision: u64,
    /// Revision of the write that created the row. A row that is removed and set again gets a new one.
    pub created: u64,
    /// Number of writes since the row was created: 1 for the write that created it, 0 for a removal.
    pub number: u64,
    /// Number that the machine stored with the version.
    pub tag: u64,
    /// Size of the value in bytes.
    pub size: u32,
}

impl Version {
    /// Returns whether this write removed the row.
    pub fn is_removal(&self) -> bool {
        self.number == 0
    }
}

/// Origin of a version, for people. Nothing is decided by it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Written {
    /// Leader's wall clock at the write, in milliseconds since the Unix epoch; 0 if it is not known.
    pub time_ms: u64,
    /// Name that the machine gave with [`VersionedRows::set_writer`]; empty if it gave none.
    pub writer: Bytes,
}

/// Revisions whose states can be read, both inclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// Revision at which rows could be versioned for the first time.
    pub first: u64,
    /// Oldest revision. All later changes are known.
    pub oldest: u64,
    /// Revision of the present state.
    pub newest: u64,
}

impl Span {
    /// Returns [`VersionsRead::next_kept`], given the last change up to `revision` and the first one after
    /// it.
    ///
    /// Each revision is a change, except for those that a restored cluster skipped: the old one may have
    /// given them to changes that were lost. The last one before the next change is that of the restored
    /// state.
    pub(crate) fn next_kept(self, revision: u64, before: Option<u64>, next: Option<u64>) -> u64 {
        let begin = before.unwrap_or_default().max(self.oldest);
        let end = next.map_or(self.newest, |next| next - 1);
        let is_skipped = begin < revision && revision < end && end - begin >= REVISION_STEP;
        if is_skipped { end } else { revision.max(self.oldest) }
    }
}

/// Function that receives the key and a version of a row, and returns whether to continue.
pub type VersionVisitor<'a> = dyn FnMut(&[u8], &Version) -> ControlFlow<()> + 'a;

/// Read access to plain and versioned rows.
pub trait VersionsRead: RowsRead {
    /// Returns the revisions whose states can be read. A restored cluster has skipped some in between:
    /// [`VersionsRead::next_kept`] knows them.
    fn span(&self) -> Span;

    /// Returns `revision` if its state and all later changes are known. Otherwise returns the next revision
    /// for which that is so. A revision that the cluster has not reached yet is returned as it is.
    fn next_kept(&self, revision: u64) -> u64 {
        revision.max(self.span().oldest)
    }

    /// Returns the cluster clock in milliseconds.
    fn clock_ms(&self) -> u64;

    /// Returns the cluster clock at which the cluster was restored, as [`Moment::restored_ms`].
    fn restored_ms(&self) -> u64 {
        0
    }

    /// Returns the byte that the machine set with [`VersionedRows::set_mark`]; 0 at first.
    fn mark(&self) -> u8;

    /// Returns the place for values that are derived from the plain rows, if there is one now.
    fn memo(&self) -> Option<&Memo> {
        None
    }

    /// Returns the version that a row had at `revision`, or `None` if it did not exist then.
    fn version(&self, key: &[u8], revision: u64) -> Option<Version>;

    /// Returns the value of a version.
    fn version_value(&self, key: &[u8], version: &Version) -> io::Result<Bytes>;

    /// Returns the leader's wall clock at the write of a version, in milliseconds since the Unix epoch; 0 if
    /// it is not known. It is always 0 for a command, which must not depend on wall clocks.
    fn version_time_ms(&self, key: &[u8], version: &Version) -> io::Result<u64>;

    /// Returns when and by whom a version was written. As [`VersionsRead::version_time_ms`], a command learns
    /// nothing from it.
    fn version_written(&self, key: &[u8], version: &Version) -> io::Result<Written> {
        Ok(Written { time_ms: self.version_time_ms(key, version)?, writer: Bytes::new() })
    }

    /// Calls `each` for the rows that existed at `revision`, with `from <= key` and, if `to` is given,
    /// `key < to`, ascending, until it breaks.
    fn each_row(&self, from: &[u8], to: Option<&[u8]>, revision: u64, each: &mut VersionVisitor<'_>);

    /// Returns the kept versions of a row, newest first, including removals.
    fn versions(&self, key: &[u8]) -> Vec<Version>;

    /// Calls `each` with the changes after `revision`, which must not be before the oldest one, in the order
    /// in which they were made, until it breaks.
    fn each_change(&self, revision: u64, each: &mut VersionVisitor<'_>);

    /// As [`VersionsRead::each_change`], with only the key and the revision of each change. That needs no
    /// search in the index.
    fn each_changed_key(&self, revision: u64, each: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>) {
        self.each_change(revision, &mut |key, version| each(key, version.revision));
    }

    /// Returns the first version of a row after `revision`, which may be a removal.
    fn next_version(&self, key: &[u8], revision: u64) -> Option<Version> {
        self.versions(key).into_iter().rfind(|version| version.revision > revision)
    }

    /// As [`VersionsRead::each_changed_key`], with the changes from `revision` on, except for the first `skip`
    /// of them. So a reader can continue within a revision that has many changes.
    fn each_changed_key_from(
        &self,
        revision: u64,
        mut skip: usize,
        each: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>,
    ) {
        self.each_changed_key(revision.saturating_sub(1), &mut |key, revision| {
            if skip == 0 {
                return each(key, revision);
            }
            skip -= 1;
            ControlFlow::Continue(())
        });
    }

    /// Returns the format level of the cluster.
    fn level(&self) -> u8 {
        0
    }

    /// Calls `each` with the keys of a set, ascending, until it breaks. Like the plain rows, a set has no
    /// earlier states, and it shows a large removal a moment before [`VersionsRead::span`] does.
    fn each_key_in(&self, set: &RowSet, each: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) {
        self.each_row(&set.from, set.to.as_deref(), self.span().newest, &mut |key, version| {
            if set.contains(key, version.tag) { each(key) } else { ControlFlow::Continue(()) }
        });
    }

    /// Returns the number of keys that [`VersionsRead::each_key_in`] has.
    fn count_in(&self, set: &RowSet) -> u64 {
        let mut count = 0;
        self.each_key_in(set, &mut |_| {
            count += 1;
            ControlFlow::Continue(())
        });
        count
    }
}

/// Plain and versioned rows as seen by one command, including its own changes.
pub trait VersionedRows: Rows + VersionsRead {
    /// Sets a versioned row. All changes of a command have the same revision. The limits are those of
    /// [`Rows::put`].
    fn set(&mut self, key: &[u8], value: Bytes, tag: u64) -> io::Result<()>;

    /// As [`VersionedRows::set`], for a caller that has just looked up the row's newest version. It saves a search.
    fn replace(&mut self, key: &[u8], _present: Option<Version>, value: Bytes, tag: u64) -> io::Result<()> {
        self.set(key, value, tag)
    }

    /// Removes a versioned row if it exists.
    fn remove(&mut self, key: &[u8]) -> io::Result<()>;

    /// Removes all rows of a set, in the order of their keys. Since format level 7, they may be any number: the
    /// command only counts them, and they take one row on the disk. After removing many, it should begin no
    /// further revision, because the index is then updated in a single step.
    fn remove_all(&mut self, set: &RowSet) -> io::Result<Removed> {
        let mut keys = Vec::new();
        self.each_key_in(set, &mut |key| {
            keys.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        });
        let mut removed = Removed::default();
        for key in keys {
            removed.add(1, self.version(&key, self.span().newest).into_iter().map(|version| version.tag));
            self.remove(&key)?;
        }
        Ok(removed)
    }

    /// Adds a row with a version from before the history, which replaces the plain row with the same key. It
    /// is not a change.
    fn adopt(&mut self, key: &[u8], version: Version, value: Bytes) -> io::Result<()>;

    /// Returns the revision of this command's changes. The command counts as a change from now on, even if it
    /// changes no versioned row.
    fn take_revision(&mut self) -> u64;

    /// Ends the present revision: later changes of this command get the next one.
    fn end_revision(&mut self);

    /// Gives the next changes the last revision of the command before. This is only for an import, which nothing reads
    /// meanwhile, and whose revisions may be larger than a command.
    fn resume_revision(&mut self) {}

    /// Returns these rows as a copy of another store, if they can be one.
    fn copied(&mut self) -> Option<&mut dyn CopiedRows> {
        None
    }

    /// Reports a change of plain rows to the readers of [`Node::notes_after`](crate::Node::notes_after).
    fn note(&mut self, _content: Bytes) {}

    /// Names the writer of the changes that this command makes from now on. The name is stored with each
    /// version, beginning with format level 6, and cut to [`WRITER_SIZE_MAX`] bytes.
    fn set_writer(&mut self, _writer: Bytes) {}

    /// Says that clients may no longer see the history before `revision`. [`Node::backup`](crate::Node::backup) leaves it
    /// out, and the limits alone decide how long it stays. The machine must hide it from its own readers.
    fn compact(&mut self, _revision: u64) {}

    /// Sets a byte that is part of the state.
    fn set_mark(&mut self, mark: u8);
}

/// Maximum size in bytes of the name of a writer.
pub const WRITER_SIZE_MAX: usize = u8::MAX as usize;

/// Information for a command besides the rows, since format level 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Moment {
    /// Cluster clock in milliseconds. It counts only while there is a leader, and never goes back.
    pub clock_ms: u64,
    /// Wall clock of the leader at the proposal, in milliseconds since the Unix epoch. Only for people: it
    /// may go back.
    pub wall_ms: u64,
    /// Number of this log entry. It is never used again, not even in a cluster that was restored from a
    /// backup.
    pub entry: u64,
    /// Cluster clock at which this cluster was restored from a backup; 0 if it was not.
    pub restored_ms: u64,
    /// Format level of the cluster. All members support it.
    pub level: u8,
}
