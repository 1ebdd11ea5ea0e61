//! Changes that were applied but not saved yet. They are kept in memory on top of the tree, and written
//! together by one save.
//!
//! The log keeps every entry until a snapshot contains its effect. The tree may therefore lag behind: after a
//! start, Raft applies the entries since the last save again. A row that changes often is written only once
//! per save.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use super::row::{CLASS_USER, Items, PieceSet, Row};
use crate::machine::Memo;

/// All changes since the last save, by key in the tree.
#[derive(Default)]
pub(super) struct Overlay {
    changes: BTreeMap<Bytes, MergedChange>,
    /// Approximate size in bytes of the changes.
    size: usize,
    /// Number of entries whose changes are included.
    entry_count: usize,
    /// Values that are derived from the plain rows, with these changes.
    pub(super) memo: Memo,
}

/// Changes of a round, by key.
pub(super) type Changes = Vec<(Bytes, MergedChange)>;

/// Combined changes of one row.
pub(super) struct MergedChange {
    /// The tree contains the row.
    pub(super) is_stored: bool,
    /// Pieces that the item in the tree refers to.
    pub(super) stored_pieces: Option<PieceSet>,
    /// Current row; `None` if it was removed.
    pub(super) after: Option<Row>,
    /// Its value if that is stored in pieces, and else empty.
    pub(super) large: Bytes,
}

impl MergedChange {
    /// Creates a change of a row that has no pieces, before or after.
    pub(super) fn small(is_stored: bool, after: Option<Row>) -> Self {
        Self { is_stored, stored_pieces: None, after, large: Bytes::new() }
    }

    /// Returns the current value of the row.
    pub(super) fn value(&self) -> Option<Bytes> {
        self.after.as_ref().map(|row| row.value().unwrap_or_else(|| self.large.clone()))
    }

    /// Returns the approximate size in bytes.
    fn size(&self, key: &Bytes) -> usize {
        key.len() + self.after.as_ref().map_or(0, |row| row.item().len()) + self.large.len() + ROW_OVERHEAD
    }
}

impl Overlay {
    /// Returns the change of a row, if there is one.
    pub(super) fn get(&self, key: &Bytes) -> Option<&MergedChange> {
        self.changes.get(key)
    }

    /// Returns all changes, by key.
    pub(super) fn changes(&self) -> &BTreeMap<Bytes, MergedChange> {
        &self.changes
    }

    /// Adds the changes of a round of `entry_count` entries. The first change of a row determines what the
    /// tree contains.
    pub(super) fn merge(&mut self, round: Changes, entry_count: usize) {
        self.entry_count += entry_count;
        if round.iter().any(|(key, _)| key.starts_with(&[CLASS_USER])) {
            self.memo = Memo::default();
        }
        for (key, mut change) in round {
            let place = self.changes.entry(key);
            if let Entry::Occupied(known) = &place {
                self.size -= known.get().size(known.key());
                (change.is_stored, change.stored_pieces) = (known.get().is_stored, known.get().stored_pieces);
            }
            if change.is_stored || change.after.is_some() {
                self.size += change.size(place.key());
                place.insert_entry(change);
            } else if let Entry::Occupied(known) = place {
                known.remove();
            }
        }
    }

    /// Returns whether a save is due. `size_max` is the limit for the size of the changes.
    pub(super) fn is_full(&self, size_max: usize) -> bool {
        self.entry_count > 0 && (self.size >= size_max || self.entry_count >= ENTRY_COUNT_FULL)
    }

    /// Returns whether no entry was applied since the last save.
    pub(super) fn is_empty(&self) -> bool {
        self.entry_count == 0
    }

    /// Returns the pieces that a save writes and removes.
    pub(super) fn pieces(&self) -> Items {
        debug_assert_eq!(self.size, self.changes.iter().map(|(key, change)| change.size(key)).sum::<usize>());
        let mut items = Items::new();
        for MergedChange { stored_pieces, after, large, .. } in self.changes.values() {
            items.extend(stored_pieces.iter().flat_map(PieceSet::keys).map(|key| (key, None)));
            if let Some(row) = after.as_ref().filter(|_| !large.is_empty()) {
                items.extend(row.piece_items(large));
            }
        }
        items
    }

    /// Returns the rows that a save writes and removes.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&Bytes, Option<&Row>)> + Clone {
        self.changes.iter().map(|(key, change)| (key, change.after.as_ref()))
    }
}

/// Memory use of a row besides its key and value, in bytes.
pub(super) const ROW_OVERHEAD: usize = 32;
/// Number of entries after which a save is due. It limits the entries that are applied again after a start.
const ENTRY_COUNT_FULL: usize = 1_024;
