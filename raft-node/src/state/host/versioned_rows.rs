//! Versioned rows as seen by the command of one entry.

use std::io;

use bytes::Bytes;

use super::round::MachineRows;
use super::row::{damaged, user_key};
use super::versions::{VersionRow, version_key, version_value_key};
use crate::machine::{Memo, Span, Version, VersionVisitor, VersionedRows, VersionsRead, WRITER_SIZE_MAX};
use crate::state::head::{Timeline, WRITERS_LEVEL};

/// Reads the row of a version and its value. `get` returns the value of a row by its key in the tree.
pub(super) fn read_version(
    key: &[u8],
    revision: u64,
    get: impl Fn(&Bytes) -> io::Result<Option<Bytes>>,
) -> io::Result<(VersionRow, Bytes)> {
    let row_key = version_key(revision, key);
    let row = get(&row_key)?.ok_or_else(|| damaged(&row_key, "a version is missing"))?;
    match VersionRow::decode(&row_key, &row)? {
        (row, Some(value)) => Ok((row, value)),
        (row, None) => {
            let value_key = version_value_key(revision, key);
            let value = get(&value_key)?.filter(|value| value.len() == row.version.size as usize);
            Ok((row, value.ok_or_else(|| damaged(&value_key, "the value of a version"))?))
        }
    }
}

impl MachineRows<'_, '_> {
    /// Returns the version of a row at `revision`, if the row existed.
    fn live(&self, key: &[u8], revision: u64) -> Option<Version> {
        let found = self.round.versions.at(key, revision);
        found.map(|kept| kept.version).filter(|version| !version.is_removal())
    }

    /// Writes the next version of a row; `None` removes it.
    fn write(&mut self, key: &[u8], value: Option<Bytes>, tag: u64) -> io::Result<()> {
        let revision = self.take_revision();
        // A row that this revision has removed is created anew, and several writes at one revision count as
        // one.
        let present = self.live(key, revision);
        let created = present.map_or(revision, |present| present.created);
        let number = match present {
            _ if value.is_none() => 0,
            Some(present) => present.number + u64::from(present.revision < revision),
            None => 1,
        };
        let value = value.unwrap_or_default();
        let version = Version { revision, created, number, tag, size: value.len() as u32 };
        self.add(key, version, value, true)
    }

    fn add(&mut self, key: &[u8], version: Version, value: Bytes, is_change: bool) -> io::Result<()> {
        let (clock_ms, wall_ms) = (self.moment.clock_ms, if is_change { self.moment.wall_ms } else { 0 });
        let writer = if is_change { self.writer.clone() } else { Bytes::new() };
        let row = VersionRow { version, clock_ms, wall_ms, writer };
        let row_key = version_key(version.revision, key);
        let encoded = row.encode(&row_key, self.origin, &value);
        let hash = self.round.add_version(row_key, encoded);
        self.origin.n += 1;
        let value_key = || version_value_key(version.revision, key);
        let large = row.is_apart().then(|| value.clone());
        if let Some(hash) = self.round.versions.add(key, &row, hash, value, is_change) {
            self.round.replace_version(hash);
            self.round.set(value_key(), None)?;
        }
        if let Some(large) = large {
            self.round.set(value_key(), Some((self.origin, large)))?;
            self.origin.n += 1;
        }
        Ok(())
    }
}

impl VersionsRead for MachineRows<'_, '_> {
    fn span(&self) -> Span {
        let Timeline { first, oldest, revision: newest, .. } = self.timeline;
        Span { first, oldest, newest }
    }

    fn next_kept(&self, revision: u64) -> u64 {
        let (before, next) = self.round.versions.changes_around(revision);
        self.span().next_kept(revision, before, next)
    }

    fn clock_ms(&self) -> u64 {
        self.moment.clock_ms
    }

    fn restored_ms(&self) -> u64 {
        self.moment.restored_ms
    }

    fn mark(&self) -> u8 {
        self.timeline.mark
    }

    fn memo(&self) -> Option<&Memo> {
        self.round.memo()
    }

    fn version(&self, key: &[u8], revision: u64) -> Option<Version> {
        self.live(key, revision)
    }

    fn version_value(&self, key: &[u8], version: &Version) -> io::Result<Bytes> {
        match self.round.versions.value(key, version.revision) {
            Some(value) => Ok(value),
            None => read_version(key, version.revision, |key| self.round.value(key)).map(|(_, value)| value),
        }
    }

    fn version_time_ms(&self, _key: &[u8], _version: &Version) -> io::Result<u64> {
        // Wall clocks must not affect the state.
        Ok(0)
    }

    fn each_row(&self, from: &[u8], to: Option<&[u8]>, revision: u64, each: &mut VersionVisitor<'_>) {
        self.round.versions.each_row(from, to, revision, each);
    }

    fn versions(&self, key: &[u8]) -> Vec<Version> {
        self.round.versions.of(key)
    }

    fn each_change(&self, revision: u64, each: &mut VersionVisitor<'_>) {
        let versions = &self.round.versions;
        for change in versions.changes_after(revision) {
            let found = versions.at(&change.key, change.revision);
            if found.is_some_and(|kept| each(&change.key, &kept.version).is_break()) {
                return;
            }
        }
    }
}

impl VersionedRows for MachineRows<'_, '_> {
    fn set(&mut self, key: &[u8], value: Bytes, tag: u64) -> io::Result<()> {
        self.check_size(key, &value)?;
        self.write(key, Some(value), tag)
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        match self.live(key, self.timeline.revision) {
            Some(_) => self.write(key, None, 0),
            None => Ok(()),
        }
    }

    fn adopt(&mut self, key: &[u8], version: Version, value: Bytes) -> io::Result<()> {
        self.check_size(key, &value)?;
        self.round.set(user_key(key), None)?;
        self.add(key, version, value, false)
    }

    fn take_revision(&mut self) -> u64 {
        if !self.has_revision {
            self.has_revision = true;
            self.timeline.revision += 1;
        }
        self.timeline.revision
    }

    fn end_revision(&mut self) {
        self.has_revision = false;
    }

    fn set_writer(&mut self, mut writer: Bytes) {
        if self.timeline.level >= WRITERS_LEVEL {
            writer.truncate(WRITER_SIZE_MAX);
            self.writer = writer;
        }
    }

    fn set_mark(&mut self, mark: u8) {
        self.timeline.mark = mark;
    }
}
