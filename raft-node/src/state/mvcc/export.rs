//! Export of one state while writes go on: the machine's plain rows, and the newest version of each versioned row.
//!
//! An export reads the saved rows in the order of their keys. Before a save changes a row that was not read yet,
//! the row is copied to a queue, which the reader empties first. So rows come in no particular order, and unlike
//! a cut, an export needs little memory however long it takes, as long as its reader keeps up with the writes.

use std::collections::{BTreeSet, VecDeque};
use std::io;

use bytes::Bytes;

use super::lost_history::StandIn;
use super::replica::Replica;
use super::rows::row::{CLASS_USER, CLASS_VERSION, CLASS_VERSION_VALUE, damaged, successor};
use super::rows::tree::Tree;
use super::rows::version_row::{VersionRow, parts_of_key, version_key};
use super::versions::RowKey;
use crate::machine::Version;

/// Row of the state machine in an export.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExportedRow {
    /// Key of the row.
    pub key: Bytes,
    /// Value of the row.
    pub value: Bytes,
    /// Newest version of a versioned row; `None` for a plain row.
    pub version: Option<Version>,
}

impl ExportedRow {
    /// Returns the approximate memory use in bytes.
    fn size(&self) -> usize {
        size_of::<Self>() + self.key.len() + self.value.len()
    }
}

/// Position of an export in the saved rows, and the rows that saves have overtaken.
pub(super) struct ExportCursor {
    tree: Tree,
    /// First key in the tree that was not read yet.
    next: Bytes,
    /// First key in the tree of the versions that are newer than the export.
    end: Bytes,
    /// Keys and revisions of the versions that were not the newest ones when the export began, ascending.
    outdated: Vec<(RowKey, u64)>,
    /// Keys in the tree, from `next` on, that a save has changed. What the tree has there is not exported.
    changed: BTreeSet<Bytes>,
    /// Rows that these keys had when the export began, until they are read.
    queue: VecDeque<ExportedRow>,
    queue_size: usize,
}

impl ExportCursor {
    /// Starts at the first row of a replica that has no unsaved changes.
    pub(super) fn new(replica: &Replica) -> Self {
        assert_eq!(replica.unsaved_count, 0, "an export reads only saved rows");
        let first_newer = version_key(CLASS_VERSION, replica.head.revision().saturating_add(1), &[]);
        Self {
            tree: replica.tree.saved(),
            next: Bytes::from_static(&[CLASS_USER]),
            end: Bytes::copy_from_slice(&first_newer),
            outdated: replica.versions.outdated(),
            changed: BTreeSet::new(),
            queue: VecDeque::new(),
            queue_size: 0,
        }
    }

    /// Returns the size in bytes of the rows that wait for the reader.
    pub(super) fn queue_size(&self) -> usize {
        self.queue_size
    }

    /// Copies the row with this key in the tree if the export still needs it. Call this before a save changes it.
    pub(super) fn keep(&mut self, key: &[u8]) -> io::Result<()> {
        let is_ahead = self.next[..] <= *key && *key < self.end[..];
        if !is_ahead || !matches!(key, [CLASS_USER | CLASS_VERSION, ..]) || self.changed.contains(key) {
            return Ok(());
        }
        let key = Bytes::copy_from_slice(key);
        if !self.is_outdated(&key) {
            if let Some(item) = self.tree.get(&key)?
                && let Some(row) = self.decode(&key, item)?
            {
                self.queue_size += row.size();
                self.queue.push_back(row);
            }
            self.changed.insert(key);
        }
        Ok(())
    }

    /// Returns some rows, possibly none, or `None` after the last one.
    pub(super) fn chunk(&mut self) -> io::Result<Option<Vec<ExportedRow>>> {
        if !self.queue.is_empty() {
            return Ok(Some(self.dequeue()));
        }
        if self.next == self.end {
            return Ok(None);
        }
        self.read().map(Some)
    }

    fn dequeue(&mut self) -> Vec<ExportedRow> {
        let mut rows = Vec::new();
        let mut size = 0;
        while size < CHUNK_SIZE_FULL
            && let Some(row) = self.queue.pop_front()
        {
            size += row.size();
            rows.push(row);
        }
        self.queue_size -= size;
        rows
    }

    /// Reads the next rows from the tree: first the plain ones, then the versions. Sessions lie between them.
    fn read(&mut self) -> io::Result<Vec<ExportedRow>> {
        let (class_end, after_class) = match self.next[..] {
            [CLASS_USER, ..] => (Bytes::from_static(&[CLASS_USER + 1]), Bytes::from_static(&[CLASS_VERSION])),
            _ => (self.end.clone(), self.end.clone()),
        };
        let items = self.tree.stored(&self.next, &class_end, CHUNK_ROWS)?;
        let mut next = items.get(CHUNK_ROWS - 1).map_or(after_class, |(key, _)| successor(key));
        let mut rows = Vec::new();
        let mut size = 0;
        for (key, item) in items {
            // The value of such a row may be gone already, so it must not be decoded.
            if self.changed.contains(&key) || self.is_outdated(&key) {
                continue;
            }
            if let Some(row) = self.decode(&key, item)? {
                size += row.size();
                rows.push(row);
            }
            if size >= CHUNK_SIZE_FULL {
                next = successor(&key);
                break;
            }
        }
        self.changed = self.changed.split_off(&next);
        self.next = next;
        Ok(rows)
    }

    /// Leaves out a version that is lost, unless it was the newest one of an existing row when the export began. Returns whether
    /// the export does without it.
    pub(super) fn skip_lost(&mut self, name: &[u8], stand_in: &StandIn) -> bool {
        let key = Bytes::copy_from_slice(&version_key(CLASS_VERSION, stand_in.kept.version.revision, name));
        if key < self.next || key >= self.end || self.is_outdated(&key) || self.changed.contains(&key) {
            return true;
        }
        stand_in.kept.version.is_removal() && self.changed.insert(key)
    }

    /// Returns whether a key in the tree is that of a version that the history alone has.
    fn is_outdated(&self, key: &[u8]) -> bool {
        let Some((revision, row)) = parts_of_key(key).filter(|_| key[0] == CLASS_VERSION) else {
            return false;
        };
        let order =
            |(known, known_revision): &(RowKey, u64)| (&known[..], *known_revision).cmp(&(row, revision));
        self.outdated.binary_search_by(order).is_ok()
    }

    /// Returns the row in an item of the tree, with its whole value; `None` for a removal.
    fn decode(&self, key: &Bytes, item: Bytes) -> io::Result<Option<ExportedRow>> {
        let (_, value) = self.tree.decode(key, item)?;
        if key[0] == CLASS_USER {
            return Ok(Some(ExportedRow { key: key.slice(1..), value, version: None }));
        }
        let (VersionRow { version, .. }, inline) = VersionRow::decode(key, &value)?;
        if version.is_removal() {
            return Ok(None);
        }
        let (revision, row) = parts_of_key(key).ok_or_else(|| damaged(key, "key of a version"))?;
        let value = match inline {
            Some(value) => value,
            // One save removes a version together with its large value.
            None => self
                .tree
                .value(&version_key(CLASS_VERSION_VALUE, revision, row))?
                .ok_or_else(|| damaged(key, "the value of a version"))?,
        };
        Ok(Some(ExportedRow { key: key.slice_ref(row), value, version: Some(version) }))
    }
}

/// Maximum number of rows that are read from the store for a chunk.
const CHUNK_ROWS: usize = 128;
/// Size in bytes at which a chunk ends. Saves wait while one is read.
const CHUNK_SIZE_FULL: usize = 256 * 1024;
