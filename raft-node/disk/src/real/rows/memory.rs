//! Combined effect of the changes in one journal file, until the database has it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use super::ranges::{Range, Ranges};
use super::usage::row_size;
use crate::real::journal::journal_files::Extents;
use crate::{LOG_TREE, MapKey, is_queue, join, take_range};

/// Minimum size in bytes of a shared head. Sharing takes an allocation too, so smaller ones are copied.
const SHARED_SIZE_MIN: usize = 128;

/// Combined effect of a series of changes.
#[derive(Clone, Default)]
pub(crate) struct Memory {
    /// Changed trees, by name.
    pub(crate) trees: BTreeMap<String, Tree>,
    /// Journal files with log entries that values continue with.
    pub(crate) files: BTreeSet<u32>,
    /// The removals of single items are among later changes too, and are saved with those.
    pub(crate) are_removals_carried: bool,
}

/// Combined changes of one tree.
#[derive(Clone, Default)]
pub(crate) struct Tree {
    /// Keys whose earlier values were removed.
    pub(crate) removed: Ranges,
    /// Keys with their new values, or `None` if they were removed. They take precedence over the removed
    /// ranges. Values are boxed, because empty slots and removals would take their size too.
    pub(crate) items: BTreeMap<MapKey, Option<Box<Value>>>,
}

/// Value of an item, and its places in the journal: its own bytes, and then parts of a log entry.
#[derive(Clone)]
pub(crate) struct Value {
    pub(crate) head: Bytes,
    /// Bytes after `head`. Most share the memory of a log entry.
    pub(crate) tail: Bytes,
    pub(crate) extents: Extents,
}

impl Tree {
    /// Copies the changes of a range, with at most `count_max` items. Also returns the key of the first item that is
    /// left out.
    pub(crate) fn excerpt(&self, (from, to): Range<'_>, count_max: usize) -> (Self, Option<Bytes>) {
        let bounds = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
        let mut changes = self.items.range::<[u8], _>(bounds);
        let items =
            changes.by_ref().take(count_max).map(|(key, value)| (key.clone(), value.clone())).collect();
        let end = changes.next().map(|(key, _)| Bytes::copy_from_slice(key));
        (Self { removed: self.removed.clone(), items }, end)
    }
}

impl Value {
    pub(crate) fn len(&self) -> usize {
        self.head.len() + self.tail.len()
    }

    pub(crate) fn bytes(&self) -> Bytes {
        join(&self.head, &self.tail)
    }
}

impl Memory {
    /// Sets a key in the tree `name`.
    pub(crate) fn insert(&mut self, name: &str, key: &[u8], mut value: Value) {
        debug_assert_eq!(
            value.extents.iter().map(|extent| extent.length as usize).sum::<usize>(),
            value.len(),
            "the extents are those of the whole value"
        );
        // The first extent is in the group of the insertion. All others are in one file.
        if let Some(in_log) = value.extents.get(1) {
            self.files.insert(in_log.file);
        }
        // Log entries are never copied: their values are recognized by the memory that they share.
        if value.head.len() < SHARED_SIZE_MIN && !is_queue(name) {
            value.head = Bytes::copy_from_slice(&value.head);
        }
        self.set(name, key, Some(Box::new(value)));
    }

    /// Removes a key from the tree `name`.
    pub(crate) fn remove(&mut self, name: &str, key: &[u8]) {
        self.set(name, key, None);
    }

    /// Removes the keys with `from <= key` and, if given, `key < to` from the tree `name`.
    pub(crate) fn remove_range(&mut self, name: &str, from: &[u8], to: Option<&[u8]>) {
        let tree = self.trees.entry(name.to_owned()).or_default();
        // Items that are inserted and removed between two saves never reach the database.
        take_range(&mut tree.items, from, to);
        tree.removed.add(from, to);
    }

    fn set(&mut self, name: &str, key: &[u8], value: Option<Box<Value>>) {
        // `entry` alone would copy the name each time.
        let tree = match self.trees.get_mut(name) {
            Some(tree) => tree,
            None => self.trees.entry(name.to_owned()).or_default(),
        };
        tree.items.insert(key.into(), value);
    }

    /// Returns the removals of single items, as changes of their own. Trees without any are left out, because
    /// they may just have been dropped.
    pub(crate) fn removals(&self) -> Self {
        let mut removals = Self::default();
        for (name, tree) in &self.trees {
            let removed = tree.items.iter().filter(|(_, value)| value.is_none());
            let items: BTreeMap<_, _> = removed.map(|(key, _)| (key.clone(), None)).collect();
            if !items.is_empty() {
                removals.trees.insert(name.clone(), Tree { items, removed: Ranges::default() });
            }
        }
        removals
    }

    /// Returns the size in bytes of the items that stay in the database, which excludes queues.
    pub(crate) fn size(&self) -> u64 {
        let items = self.trees.iter().filter(|(name, _)| !is_queue(name)).flat_map(|(_, tree)| &tree.items);
        items.filter_map(|(key, value)| Some(row_size(key, value.as_ref()?.len()))).sum()
    }

    /// Returns the index of the last log entry.
    pub(crate) fn last_entry(&self) -> Option<u64> {
        let (key, _) = self.trees.get(LOG_TREE)?.items.last_key_value()?;
        key.first_chunk().copied().map(u64::from_be_bytes)
    }
}
