//! Layers in which an item lies, newest first: the changes of the active journal file, those of the file
//! before it until they are saved, and the database. A change moves through them in this direction only.

use std::collections::BTreeSet;
use std::io;
use std::iter;
use std::mem;
use std::ops::Bound;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;

use super::super::{LOG_PIECES_TREE, LOG_TREE, LogSource, MapKey, StoreChange, log_piece_key, merge};
use super::database::Database;
use super::group::Group;
use super::journal_files::Extents;
use super::memory::{Memory, Tree, Value, tail_in};
use super::ranges::Range;

/// All layers of one store.
pub(super) struct Layers {
    pub(super) unsaved: RwLock<Unsaved>,
    pub(super) database: Database,
}

/// Changes that the database lacks.
pub(super) struct Unsaved {
    /// Changes that the next sync writes. All of them are in `active` too.
    pub(super) group: Group,
    pub(super) active: Memory,
    pub(super) frozen: Option<Arc<Memory>>,
    /// Values can refer to log entries, because programs that do not know this refuse the database.
    pub(super) can_refer: bool,
    /// Index of the newest log entry from which a value has come.
    pub(super) source: u64,
}

type Items<'a> = Box<dyn Iterator<Item = io::Result<(Bytes, Bytes)>> + 'a>;

impl Layers {
    /// Returns the value of `key` in `tree`.
    pub(super) fn get(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        let unsaved = self.read()?;
        for layer in unsaved.layers(tree) {
            if let Some(value) = MapKey::find(&layer.items, key) {
                return Ok(value.as_deref().map(Value::bytes));
            }
            if layer.removed.holds(key) {
                return Ok(None);
            }
        }
        self.database.get(tree, key)
    }

    /// Returns the first `limit` items of `tree` in a range.
    pub(super) fn range(
        &self,
        tree: &str,
        (from, to): Range<'_>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        let unsaved = self.read()?;
        if to.is_some_and(|to| to <= from) {
            return Ok(Vec::new());
        }
        self.items(&unsaved.layers(tree).collect::<Vec<_>>(), tree, (from, to)).take(limit).collect()
    }

    /// Returns the items of a range in `layers` and the database below them. Removed ranges are not read.
    fn items<'a>(&'a self, layers: &'a [&Tree], tree: &'a str, (from, to): Range<'a>) -> Items<'a> {
        let Some((layer, below)) = layers.split_first() else {
            return match self.database.range(tree, from, to) {
                Ok(items) => Box::new(items),
                Err(error) => Box::new(iter::once(Err(error))),
            };
        };
        let changes = layer
            .items
            .range::<[u8], _>((Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded)));
        let changes =
            changes.map(|(key, it)| Ok((Bytes::copy_from_slice(key), it.as_deref().map(Value::bytes))));
        Box::new(merge(
            changes,
            layer.removed.gaps(from, to).flat_map(move |gap| self.items(below, tree, gap)),
        ))
    }

    /// Returns the names of all trees, including empty ones.
    pub(super) fn names(&self) -> io::Result<BTreeSet<String>> {
        // Under the lock, no tree moves from memory to the database between the two.
        let (unsaved, mut names) = (self.read()?, self.database.names()?);
        names.extend(unsaved.memories().flat_map(|memory| memory.trees.keys().cloned()));
        Ok(names)
    }

    /// Locks the unsaved changes for reading. Fails if the store is poisoned.
    pub(super) fn read(&self) -> io::Result<RwLockReadGuard<'_, Unsaved>> {
        self.database.engine.check()?;
        self.unsaved.read().map_err(|_| self.panicked())
    }

    /// As [`Layers::read`], for writing.
    pub(super) fn write(&self) -> io::Result<RwLockWriteGuard<'_, Unsaved>> {
        self.database.engine.check()?;
        self.unsaved.write().map_err(|_| self.panicked())
    }

    /// Makes every later call fail after a panic under a lock, which may have left half a change.
    pub(super) fn panicked(&self) -> io::Error {
        self.database.engine.fail(io::Error::other("an earlier call panicked"))
    }
}

impl Unsaved {
    /// Adds a change to the group and to the memory. Its value may continue with bytes from a log entry.
    pub(super) fn add(&mut self, tree: &str, change: StoreChange<'_>, source: Option<&LogSource>) {
        let places = match (change, source) {
            // The journal would take its empty end for none.
            (StoreChange::RemoveRange(_, Some([])), _) => return,
            // Without a head, the place of the item itself would not count as a reference to its file.
            (StoreChange::Insert(_, head), Some(source)) if self.can_refer && !head.is_empty() => {
                self.find(source)
            }
            _ => Extents::new(),
        };
        let tail = source.map(|source| source.tail.clone()).unwrap_or_default();
        let extents = self.group.add(tree, change, &tail, places);
        self.active.apply(tree, change, tail, extents);
    }

    /// Returns the places at which a log entry has the end of a value, if it is in memory.
    fn find(&mut self, &LogSource { tail: ref value, index, piece }: &LogSource) -> Extents {
        self.source = self.source.max(index);
        let item =
            |tree, key: &[u8]| self.layers(tree).find_map(|it| MapKey::find(&it.items, key))?.as_deref();
        let Some(piece) = piece else {
            return tail_in(value, item(LOG_TREE, &index.to_be_bytes()).into_iter());
        };
        // Rows are cut at other places than entries, by up to a piece.
        let pieces = (piece.saturating_sub(1)..=piece + 1).rev();
        tail_in(value, pieces.filter_map(|piece| item(LOG_PIECES_TREE, &log_piece_key(index, piece))))
    }

    /// Freezes all changes, whose last group was just taken. Removals are carried over to the next group if
    /// they have at most `carried_size_max` bytes.
    pub(super) fn freeze(&mut self, carried_size_max: usize) -> Arc<Memory> {
        assert!(self.frozen.is_none() && self.group.bytes.is_empty(), "earlier changes would be lost");
        let mut carried = if carried_size_max > 0 { self.active.removals() } else { Memory::default() };
        for (name, tree) in &carried.trees {
            tree.items
                .keys()
                .for_each(|key| drop(self.group.add(name, StoreChange::Remove(key), &[], Extents::new())));
        }
        if self.group.bytes.len() > carried_size_max {
            (carried, self.group.bytes) = Default::default();
        }
        self.active.are_removals_carried = !carried.trees.is_empty();
        Arc::clone(self.frozen.insert(Arc::new(mem::replace(&mut self.active, carried))))
    }

    /// Returns the journal files that the active changes need.
    pub(super) fn needed_files(&self) -> BTreeSet<u32> {
        self.active.files.iter().copied().chain([self.group.begin.file]).collect()
    }

    /// Returns the changes of both journal files, newest first.
    pub(super) fn memories(&self) -> impl Iterator<Item = &Memory> {
        [&self.active].into_iter().chain(self.frozen.as_deref())
    }

    fn layers<'a>(&'a self, tree: &str) -> impl Iterator<Item = &'a Tree> {
        self.memories().filter_map(move |memory| memory.trees.get(tree))
    }
}
