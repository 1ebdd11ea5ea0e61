//! Consistent views for snapshots that do not stop writes: the rows as they were when the cut began.
//!
//! A cut is read in chunks. Before a save changes a row that was not read yet, the old version of the row is
//! copied to the cut, and returned instead of the new one. Cuts exist only in memory.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use super::row::{CLASS_HEAD, CLASS_USER, CLASS_VERSION, CLASS_VERSION_VALUE, Origin, Row, Tree, successor};
use crate::snapshot::SnapshotRow;

/// All cuts that are being read.
#[derive(Default)]
pub(super) struct Cuts {
    next_id: u64,
    cuts: BTreeMap<u64, Cut>,
}

struct Cut {
    tree: Tree,
    /// First key that was not read yet.
    cursor: Bytes,
    /// Old versions of rows at or after the cursor; `None` if the row did not exist.
    undo: BTreeMap<Bytes, Option<SnapshotRow>>,
    undo_size: usize,
}

/// Part of a cut.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Chunk {
    /// Rows in ascending order. More may follow.
    Rows(Vec<SnapshotRow>),
    /// Last rows.
    Last(Vec<SnapshotRow>),
    /// The cut is no longer valid, because too many rows were overwritten or the state was replaced.
    Lost,
}

impl Cuts {
    /// Starts a cut of the current tree. Call it after a save.
    pub(super) fn begin(&mut self, tree: Tree) -> u64 {
        self.next_id += 1;
        let cursor = Bytes::from_static(&[CLASS_USER]);
        self.cuts.insert(self.next_id, Cut { tree, cursor, undo: BTreeMap::new(), undo_size: 0 });
        self.next_id
    }

    pub(super) fn end(&mut self, id: u64) {
        self.cuts.remove(&id);
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.cuts.is_empty()
    }

    /// Drops all cuts, because their tree is about to be removed.
    pub(super) fn lose_all(&mut self) {
        self.cuts.clear();
    }

    /// Copies the rows with these `keys` before they are changed. A cut that then exceeds `size_max` bytes is
    /// dropped.
    pub(super) fn save<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a Bytes> + Clone,
        size_max: usize,
    ) -> io::Result<()> {
        let mut lost = Vec::new();
        for (&id, cut) in &mut self.cuts {
            for key in keys.clone() {
                if *key < cut.cursor || cut.undo.contains_key(key) {
                    continue;
                }
                let row = cut.tree.get(key)?.map(|item| whole(&cut.tree, key.clone(), item)).transpose()?;
                cut.undo_size += undo_size(key, row.as_ref());
                cut.undo.insert(key.clone(), row);
            }
            if cut.undo_size > size_max {
                lost.push(id);
            }
        }
        for id in lost {
            self.cuts.remove(&id);
        }
        Ok(())
    }

    /// Returns the next rows of a cut.
    pub(super) fn chunk(&mut self, id: u64) -> io::Result<Chunk> {
        let Some(cut) = self.cuts.get_mut(&id) else { return Ok(Chunk::Lost) };
        // The state head stands between the two parts, and is not a row.
        let is_first_part = cut.cursor.as_ref() < [CLASS_HEAD].as_slice();
        let end = if is_first_part { CLASS_HEAD } else { CLASS_VERSION_VALUE + 1 };
        let batch = cut.tree.range(&cut.cursor, Some(&[end]), CHUNK_ROWS)?;
        let is_last = batch.len() < CHUNK_ROWS;
        let mut rows = Vec::with_capacity(batch.len());
        let mut size = 0;
        for (key, item) in batch {
            while cut.undo.first_key_value().is_some_and(|(saved, _)| *saved < key) {
                rows.extend(cut.pop_saved());
            }
            if cut.undo.first_key_value().is_some_and(|(saved, _)| *saved == key) {
                rows.extend(cut.pop_saved());
            } else {
                rows.push(whole(&cut.tree, key.clone(), item)?);
            }
            cut.cursor = successor(&key);
            size += rows.last().map_or(0, SnapshotRow::size);
            if size >= CHUNK_SIZE_FULL {
                return Ok(Chunk::Rows(rows));
            }
        }
        if !is_last {
            return Ok(Chunk::Rows(rows));
        }
        while cut.undo.first_key_value().is_some_and(|(saved, _)| saved.as_ref() < [end].as_slice()) {
            rows.extend(cut.pop_saved());
        }
        if is_first_part {
            cut.cursor = Bytes::from_static(&[CLASS_VERSION]);
            return Ok(Chunk::Rows(rows));
        }
        cut.cursor = Bytes::from_static(&[CLASS_VERSION_VALUE + 1]);
        Ok(Chunk::Last(rows))
    }
}

impl Cut {
    /// Removes the first copied row, and returns it if it existed when the cut began.
    fn pop_saved(&mut self) -> Option<SnapshotRow> {
        let (key, row) = self.undo.pop_first()?;
        self.undo_size -= undo_size(&key, row.as_ref());
        assert!(
            self.undo_size == 0 || !self.undo.is_empty(),
            "{} bytes of no row are counted",
            self.undo_size
        );
        row
    }
}

/// Returns a row with its value.
fn whole(tree: &Tree, key: Bytes, item: Bytes) -> io::Result<SnapshotRow> {
    let row = Row::decode(&key, item)?;
    let (value, Origin { index, n }) = (tree.value(&key, &row)?, row.origin());
    Ok(SnapshotRow { key, index, n, value })
}

/// Returns the approximate memory use of a copied row, in bytes.
fn undo_size(key: &Bytes, row: Option<&SnapshotRow>) -> usize {
    key.len() + 64 + row.map_or(0, SnapshotRow::size)
}

/// Maximum number of rows that are read from the store for a chunk.
const CHUNK_ROWS: usize = 128;
/// Size in bytes at which a chunk ends. The row that reaches it is the last one.
const CHUNK_SIZE_FULL: usize = 256 * 1024;
