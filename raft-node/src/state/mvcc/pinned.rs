//! Versions that have left the history, and that pins still need.
//!
//! They are copies: an index in memory, and the values in temporary files. The rows of the state are removed as on
//! every other node, so hash, snapshots and the folder after a crash are the same with and without pins.

pub(super) mod pins;
mod values;
mod view;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use self::pins::Pins;
use self::values::{ValueLocation, Values};
pub(super) use self::view::read_pinned;
use super::EngineConfig;
use super::rows::tree::Tree;
use super::versions::chunked::Chunked;
use super::versions::{Forgotten, RowKey, Versions};
use crate::disk::Files;
use crate::machine::Version;

/// Continuation of the history into the past.
///
/// Together with the history, it has every state from `begin` on, and every change after it. Changes up to `begin`,
/// and the versions that they ended, are leftovers that no read finds. They are removed a few at a time.
pub(super) struct Pinned {
    pub(super) pins: Pins,
    /// Oldest revision that can be read; `None` if it is that of the history.
    begin: Option<u64>,
    /// Versions of each row, ascending.
    rows: BTreeMap<RowKey, VecDeque<PinnedVersion>>,
    /// Revisions and keys of the changes, in the order in which they were made.
    changes: Chunked<(u64, RowKey)>,
    values: Values,
    /// Approximate memory use of `rows` and `changes` in bytes.
    memory_size: usize,
    /// Memory in bytes that they may use besides what the index has released since they were empty.
    memory_size_max: usize,
    /// Largest size of the index since then.
    index_size_peak: usize,
}

struct PinnedVersion {
    version: Version,
    /// Revision of the change that replaced it. A removal has its own.
    end: u64,
    /// `None` if the value could not be read.
    value: Option<ValueLocation>,
}

impl Pinned {
    pub(super) fn new(files: Arc<dyn Files>, config: &EngineConfig) -> Self {
        Self::empty(Pins::default(), Values::new(files), config.pinned_size_max())
    }

    /// Returns an empty one with the same pins, for a state that replaces this one.
    pub(super) fn successor(&self) -> Self {
        Self::empty(self.pins.clone(), self.values.successor(), self.memory_size_max)
    }

    fn empty(pins: Pins, values: Values, memory_size_max: usize) -> Self {
        Self {
            pins,
            begin: None,
            rows: BTreeMap::new(),
            changes: Chunked::default(),
            values,
            memory_size: 0,
            memory_size_max,
            index_size_peak: 0,
        }
    }

    /// Returns whether nothing is kept.
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Notes that the oldest revision of the history moves from `before` to `oldest`. Returns whether a pin needs
    /// the changes of `oldest`, which must then be [added](Self::add).
    pub(super) fn follow(&mut self, before: u64, oldest: u64) -> bool {
        self.begin = self.pins.first_from(self.begin.unwrap_or(before)).filter(|pinned| *pinned < oldest);
        self.begin.is_some()
    }

    /// Ends all pins behind the history, because that does not continue their revisions.
    pub(super) fn give_up(&mut self) {
        self.begin = None;
    }

    /// Copies a change that leaves the history, before the rows of its versions are removed from `tree`.
    pub(super) fn add(&mut self, tree: &Tree, history: &Versions, forgotten: &Forgotten) {
        let Forgotten { revision, key, versions } = forgotten;
        self.changes.push_back((*revision, key.clone()));
        self.memory_size += CHANGE_MEMORY;
        if versions.is_empty() {
            return;
        }
        let row = self.rows.entry(key.clone()).or_insert_with(|| {
            self.memory_size += ROW_MEMORY + key.len();
            VecDeque::with_capacity(versions.len())
        });
        for kept in versions {
            let value = if kept.has_row() {
                self.values.copy(tree, key, &kept.version, *revision)
            } else {
                self.values.copy_origin(tree, history, *revision)
            };
            row.push_back(PinnedVersion { version: kept.version, end: *revision, value });
            self.memory_size += size_of::<PinnedVersion>();
        }
    }

    /// Notes the size of the index before changes leave it.
    pub(super) fn note_index_size(&mut self, size: usize) {
        self.index_size_peak = if self.is_empty() { size } else { self.index_size_peak.max(size) };
    }

    /// Gives up the oldest pins if the copies take too much memory. A large delete moves its keys here from the
    /// index, so they may take what the index has released.
    pub(super) fn limit_memory(&mut self, index_size: usize, oldest: u64) {
        let size_max = self.memory_size_max + self.index_size_peak.saturating_sub(index_size);
        if let Some(begin) = self.begin
            && self.memory_size > size_max
            && !self.has_leftovers()
        {
            self.begin = self.pins.first_from(begin + 1).filter(|pinned| *pinned < oldest);
        }
    }

    /// Gives up the oldest values if the disk needs their space.
    pub(super) fn limit_space(&mut self) {
        self.values.make_room(0);
    }

    /// Returns whether there are changes that no pin needs.
    pub(super) fn has_leftovers(&self) -> bool {
        self.changes.front().is_some_and(|(revision, _)| self.begin.is_none_or(|begin| *revision <= begin))
    }

    /// Removes up to `count` changes that no pin needs, with their versions.
    pub(super) fn remove_leftovers(&mut self, count: usize) {
        if self.is_empty() {
            return;
        }
        let begin = self.begin.unwrap_or(u64::MAX);
        self.values.release(begin);
        for _ in 0..count {
            if !self.has_leftovers() {
                break;
            }
            let (revision, key) = self.changes.pop_front().expect("a leftover is a change");
            self.memory_size -= CHANGE_MEMORY;
            let Some(row) = self.rows.get_mut(&key) else { continue };
            while row.pop_front_if(|pinned| pinned.end <= revision).is_some() {
                self.memory_size -= size_of::<PinnedVersion>();
            }
            if row.is_empty() {
                self.rows.remove(&key);
                self.memory_size -= ROW_MEMORY + key.len();
            }
        }
        if self.is_empty() {
            assert!(
                self.rows.is_empty() && self.memory_size == 0,
                "each pinned version goes with its change"
            );
            self.changes = Chunked::default();
        }
    }
}

/// Approximate memory use of a row besides its key and versions, in bytes.
const ROW_MEMORY: usize = 80;
/// Memory use of a change in bytes.
const CHANGE_MEMORY: usize = size_of::<(u64, RowKey)>();
