//! Plain and versioned rows in memory, as they are since format level 1. They count what a command reads.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use kv_client_protocol::api::Transaction;
use raft_node::machine::{
    Moment, RowVisitor, Rows, RowsRead, Span, StateMachine, Version, VersionVisitor, VersionedRows,
    VersionsRead,
};

use crate::native_txn::{TransactionAnswer, TransactionCommand};
use crate::{KvMachine, Row, keys, row_key};

/// State of the machine, with the revisions and the clock of a host.
#[derive(Default)]
pub(crate) struct Versioned {
    /// Plain rows. Removed ones are kept as `None`: a disk also steps over them until it has saved the
    /// removal.
    plain: BTreeMap<Vec<u8>, Option<Bytes>>,
    /// Versions of each row with their values, oldest first.
    versions: BTreeMap<Vec<u8>, Vec<(Version, Bytes)>>,
    revision: u64,
    has_revision: bool,
    mark: u8,
    /// Writer of the last command.
    pub(super) writer: Bytes,
    pub(super) moment: Moment,
    /// Number of rows that scans have stepped over, including removed ones.
    pub(super) steps: Cell<usize>,
    /// Size in bytes of the values that were read.
    pub(super) read: Cell<usize>,
}

impl Versioned {
    /// Creates the state of a cluster that never had keys in plain rows.
    pub(crate) fn new() -> Self {
        Self { mark: keys::ALL_ADOPTED, ..Self::default() }
    }

    /// Adds a key as earlier versions stored it.
    pub(super) fn add_plain(&mut self, key: &[u8], value: Bytes) {
        self.revision += 1;
        let row = Row { create_revision: self.revision, mod_revision: self.revision, value };
        self.plain.insert(row_key(key).to_vec(), Some(row.encode()));
    }

    /// Applies an entry with `change`.
    pub(crate) fn entry<T>(&mut self, change: impl FnOnce(&Moment, &mut Self) -> io::Result<T>) -> T {
        self.moment.entry += 1;
        self.has_revision = false;
        self.writer = Bytes::new();
        let moment = self.moment;
        change(&moment, self).unwrap()
    }

    pub(super) fn commit(&mut self, transaction: Transaction) -> TransactionAnswer {
        TransactionAnswer::decode(&self.apply(&TransactionCommand::Transaction(transaction))).unwrap()
    }

    /// Returns the detail of the answer to a command.
    pub(super) fn apply(&mut self, command: &TransactionCommand) -> Bytes {
        let command = command.encode().unwrap();
        let detail = self.entry(|moment, rows| KvMachine.apply_versioned(moment, rows, &command));
        assert!(detail.len() <= raft_node::command::DETAIL_SIZE_MAX);
        detail
    }

    pub(super) fn tick(&mut self) -> u64 {
        self.entry(|moment, rows| KvMachine.tick(moment, rows))
    }

    /// Returns all present keys with their leases.
    pub(super) fn leases_of_keys(&self) -> Vec<(Bytes, u64)> {
        let (found, next) = keys::range(self, b"", None, self.revision, usize::MAX, usize::MAX).unwrap();
        assert_eq!(next, None);
        found.into_iter().map(|found| (found.key, found.version.tag)).collect()
    }

    fn add(&mut self, key: &[u8], value: Option<Bytes>, tag: u64) {
        let (revision, present) = (self.take_revision(), self.version(key, self.revision));
        let created = present.map_or(revision, |present| present.created);
        let number = value.as_ref().map_or(0, |_| present.map_or(1, |present| present.number + 1));
        let value = value.unwrap_or_default();
        let version = Version { revision, created, number, tag, size: value.len() as u32 };
        self.versions.entry(key.to_vec()).or_default().push((version, value));
    }
}

impl RowsRead for Versioned {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.plain.get(key).cloned().flatten())
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> io::Result<()> {
        let rows = self.plain.range(from.to_vec()..);
        for (key, row) in rows.take_while(|(key, _)| to.is_none_or(|to| key.as_slice() < to)) {
            self.steps.set(self.steps.get() + 1);
            if let Some(row) = row {
                self.read.set(self.read.get() + row.len());
                if each(Bytes::copy_from_slice(key), row.clone())?.is_break() {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl Rows for Versioned {
    fn put(&mut self, key: &[u8], value: Bytes) -> io::Result<()> {
        self.plain.insert(key.to_vec(), Some(value));
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> io::Result<()> {
        self.plain.insert(key.to_vec(), None);
        Ok(())
    }
}

impl VersionsRead for Versioned {
    fn span(&self) -> Span {
        Span { first: 0, oldest: 0, newest: self.revision }
    }

    fn clock_ms(&self) -> u64 {
        self.moment.clock_ms
    }

    fn mark(&self) -> u8 {
        self.mark
    }

    fn level(&self) -> u8 {
        self.moment.level
    }

    fn version(&self, key: &[u8], revision: u64) -> Option<Version> {
        let mut versions = self.versions.get(key)?.iter().rev().map(|(version, _)| *version);
        versions.find(|version| version.revision <= revision).filter(|version| !version.is_removal())
    }

    fn version_value(&self, key: &[u8], version: &Version) -> io::Result<Bytes> {
        self.read.set(self.read.get() + version.size as usize);
        let found = self.versions[key].iter().rev().find(|(it, _)| it == version);
        found.map(|(_, value)| value.clone()).ok_or_else(|| io::Error::other("no such version"))
    }

    fn version_time_ms(&self, _key: &[u8], _version: &Version) -> io::Result<u64> {
        Ok(0)
    }

    fn each_row(&self, from: &[u8], to: Option<&[u8]>, revision: u64, each: &mut VersionVisitor<'_>) {
        let keys = self.versions.range(from.to_vec()..).map(|(key, _)| key);
        for key in keys.take_while(|key| to.is_none_or(|to| key.as_slice() < to)) {
            if self.version(key, revision).is_some_and(|version| each(key, &version).is_break()) {
                break;
            }
        }
    }

    fn versions(&self, key: &[u8]) -> Vec<Version> {
        self.versions.get(key).into_iter().flatten().rev().map(|(version, _)| *version).collect()
    }

    fn each_change(&self, revision: u64, each: &mut VersionVisitor<'_>) {
        let all = self.versions.iter().flat_map(|(key, versions)| versions.iter().map(move |it| (key, it.0)));
        let mut changes: Vec<_> = all.filter(|(_, version)| version.revision > revision).collect();
        changes.sort_by_key(|(_, version)| version.revision);
        let _ = changes.into_iter().try_for_each(|(key, version)| each(key, &version));
    }
}

impl VersionedRows for Versioned {
    fn set(&mut self, key: &[u8], value: Bytes, tag: u64) -> io::Result<()> {
        self.add(key, Some(value), tag);
        Ok(())
    }

    fn remove(&mut self, key: &[u8]) -> io::Result<()> {
        if self.version(key, self.revision).is_some() {
            self.add(key, None, 0);
        }
        Ok(())
    }

    fn adopt(&mut self, key: &[u8], version: Version, value: Bytes) -> io::Result<()> {
        self.plain.insert(key.to_vec(), None);
        self.versions.entry(key.to_vec()).or_default().push((version, value));
        Ok(())
    }

    fn take_revision(&mut self) -> u64 {
        self.revision += u64::from(!std::mem::replace(&mut self.has_revision, true));
        self.revision
    }

    fn end_revision(&mut self) {
        self.has_revision = false;
    }

    fn set_writer(&mut self, writer: Bytes) {
        self.writer = writer;
    }

    fn set_mark(&mut self, mark: u8) {
        self.mark = mark;
    }
}
