//! Rows as the reader of a pin sees them: the history, continued by the pinned versions.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;

use super::super::versions::RowKey;
use super::pins::{Pin, PinError};
use super::{Pinned, PinnedVersion};
use crate::machine::{
    Memo, RowSet, RowVisitor, RowsRead, Span, Version, VersionVisitor, VersionsRead, Written,
};
use crate::state::mvcc::rows::loads::{Loads, Stored};

/// Calls `read` with rows whose history reaches back to `pin`.
pub(in super::super) fn read_pinned<T>(
    history: &dyn VersionsRead,
    pinned: &Pinned,
    pin: &Pin,
    loads: Option<&RefCell<Loads>>,
    read: impl FnOnce(&dyn VersionsRead) -> io::Result<T>,
) -> Result<T, PinError> {
    let oldest = history.span().oldest;
    if pin.revision() >= oldest {
        return read(history).map_err(PinError::Disk);
    }
    if pinned.begin.is_none_or(|begin| pin.revision() < begin) {
        return Err(PinError::Lost { oldest });
    }
    pin.touch();
    let view = PinnedView { history, pinned, loads, oldest: pin.revision(), lacks_value: Cell::new(false) };
    let found = read(&view);
    if view.lacks_value.get() {
        return Err(PinError::Lost { oldest });
    }
    found.map_err(PinError::Disk)
}

/// Each version and each change is either in the history or pinned. The pinned ones are the earlier ones.
struct PinnedView<'a> {
    history: &'a dyn VersionsRead,
    pinned: &'a Pinned,
    loads: Option<&'a RefCell<Loads>>,
    oldest: u64,
    /// The reader has asked for a value that was given up.
    lacks_value: Cell<bool>,
}

impl PinnedView<'_> {
    fn row(&self, key: &[u8]) -> Option<&VecDeque<PinnedVersion>> {
        RowKey::find(&self.pinned.rows, key)
    }

    /// Returns the first pinned version of a row from `revision` on.
    fn first_from(&self, key: &[u8], revision: u64) -> Option<&PinnedVersion> {
        let row = self.row(key)?;
        row.get(row.partition_point(|pinned| pinned.version.revision < revision))
    }

    /// Returns the origin and the value of a version, or `None` if it is in the history.
    fn read(&self, key: &[u8], version: &Version) -> Option<io::Result<Stored>> {
        let pinned = self.first_from(key, version.revision).filter(|pinned| pinned.version == *version)?;
        let found = pinned.value.and_then(|location| self.pinned.values.read(location, self.loads));
        if found.is_none() {
            self.lacks_value.set(true);
        }
        Some(found.ok_or_else(|| io::Error::other("a pinned value was given up")))
    }
}

/// Returns the version that a row had at `revision`, if that is a pinned one.
fn version_at(row: &VecDeque<PinnedVersion>, revision: u64) -> Option<Version> {
    let pinned = row.get(row.partition_point(|pinned| pinned.end <= revision))?;
    (pinned.version.revision <= revision).then_some(pinned.version)
}

impl RowsRead for PinnedView<'_> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.history.get(key)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> io::Result<()> {
        self.history.scan(from, to, each)
    }
}

impl VersionsRead for PinnedView<'_> {
    fn span(&self) -> Span {
        Span { oldest: self.oldest, ..self.history.span() }
    }

    fn next_kept(&self, revision: u64) -> u64 {
        if revision < self.history.span().oldest {
            return revision.max(self.oldest);
        }
        self.history.next_kept(revision)
    }

    fn clock_ms(&self) -> u64 {
        self.history.clock_ms()
    }

    fn restored_ms(&self) -> u64 {
        self.history.restored_ms()
    }

    fn mark(&self) -> u8 {
        self.history.mark()
    }

    fn memo(&self) -> Option<&Memo> {
        self.history.memo()
    }

    fn version(&self, key: &[u8], revision: u64) -> Option<Version> {
        self.history.version(key, revision).or_else(|| version_at(self.row(key)?, revision))
    }

    fn version_value(&self, key: &[u8], version: &Version) -> io::Result<Bytes> {
        match self.read(key, version) {
            Some(found) => found.map(|stored| stored.value),
            None => self.history.version_value(key, version),
        }
    }

    fn version_time_ms(&self, key: &[u8], version: &Version) -> io::Result<u64> {
        self.version_written(key, version).map(|written| written.time_ms)
    }

    fn version_written(&self, key: &[u8], version: &Version) -> io::Result<Written> {
        match self.read(key, version) {
            Some(found) => found.map(|stored| stored.written),
            None => self.history.version_written(key, version),
        }
    }

    fn each_row(&self, from: &[u8], to: Option<&[u8]>, revision: u64, each: &mut VersionVisitor<'_>) {
        let bounds = (Bound::Included(from), to.map_or(Bound::Unbounded, |to| Bound::Excluded(to.max(from))));
        let mut pinned = self.pinned.rows.range::<[u8], _>(bounds).peekable();
        // Visits the pinned rows before a key, or all that are left.
        let mut visit_pinned = |end: Option<&[u8]>, each: &mut VersionVisitor<'_>| {
            while let Some((key, row)) = pinned.next_if(|(key, _)| end.is_none_or(|end| key[..] < *end)) {
                if let Some(version) = version_at(row, revision) {
                    each(key, &version)?;
                }
            }
            ControlFlow::Continue(())
        };
        let mut flow = ControlFlow::Continue(());
        self.history.each_row(from, to, revision, &mut |key, version| {
            flow = visit_pinned(Some(key), each);
            if flow.is_continue() {
                flow = each(key, version);
            }
            flow
        });
        if flow.is_continue() {
            let _ = visit_pinned(None, each);
        }
    }

    fn versions(&self, key: &[u8]) -> Vec<Version> {
        let mut versions = self.history.versions(key);
        let pinned = self.row(key).into_iter().flatten().rev();
        versions.extend(pinned.take_while(|pinned| pinned.end > self.oldest).map(|pinned| pinned.version));
        versions
    }

    fn next_version(&self, key: &[u8], revision: u64) -> Option<Version> {
        let pinned = self.first_from(key, revision.checked_add(1)?).map(|pinned| pinned.version);
        pinned.or_else(|| self.history.next_version(key, revision))
    }

    fn each_changed_key(&self, revision: u64, each: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>) {
        self.each_changed_key_from(revision.saturating_add(1), 0, each);
    }

    fn each_changed_key_from(
        &self,
        revision: u64,
        skip: usize,
        each: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>,
    ) {
        let changes = &self.pinned.changes;
        let first = changes.partition_point(|(changed, _)| *changed < revision);
        let skipped = skip.min(changes.len() - first);
        if changes.iter_from(first + skipped).try_for_each(|(changed, key)| each(key, *changed)).is_continue()
        {
            self.history.each_changed_key_from(revision, skip - skipped, each);
        }
    }

    fn level(&self) -> u8 {
        self.history.level()
    }

    fn each_key_in(&self, set: &RowSet, each: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) {
        self.history.each_key_in(set, each);
    }

    fn count_in(&self, set: &RowSet) -> u64 {
        self.history.count_in(set)
    }

    fn each_change(&self, revision: u64, each: &mut VersionVisitor<'_>) {
        self.each_changed_key(revision, &mut |key, changed| match self.next_version(key, changed - 1) {
            Some(version) => each(key, &version),
            None => ControlFlow::Continue(()),
        });
    }
}
