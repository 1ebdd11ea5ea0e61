//! Layers in which an item lies, newest first: the changes of the active journal file, those of the file
//! before it until they are saved, and the database. A change moves through them in this direction only.

mod in_log;

use std::collections::BTreeSet;
use std::io;
use std::iter;
use std::mem;
use std::ops::Bound;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use smallvec::SmallVec;

use self::in_log::LogItem;
use super::group::Group;
use super::readers::Readers;
use crate::real::database::Database;
use crate::real::journal::journal_files::Extents;
use crate::real::rows::memory::{Memory, Tree, Value};
use crate::real::rows::ranges::Range;
use crate::{
    LOG_PIECES_TREE, LOG_TREE, LogSource, MapKey, PIECE_SIZE_MAX, StoreChange, log_piece_key, merge, plant,
};

/// Least number of changes that a range copies from the active layer at once.
const COPIED_COUNT_MIN: usize = 16;

/// All layers of one store.
pub(super) struct Layers {
    pub(super) unsaved: RwLock<Unsaved>,
    pub(super) database: Database,
    pub(super) readers: Readers,
}

/// Changes that the database lacks.
pub(super) struct Unsaved {
    /// Changes that the next sync writes. All of them are in `active` too.
    pub(super) group: Group,
    /// Changes of the active journal file.
    pub(super) active: Memory,
    /// Changes of the file before, until they are saved.
    pub(super) frozen: Option<Arc<Memory>>,
    /// Values can refer to log entries, because programs that do not know this refuse the database.
    pub(super) can_refer: bool,
    /// Index of the newest log entry from which a value has come.
    pub(super) last_source: u64,
}

/// Result of a search in the unsaved changes.
enum Lookup {
    /// The value, or `None` if the key was removed.
    Known(Option<Bytes>),
    InDatabase,
}

type Items<'a> = Box<dyn Iterator<Item = io::Result<(Bytes, Bytes)>> + 'a>;

impl Layers {
    /// Returns the value of `key` in `tree`.
    pub(super) fn get(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        let unsaved = self.read()?;
        if let Lookup::Known(value) = unsaved.look_up(tree, key) {
            return Ok(value);
        }
        let _reading = self.readers.begin();
        drop(unsaved);
        self.database.get(tree, key)
    }

