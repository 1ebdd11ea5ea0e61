//! Rows of the machine, as a reader sees them, or the command of one entry with its own changes.

mod bulk;
mod command;
mod copied;
mod stored;
mod undo;

use std::cell::RefCell;
use std::io;
use std::ops::{ControlFlow, Deref};

use bytes::Bytes;

use self::command::CommandBytes;
use self::stored::Part;
use self::undo::Undo;
use super::pinned::pins::Pin;
use super::replica::{LastWrite, Replica};
use super::rows::loads::Loads;
use super::rows::notes::Note;
use super::rows::row::{CLASS_USER, CLASS_VERSION, CLASS_VERSION_VALUE, Origin, key_of};
use super::rows::tree::Tree;
use super::rows::version_row::{VersionRow, version_key};
use super::versions::chain::Kept;
use super::versions::kept_changes::KeptChanges;
use super::waiting::history::RowChange;
use crate::command::HUGE_COMMAND_SIZE_MAX;
use crate::machine::{
    CopiedRows, Memo, Moment, ROW_KEY_SIZE_MAX, ROW_VALUE_SIZE_MAX, Removed, Rollback, RowSet, RowVisitor,
    Rows, RowsRead, Span, Version, VersionVisitor, VersionedRows, VersionsRead, WRITER_SIZE_MAX, Written,
};
use crate::plant;
use crate::state::head::Timeline;
use crate::state::levels::{HUGE_LEVEL, LARGE_LEVEL, RETENTION_LEVEL, WRITERS_LEVEL};

/// Maximum size of a row value in bytes before [`LARGE_LEVEL`].
const SMALL_ROW_VALUE_SIZE_MAX: usize = ROW_VALUE_SIZE_MAX - 1024 * 1024;
/// Size in bytes from which on the index shares the memory of a value instead of copying it.
const SHARED_SIZE_MIN: usize = 1024;
/// Number of rows that a scan requests from the store at first. It is unknown how many it will need.
const SCAN_ROWS_FIRST: usize = 8;

/// Rows in a replica. `R` is a mutable reference for a command, and a shared one for a reader.
pub(super) struct View<R> {
    replica: R,
    /// Before format level 1, it has only the revision. The changes of a command count when it has succeeded.
    timeline: Timeline,
    moment: Moment,
    is_command: bool,
    command: CommandBytes,
    /// Origin of the command's next change.
    origin: Origin,
    /// The command has the revision in `timeline`. Otherwise its first change takes the next one.
    has_revision: bool,
    /// Writer of the next versions; empty if the command has named none.
    writer: Bytes,
    undo: Undo,
    /// Values of a reader that must not wait for the disk.
    pub(super) loads: Option<RefCell<Loads>>,
    /// The history begins one revision earlier, with changes that lack the state before them.
    has_kept_changes: bool,
}

impl<'a> View<&'a Replica> {
    /// Creates the view of a reader. Each request makes several, and needs one field of most.
    #[inline]
    pub(super) fn of(replica: &'a Replica) -> Self {
        let moment = Moment { clock_ms: replica.head.time_ms, ..Moment::default() };
        let mut view = Self::new(replica, replica.applied.revision, moment);
        view.timeline.revision = replica.applied.revision;
        // Commands must see the same history on all members, so only readers do without the lost part.
        view.timeline.oldest = view.timeline.oldest.max(replica.lost.readable_from());
        view
    }

    /// Creates the view for the reader of a pin. It has the [kept changes](super::versions::kept_changes) if the pin is for them.
    pub(super) fn for_pin(replica: &'a Replica, pin: &Pin) -> Self {
        let mut view = Self::of(replica);
        if !pin.has_state()
            && pin.revision() + 1 == view.timeline.oldest
            && replica.kept_changes_of(view.timeline.oldest).is_some()
        {
            view.has_kept_changes = true;
            view.timeline.oldest = pin.revision();
        }
        view
    }
}

impl<'a> View<&'a mut Replica> {
    /// Lets the command of the entry at `index` change the rows. At format level 0, it has a revision. If it fails because it
    /// exceeds a limit, it has no effect.
    pub(super) fn change<T>(
        replica: &'a mut Replica,
        index: u64,
        body: Bytes,
        moment: Moment,
        command: impl FnOnce(&mut dyn VersionedRows) -> io::Result<T>,
    ) -> io::Result<Result<T, Rollback>> {
        let undo = Undo::begin(replica);
        let (origin, has_revision) = (Origin { index, n: 0 }, moment.level == 0);
        let mut view = Self {
            is_command: true,
            command: CommandBytes::new(body),
            origin,
            has_revision,
            undo,
            ..Self::new(replica, moment.entry, moment)
        };
        let done = match command(&mut view) {
            Ok(done) => done,
            Err(error) => return view.undo.roll_back(view.replica, error).map(Err),
        };
        view.replica.tree.keep_changes();
        view.end_revision();
        if view.replica.head.timeline.is_some_and(|before| before.revision != view.timeline.revision) {
            view.replica.last_write = Some(LastWrite { index, wall_ms: moment.wall_ms });
        }
        view.replica.head.timeline.iter_mut().for_each(|timeline| *timeline = view.timeline);
        Ok(Ok(done))
    }

