//! Consistent views for snapshots that do not stop writes: the rows as they were when the cut began.
//!
//! A cut is read in chunks. Before a save changes a row that was not read yet, the old version of the row is
//! copied to the cut, and returned instead of the new one. Cuts exist only in memory.

use std::collections::BTreeMap;
use std::io;
use std::mem;

use bytes::Bytes;

use super::export::ExportCursor;
use super::rows::row::{CLASS_HEAD, CLASSES_END, Origin, successor};
use super::rows::tree::Tree;
use crate::disk::merge;
use crate::plant;
use crate::snapshot::SnapshotRow;
use crate::state::damage::is_repairable;

/// All cuts and exports that are being read.
#[derive(Default)]
pub(super) struct Cuts {
    next_id: u64,
    /// A cut is removed early if too many rows were overwritten, or the state was replaced.
    pub(super) open: BTreeMap<u64, Cut>,
    /// An export is removed early for the same reasons.
    pub(super) exports: BTreeMap<u64, ExportCursor>,
}

pub(super) struct Cut {
    tree: Tree,
    /// First key that was not read yet.
    cursor: Bytes,
    /// Old versions of rows at or after the cursor; `None` if the row did not exist.
    undo: BTreeMap<Bytes, Option<SnapshotRow>>,
    undo_size: usize,
}

impl Cuts {
    /// Starts a cut of the saved rows in `tree`. Returns its id.
    pub(super) fn begin(&mut self, tree: &Tree) -> u64 {
        self.next_id += 1;
        let cut = Cut { tree: tree.saved(), cursor: Bytes::new(), undo: BTreeMap::new(), undo_size: 0 };
        self.open.insert(self.next_id, cut);
        self.next_id
    }

    /// Adds an export. Returns its id.
    pub(super) fn add_export(&mut self, cursor: ExportCursor) -> u64 {
        self.next_id += 1;
        self.exports.insert(self.next_id, cursor);
        self.next_id
    }

    /// Ends all cuts and exports.
    pub(super) fn clear(&mut self) {
        self.open.clear();
        self.exports.clear();
    }

    /// Copies the rows with these `keys` before they are changed. A cut or an export that then exceeds `size_max`
    /// bytes is dropped.
    pub(super) fn save<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a [u8]> + Clone,
        size_max: usize,
    ) -> io::Result<()> {
        let mut lost = Vec::new();
        for (id, cut) in &mut self.open {
            if has_met_damage(keys.clone().try_for_each(|key| cut.keep(key)))? || cut.undo_size > size_max {
                lost.push(*id);
            }
        }
        for (id, export) in &mut self.exports {
            if has_met_damage(keys.clone().try_for_each(|key| export.keep(key)))?
                || export.queue_size() > size_max
            {
                lost.push(*id);
            }
        }
        for id in lost {
            self.open.remove(&id);
            self.exports.remove(&id);
        }
        Ok(())
    }
}

/// Returns whether a copy has failed at a damaged row. The save replaces that row, so a later snapshot does not need it.
fn has_met_damage(copied: io::Result<()>) -> io::Result<bool> {
    match copied {
        Err(error) if is_repairable(&error) => Ok(true),
        copied => copied.map(|()| false),
    }
}

impl Cut {
    /// Copies a row that is about to change, if it was not read yet.
    fn keep(&mut self, key: &[u8]) -> io::Result<()> {
        if *key >= *self.cursor && !self.undo.contains_key(key) {
            let key = Bytes::copy_from_slice(key);
            let row = self.tree.get(&key)?.map(|item| self.whole(key.clone(), item)).transpose()?;
            self.undo_size += undo_size((&key, &row));
            self.undo.insert(key, row);
        }
        Ok(())
    }

    /// Returns the next rows in ascending order, and whether they are the last.
    pub(super) fn chunk(&mut self) -> io::Result<(Vec<SnapshotRow>, bool)> {
        let batch = self.tree.stored(&self.cursor, &[CLASSES_END], CHUNK_ROWS)?;
        let mut end =
            batch.get(CHUNK_ROWS - 1).map_or_else(|| vec![CLASSES_END].into(), |(key, _)| successor(key));
        let old = self.undo.range(..end.clone()).map(|(key, row)| Ok((key.clone(), row.clone())));
        // The pieces of a changed row may be gone.
        let unchanged =
            batch.into_iter().filter(|(key, _)| key[..] != [CLASS_HEAD] && !self.undo.contains_key(key));
        let (mut rows, mut size) = (Vec::new(), 0);
        for row in
            merge(old, unchanged.map(|(key, item)| self.whole(key.clone(), item).map(|row| (key, row))))
        {
            let (key, row) = row?;
            size += row.size();
            rows.push(row);
            if size >= CHUNK_SIZE_FULL {
                end = successor(&key);
                break;
            }
        }
        let later = self.undo.split_off(&end);
        self.undo_size -= mem::replace(&mut self.undo, later).iter().map(undo_size).sum::<usize>();
        self.cursor = end;
        Ok((rows, self.cursor[..] == [CLASSES_END]))
    }

    /// Returns a row with its value.
    fn whole(&self, key: Bytes, item: Bytes) -> io::Result<SnapshotRow> {
        if plant::SNAPSHOT_HIDES_DAMAGE.is_planted() {
            self.tree.decode_unreported(&key, item.clone()).map_err(io::Error::other)?;
        }
        let (row, value) = self.tree.decode(&key, item)?;
        let Origin { index, n } = row.origin();
        Ok(SnapshotRow { key, index, n, value })
    }
}

/// Returns the approximate memory use of a copied row, in bytes.
fn undo_size((key, row): (&Bytes, &Option<SnapshotRow>)) -> usize {
    key.len() + 64 + row.as_ref().map_or(0, SnapshotRow::size)
}

/// Maximum number of rows that are read from the store for a chunk.
const CHUNK_ROWS: usize = 128;
/// Size in bytes at which a chunk ends. The row that reaches it is the last one.
const CHUNK_SIZE_FULL: usize = 256 * 1024;