    /// As [`Layers::get`], but fails with `WouldBlock` instead of asking the database.
    pub(super) fn get_from_memory(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        match self.read()?.look_up(tree, key) {
            Lookup::Known(value) => Ok(value),
            Lookup::InDatabase => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Returns the first `limit` items of `tree` in a range.
    pub(super) fn range(
        &self,
        tree: &str,
        (from, to): Range<'_>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.database.engine.check()?;
        let mut items = Vec::new();
        let mut next = to.is_none_or(|to| from < to).then(|| Bytes::copy_from_slice(from));
        let mut copied_count = limit.max(COPIED_COUNT_MIN);
        // A further step follows only if some of the copied changes were removals.
        while let Some(from) = next.filter(|_| items.len() < limit) {
            let unsaved = self.read()?;
            let _reading = self.readers.begin();
            let active = unsaved.active.trees.get(tree).map(|it| it.excerpt((&from, to), copied_count));
            let frozen = unsaved.frozen.clone();
            drop(unsaved);

            let (active, end) = active.unwrap_or_default();
            let frozen = frozen.as_ref().and_then(|frozen| frozen.trees.get(tree));
            let layers: Vec<&Tree> = iter::once(&active).chain(frozen).collect();
            for item in self.items(&layers, tree, (&from, end.as_deref().or(to))).take(limit - items.len()) {
                items.push(item?);
            }
            next = end;
            copied_count = copied_count.saturating_mul(2);
        }
        Ok(items)
    }

    /// Returns the items of a range in `layers` and the database below them. Removed ranges are not read.
    fn items<'a>(&'a self, layers: &'a [&Tree], tree: &'a str, (from, to): Range<'a>) -> Items<'a> {
        let Some((layer, below)) = layers.split_first() else {
            return match self.database.range(tree, from, to) {
                Ok(items) => Box::new(items),
                Err(error) => Box::new(iter::once(Err(error))),
            };
        };
        let bounds = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
        let changes = layer.items.range::<[u8], _>(bounds);
        let changes =
            changes.map(|(key, value)| Ok((Bytes::copy_from_slice(key), value.as_deref().map(Value::bytes))));
        let earlier = layer.removed.gaps(from, to).flat_map(move |gap| self.items(below, tree, gap));
        Box::new(merge(changes, earlier))
    }

    /// Returns the names of all trees, including empty ones.
    pub(super) fn names(&self) -> io::Result<BTreeSet<String>> {
        // Under the lock, no tree moves from memory to the database between the two.
        let unsaved = self.read()?;
        let mut names = self.database.names()?;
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
    fn look_up(&self, tree: &str, key: &[u8]) -> Lookup {
        for layer in self.layers(tree) {
            if let Some(value) = MapKey::find(&layer.items, key) {
                return Lookup::Known(value.as_deref().map(Value::bytes));
            }
            if layer.removed.holds(key) {
                return Lookup::Known(None);
            }
        }
        Lookup::InDatabase
    }

    /// Adds a change to the group and to the memory. Its value may continue with bytes from a log entry.
    pub(super) fn add(&mut self, tree: &str, change: StoreChange<'_>, source: Option<&LogSource>) {
        match change {
            StoreChange::Insert(key, head) => self.insert(tree, key, head, source),
            StoreChange::Remove(key) => {
                self.group.remove(tree, key);
                self.active.remove(tree, key);
            }
            // No key is in this range, and the journal would take its empty end for none.
            StoreChange::RemoveRange(_, Some([])) => {}
            StoreChange::RemoveRange(from, to) => {
                self.group.remove_range(tree, from, to);
                self.active.remove_range(tree, from, to);
            }
        }
    }

    fn insert(&mut self, tree: &str, key: &[u8], head: &Bytes, source: Option<&LogSource>) {
        let in_log = match source {
            // Without a head, the extent of the item itself would not count as a reference to its file.
            Some(source) if self.can_refer && !head.is_empty() => {
                self.last_source = self.last_source.max(source.index);
                in_log::find(&source.tail, &self.log_items(source))
            }
            _ => Extents::new(),
        };
        let tail = source.map(|source| source.tail.clone()).unwrap_or_default();
        let extents = self.group.insert(tree, key, head, &tail, in_log);
        self.active.insert(tree, key, Value { head: head.clone(), tail, extents });
    }

    /// Returns the items of the log that may contain the bytes of `source`, as far as they are in memory.
    fn log_items(&self, source: &LogSource) -> SmallVec<LogItem<'_>, 3> {
        let whole = self.log_item(LOG_TREE, &source.index.to_be_bytes());
        // The item of an entry in pieces is shorter than any tail.
        if let Some(whole) =
            whole.filter(|whole| source.piece.is_none() && whole.bytes.len() >= source.tail.len())
        {
            return SmallVec::from([whole]);
        }
        let Some(piece) = self.piece_with(source).or(source.piece) else { return SmallVec::new() };
        // Rows are cut at other places than entries, by up to a piece.
        let pieces = piece.saturating_sub(1)..=piece.saturating_add(1);
        pieces
            .filter_map(|piece| self.log_item(LOG_PIECES_TREE, &log_piece_key(source.index, piece)))
            .collect()
    }

    /// Returns the piece in which `source` begins, if it is a slice of its entry, as the pieces are.
    fn piece_with(&self, source: &LogSource) -> Option<u32> {
        let piece_at = |piece| self.log_item(LOG_PIECES_TREE, &log_piece_key(source.index, piece));
        let offset = source.tail.as_ptr().addr().checked_sub(piece_at(0)?.bytes.as_ptr().addr())?;
        let piece = u32::try_from(offset / PIECE_SIZE_MAX).ok()?;
        piece_at(piece)?.bytes.as_ptr_range().contains(&source.tail.as_ptr()).then_some(piece)
    }

    fn log_item(&self, tree: &str, key: &[u8]) -> Option<LogItem<'_>> {
        let value = self.layers(tree).find_map(|layer| MapKey::find(&layer.items, key))?.as_deref()?;
        // An item that refers to another one is in several places. The log writes none of these.
        let [extent] = value.extents[..] else { return None };
        Some(LogItem { bytes: &value.head, extent })
    }

    /// Freezes all changes, whose last group was just taken. Removals are carried over to the next group if
    /// they have at most `carried_size_max` bytes.
    pub(super) fn freeze(&mut self, carried_size_max: usize) -> Arc<Memory> {
        assert!(self.frozen.is_none(), "the changes of the file before are not saved");
        assert!(self.group.bytes.is_empty(), "the next group has changes that would be frozen");
        let mut carried = if carried_size_max > 0 { self.active.removals() } else { Memory::default() };
        for (name, tree) in &carried.trees {
            for key in tree.items.keys() {
                self.group.remove(name, key);
            }
        }
        if self.group.bytes.len() > carried_size_max {
            // They are too many to wait, and are saved with the other changes.
            self.group.bytes = Vec::new();
            carried = Memory::default();
        }
        self.active.are_removals_carried = !carried.trees.is_empty();
        let frozen = Arc::new(mem::replace(&mut self.active, carried));
        self.frozen = Some(Arc::clone(&frozen));
        frozen
    }

    /// Returns the journal files that the active changes need.
    pub(super) fn needed_files(&self) -> BTreeSet<u32> {
        let with_values = self.active.files.iter().filter(|_| !plant::FILE_REUSED_EARLY.is_planted());
        with_values.copied().chain([self.group.begin.file]).collect()
    }

    /// Returns the changes of both journal files, newest first.
    pub(super) fn memories(&self) -> impl Iterator<Item = &Memory> {
        [&self.active].into_iter().chain(self.frozen.as_deref())
    }

    fn layers<'a>(&'a self, tree: &str) -> impl Iterator<Item = &'a Tree> {
        self.memories().filter_map(move |memory| memory.trees.get(tree))
    }
}