    /// Checks a row against the limits for machines.
    fn check_size(&self, key: &[u8], value: &Bytes) -> io::Result<()> {
        let size_max = match self.timeline.level {
            ..LARGE_LEVEL => SMALL_ROW_VALUE_SIZE_MAX,
            LARGE_LEVEL..HUGE_LEVEL => ROW_VALUE_SIZE_MAX,
            HUGE_LEVEL.. => HUGE_COMMAND_SIZE_MAX,
        };
        Rollback::check_size("a key", key.len(), ROW_KEY_SIZE_MAX)?;
        Rollback::check_size("a value", value.len(), size_max)
    }

    /// Sets or removes a plain row. Watches learn of it if it `is_change`.
    fn set_plain(&mut self, key: &[u8], value: Option<Bytes>, is_change: bool) -> io::Result<()> {
        self.replica.memo = Memo::default();
        self.replica.set(&key_of(CLASS_USER, &[key]), value.as_ref().map(|value| (self.origin, value)))?;
        let change =
            || RowChange { revision: self.timeline.revision, key: Bytes::copy_from_slice(key), value };
        self.replica.row_changes.extend(is_change.then(change));
        Ok(())
    }

    /// Writes the next version of a row; `None` removes it.
    fn write(&mut self, key: &[u8], value: Option<Bytes>, tag: u64) -> io::Result<()> {
        let revision = self.take_revision();
        self.write_after(key, self.version(key, revision), value, tag)
    }

    /// As [`View::write`], given the row's newest version.
    fn write_after(
        &mut self,
        key: &[u8],
        present: Option<Version>,
        value: Option<Bytes>,
        tag: u64,
    ) -> io::Result<()> {
        let revision = self.take_revision();
        // A row that this revision has removed is created anew. Its writes at one revision count as one.
        let created = present.map_or(revision, |present| present.created);
        let number = present.map_or(1, |present| present.number + u64::from(present.revision < revision));
        let (number, value) = value.map_or((0, Bytes::new()), |value| (number, value));
        self.add(key, Version { revision, created, number, tag, size: value.len() as u32 }, &value, true)
    }

    fn add(&mut self, key: &[u8], version: Version, value: &Bytes, is_change: bool) -> io::Result<()> {
        let slice = self.command.slice_for(value);
        let value = slice.as_ref().unwrap_or(value);
        let (replica, clock_ms) = (&mut *self.replica, self.moment.clock_ms);
        let (wall_ms, writer) =
            if is_change { (self.moment.wall_ms, self.writer.clone()) } else { Default::default() };
        let row = VersionRow { version, clock_ms, wall_ms, writer, bulk: None };
        let row_key = version_key(CLASS_VERSION, version.revision, key);
        let encoded = row.encode(&row_key, self.origin, value);
        let hash = encoded.hash(&row_key);
        replica.tree.insert(&row_key, false, encoded, value);
        self.origin.n += 1;
        // A value that keeps the memory of its command must be most of it.
        let is_shared = value.len() >= SHARED_SIZE_MIN && self.command.is_mostly(value, SHARED_SIZE_MIN);
        let replaced = replica.versions.add(
            key,
            Kept { version, hash },
            (value, is_shared),
            is_change.then_some(clock_ms),
        );
        replica.machine_hash = replica.machine_hash.wrapping_add(hash).wrapping_sub(replaced.unwrap_or(0));
        if replaced.is_some() || row.is_apart() {
            let large = row.is_apart().then_some((self.origin, value));
            replica.set(&version_key(CLASS_VERSION_VALUE, version.revision, key), large)?;
            self.origin.n += u32::from(row.is_apart());
        }
        Ok(())
    }
}

impl<R: Deref<Target = Replica>> View<R> {
    #[inline]
    fn new(replica: R, revision: u64, moment: Moment) -> Self {
        let plain = || Timeline { revision, first: revision, oldest: revision, ..Timeline::default() };
        let (timeline, (origin, writer)) = (replica.head.timeline.unwrap_or_else(plain), Default::default());
        Self {
            replica,
            timeline,
            moment,
            is_command: false,
            command: CommandBytes::default(),
            origin,
            has_revision: false,
            writer,
            undo: Undo::default(),
            loads: None,
            has_kept_changes: false,
        }
    }

    /// Returns the kept changes with their revision, if this view has them, and they come after `revision`.
    fn kept_changes_after(&self, revision: u64) -> Option<(&KeptChanges, u64)> {
        let is_wanted = self.has_kept_changes && revision <= self.timeline.oldest;
        Some((self.replica.kept_changes.as_ref().filter(|_| is_wanted)?, self.timeline.oldest + 1))
    }

    /// Returns the last revision that may be seen. The index has a part of the next one after a command has
    /// failed, and while a bulk removal is being settled.
    fn end(&self) -> u64 {
        let is_partial = self.replica.is_torn || self.replica.versions.unsettled_revision().is_some();
        if is_partial && !self.is_command { self.timeline.revision } else { u64::MAX }
    }

    /// Returns the rows, unless a command that has failed may have changed some of them.
    fn tree(&self) -> io::Result<&Tree> {
        if self.is_command { Ok(()) } else { self.replica.check() }.map(|()| &self.replica.tree)
    }
}

impl<R: Deref<Target = Replica>> RowsRead for View<R> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.tree()?.value(&key_of(CLASS_USER, &[key]))
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> io::Result<()> {
        let to = to.map_or_else(|| key_of(CLASS_USER + 1, &[]), |to| key_of(CLASS_USER, &[to]));
        for row in self.tree()?.rows(&key_of(CLASS_USER, &[from]), &to, SCAN_ROWS_FIRST) {
            if row.and_then(|(key, (_, value))| each(key.slice(1..), value))?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl<R: Deref<Target = Replica>> VersionsRead for View<R> {
    fn span(&self) -> Span {
        let Timeline { first, oldest, revision: newest, .. } = self.timeline;
        Span { first, oldest, newest }
    }

    fn next_kept(&self, revision: u64) -> u64 {
        let (before, next) = self.replica.versions.changes_around(revision);
        self.span().next_kept(revision, before, next)
    }

    fn clock_ms(&self) -> u64 {
        self.moment.clock_ms
    }

    fn restored_ms(&self) -> u64 {
        self.timeline.restored_ms
    }

    fn mark(&self) -> u8 {
        self.timeline.mark
    }

    fn memo(&self) -> Option<&Memo> {
        Some(&self.replica.memo)
    }

    fn version(&self, key: &[u8], revision: u64) -> Option<Version> {
        self.replica.versions.at(key, revision.min(self.end()))
    }

    fn version_value(&self, key: &[u8], version: &Version) -> io::Result<Bytes> {
        if version.is_removal() {
            return Ok(Bytes::new());
        }
        match self.replica.versions.find(key).and_then(|chain| chain.value(version.revision)) {
            Some(value) => Ok(value),
            None => Ok(self.stored(key, version, Part::Value)?.value),
        }
    }

    fn version_time_ms(&self, key: &[u8], version: &Version) -> io::Result<u64> {
        self.version_written(key, version).map(|written| written.time_ms)
    }

    fn version_written(&self, key: &[u8], version: &Version) -> io::Result<Written> {
        // Wall clocks must not affect the state.
        if self.is_command {
            return Ok(Written::default());
        }
        if version.is_removal() {
            return self.removal_written(key, version.revision);
        }
        Ok(self.stored(key, version, Part::Origin)?.written)
    }

    fn each_row(&self, from: &[u8], to: Option<&[u8]>, revision: u64, each: &mut VersionVisitor<'_>) {
        let revision = revision + u64::from(plant::PAST_WITH_NEXT.is_planted() && !self.is_command);
        self.replica.versions.each_row(from, to, revision.min(self.end()), each);
    }

    fn versions(&self, key: &[u8]) -> Vec<Version> {
        let all = self.replica.versions.find(key).into_iter().flat_map(|chain| chain.since(0).rev());
        let mut versions: Vec<Version> = all.filter(|version| version.revision <= self.end()).collect();
        if !self.is_command && !self.replica.lost.is_empty() {
            // As after a compaction, the version that exists at the oldest revision is the last one.
            let later = versions.partition_point(|version| version.revision > self.timeline.oldest);
            let existed = versions.get(later).is_some_and(|version| !version.is_removal());
            versions.truncate(later + usize::from(existed));
        }
        versions
    }

    fn next_version(&self, key: &[u8], revision: u64) -> Option<Version> {
        if let Some((changes, revision)) = self.kept_changes_after(revision)
            && changes.contains(key)
        {
            // What that revision has written is a part of its state.
            let removal = Version { revision, created: 0, number: 0, tag: 0, size: 0 };
            return Some(
                self.replica.versions.written_at(key, revision).map_or(removal, |kept| kept.version),
            );
        }
        let next = self.replica.versions.find(key)?.since(revision.checked_add(1)?).next();
        next.filter(|version| version.revision <= self.end())
    }

    fn each_changed_key(&self, revision: u64, each: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>) {
        self.each_changed_key_from(revision.saturating_add(1), 0, each);
    }

    fn each_changed_key_from(
        &self,
        mut revision: u64,
        mut skip: usize,
        each: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>,
    ) {
        if let Some((changes, changed)) = self.kept_changes_after(revision.saturating_sub(1)) {
            if changes.keys.iter().skip(skip).try_for_each(|key| each(key, changed)).is_break() {
                return;
            }
            // The index may still have the last ones of that revision.
            revision = changed + 1;
            skip = skip.saturating_sub(changes.keys.len());
        }

        let end = self.end();
        let mut changes =
            self.replica.versions.changes_from(revision, skip).take_while(|it| it.revision <= end);
        let _ = changes.try_for_each(|change| each(&change.key, change.revision));
    }

    fn level(&self) -> u8 {
        self.timeline.level
    }

    fn each_key_in(&self, set: &RowSet, each: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) {
        let _ = self.replica.versions.keys_in(set).try_for_each(|key| each(key));
    }

    fn count_in(&self, set: &RowSet) -> u64 {
        self.replica.versions.keys_in(set).count() as u64
    }

    fn each_change(&self, revision: u64, each: &mut VersionVisitor<'_>) {
        self.each_changed_key(revision, &mut |key, revision| {
            let version = self.next_version(key, revision - 1);
            version.map_or(ControlFlow::Continue(()), |version| each(key, &version))
        });
    }
}

impl Rows for View<&mut Replica> {
    fn put(&mut self, key: &[u8], value: Bytes) -> io::Result<()> {
        self.check_size(key, &value)?;
        self.set_plain(key, Some(value), self.has_revision)?;
        self.origin.n += 1;
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> io::Result<()> {
        self.set_plain(key, None, self.has_revision)
    }
}

impl VersionedRows for View<&mut Replica> {
    fn set(&mut self, key: &[u8], value: Bytes, tag: u64) -> io::Result<()> {
        self.check_size(key, &value)?;
        self.write(key, Some(value), tag)
    }

    fn replace(&mut self, key: &[u8], present: Option<Version>, value: Bytes, tag: u64) -> io::Result<()> {
        debug_assert_eq!(present, self.version(key, u64::MAX));
        self.check_size(key, &value)?;
        self.write_after(key, present, Some(value), tag)
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        self.version(key, self.timeline.revision).map_or(Ok(()), |_| self.write(key, None, 0))
    }

    fn remove_all(&mut self, set: &RowSet) -> io::Result<Removed> {
        self.remove_set(set)
    }

    fn adopt(&mut self, key: &[u8], version: Version, value: Bytes) -> io::Result<()> {
        self.check_size(key, &value)?;
        self.set_plain(key, None, false)?;
        self.undo.adopted.push(Bytes::copy_from_slice(key));
        self.add(key, version, &value, false)
    }

    fn take_revision(&mut self) -> u64 {
        if !self.has_revision {
            self.settle_earlier_revision();
            self.timeline.revision += 1;
            self.has_revision = true;
        }
        self.timeline.revision
    }

    fn end_revision(&mut self) {
        if self.has_revision {
            self.seal_bulk();
            self.has_revision = false;
        }
    }

    fn resume_revision(&mut self) {
        self.undo.is_impossible = true;
        self.has_revision = true;
    }

    fn copied(&mut self) -> Option<&mut dyn CopiedRows> {
        self.undo.is_impossible = true;
        Some(self)
    }

    fn note(&mut self, content: Bytes) {
        self.undo.is_impossible = true;
        self.replica.unversioned_digest.take();
        self.replica.notes.add(Note {
            index: self.origin.index,
            revision: self.timeline.revision,
            is_late: !self.has_revision,
            wall_ms: self.moment.wall_ms,
            content,
        });
    }

    fn set_writer(&mut self, mut writer: Bytes) {
        if self.timeline.level >= WRITERS_LEVEL {
            writer.truncate(WRITER_SIZE_MAX);
            self.writer = writer;
        }
    }

    fn compact(&mut self, revision: u64) {
        if self.timeline.level >= RETENTION_LEVEL {
            self.timeline.compacted = self.timeline.compacted.max(revision);
        }
    }

    fn set_mark(&mut self, mark: u8) {
        self.timeline.mark = mark;
    }
}
