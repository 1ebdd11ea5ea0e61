//! Rows of one generation of the state: those in the store, and the changes since the last save on top.
//!
//! The log keeps every entry until a save contains its effect. The store may therefore lag behind: after a
//! start, Raft applies the entries since the last save again. A row that changes often is written only once
//! per save.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::iter;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use itertools::Itertools;

use super::row::{CLASS_HEAD, CLASS_PIECE, CLASS_VERSION, Key, Parts, Row, damaged, source_of, successor};
use crate::disk::real::with_descriptor;
use crate::disk::{CutPoint, MapKey, Store, StoreChange, join, merge, seal, unseal};
use crate::plant;
use crate::state::damage::{DamageReports, Suspect};
use crate::state::levels::{LARGE_LEVEL, PACKED_LEVEL};

/// Prefix of the names of all state trees. The generation follows.
const PREFIX: &str = "sm.";
/// Tree and key of the valid generation, as a sealed number. It is 0 until a snapshot is installed.
const GENERATION: (&str, &[u8]) = ("meta", b"sm_generation");
/// Memory use of a change besides its key and item, in bytes.
const CHANGE_OVERHEAD: usize = 32;
/// Maximum number of rows that are read from the store at once.
pub(crate) const BATCH_ROWS_MAX: usize = 1_024;

/// One generation of the state.
pub(crate) struct Tree {
    store: Arc<dyn Store>,
    /// Shared by all generations.
    pub(crate) damage: Arc<DamageReports>,
    generation: u64,
    /// Names of the store's trees for rows and for pieces.
    names: Arc<[String; 2]>,
    unsaved: BTreeMap<MapKey, Change>,
    /// Approximate size in bytes of the unsaved changes, and of all changes so far.
    pub(crate) unsaved_size: usize,
    pub(crate) changed_size: usize,
    /// Entries are being applied. A client's read can fail, but they have to wait for a file descriptor.
    pub(crate) is_applying: bool,
    /// Set while a command runs.
    is_recording: bool,
    /// Keys that it has changed, in order, each with the unsaved change that it had before.
    undo_log: Vec<(MapKey, Option<Change>)>,
}

/// Combined changes of one item.
struct Change {
    /// The store contains the item.
    is_stored: bool,
    /// `None` if it was removed.
    item: Option<Parts>,
}

impl Change {
    /// Returns its approximate size in bytes.
    fn size(&self, key: &[u8]) -> usize {
        key.len() + CHANGE_OVERHEAD + self.item.as_ref().map_or(0, |(head, tail)| head.len() + tail.len())
    }

    fn item(&self) -> Option<Bytes> {
        self.item.as_ref().map(|(head, tail)| join(head, tail))
    }
}

impl Tree {
    /// Opens the valid generation, and removes what a crash has left of others.
    pub(crate) fn open(store: &Arc<dyn Store>) -> io::Result<Self> {
        let generation = store.get(GENERATION.0, GENERATION.1)?.map_or(Some(0), |item| unseal(&[], &item));
        let tree =
            Self::new(store, &Arc::default(), generation.ok_or_else(|| damaged(GENERATION.1, "checksum"))?);
        for other in
            store.trees()?.iter().filter(|name| name.starts_with(PREFIX) && !tree.names.contains(name))
        {
            store.remove_range(other, &[], None)?;
        }
        Ok(tree)
    }

    fn new(store: &Arc<dyn Store>, damage: &Arc<DamageReports>, generation: u64) -> Self {
        let names = ["", ".pieces"].map(|end| format!("{PREFIX}{generation}{end}"));
        Self::named(store, damage, generation, Arc::new(names))
    }

    fn named(
        store: &Arc<dyn Store>,
        damage: &Arc<DamageReports>,
        generation: u64,
        names: Arc<[String; 2]>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            damage: Arc::clone(damage),
            generation,
            names,
            unsaved: BTreeMap::new(),
            unsaved_size: 0,
            changed_size: 0,
            is_applying: false,
            is_recording: false,
            undo_log: Vec::new(),
        }
    }

    /// Returns this generation without its unsaved changes.
    pub(crate) fn saved(&self) -> Self {
        Self::named(&self.store, &self.damage, self.generation, Arc::clone(&self.names))
    }

    /// Returns the next generation, empty. A failed installation may have left a part of it.
    pub(crate) fn next(&self) -> io::Result<Self> {
        let next = Self::new(&self.store, &self.damage, self.generation + 1);
        next.remove_all().map(|()| next)
    }

    /// Tells the store how it may keep these rows at a format level. It forgets that with its process.
    pub(crate) fn allow_formats(&self, level: u8) {
        if level >= LARGE_LEVEL {
            self.store.keep_values(&self.names[0], CLASS_VERSION);
            self.store.keep_values(&self.names[1], CLASS_PIECE);
        } else if level >= PACKED_LEVEL {
            self.store.pack(&self.names[0], CLASS_VERSION);
        }
    }

    /// Makes this generation the valid one.
    pub(crate) fn switch(&self) -> io::Result<()> {
        self.store.reach(CutPoint::Switch)?;
        self.store.insert(GENERATION.0, GENERATION.1, &seal(&[], self.generation))
    }

    /// Removes all saved rows of a class.
    pub(crate) fn remove_class(&self, class: u8) -> io::Result<()> {
        self.store.remove_range(&self.names[0], &[class], Some(&[class + 1]))
    }

    /// Removes this generation from the store.
    pub(crate) fn remove_all(&self) -> io::Result<()> {
        self.names.iter().try_for_each(|name| self.store.remove_range(name, &[], None))
    }

    /// Returns the item with this key.
    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        match MapKey::find(&self.unsaved, key) {
            Some(change) => Ok(change.item()),
            None => self.read(|store| store.get(self.name_of(key), key)),
        }
    }

    fn read<T>(&self, read: impl Fn(&dyn Store) -> io::Result<T>) -> io::Result<T> {
        if self.is_applying { with_descriptor(|| read(&*self.store)) } else { read(&*self.store) }
    }

    /// Returns the value of a row.
    pub(crate) fn value(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.get(key)?.map(|item| Ok(self.decode(key, item)?.1)).transpose()
    }

    /// As [`Tree::value`], but fails with `WouldBlock` if that might wait for the disk.
    pub(crate) fn value_from_memory(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        let get = |key: &[u8]| match MapKey::find(&self.unsaved, key) {
            Some(change) => Ok(change.item()),
            None => self.store.get_from_memory(self.name_of(key), key),
        };
        let value = get(key)?.map(|item| Row::decode(key, item)?.value(key, get));
        value.transpose().map_err(|error| self.suspect(key, error))
    }

    /// Checks the item of a row. Returns the row and its value.
    pub(crate) fn decode(&self, key: &[u8], item: Bytes) -> io::Result<(Row, Bytes)> {
        self.decode_unreported(key, item).map_err(|error| self.suspect(key, error))
    }

    /// Reports a row if the error of reading it means damage. Returns the error for the caller.
    pub(crate) fn suspect(&self, key: &[u8], error: io::Error) -> io::Error {
        self.damage.suspect(Suspect::Row(Bytes::copy_from_slice(key)), error)
    }

    /// As [`Tree::decode`], for callers that look for damage.
    pub(crate) fn decode_unreported(&self, key: &[u8], item: Bytes) -> io::Result<(Row, Bytes)> {
        let row = Row::decode(key, item)?;
        row.value(key, |piece| self.get(piece)).map(|value| (row, value))
    }

    /// Returns the first saved items of a range, without pieces.
    pub(crate) fn stored(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.read(|store| store.range(&self.names[0], from, Some(to), limit))
    }

    /// Makes all that was written durable.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        self.store.sync().await
    }

    /// Returns the rows of a range without the state head and pieces, ascending: each key with its row and
    /// value. The store is asked for `count` rows at first, and for twice as many each time.
    pub(crate) fn rows<'a>(
        &'a self,
        from: &[u8],
        to: &'a [u8],
        count: usize,
    ) -> impl Iterator<Item = io::Result<(Bytes, (Row, Bytes))>> + use<'a> {
        let items = self.items(from, to, count);
        items.map(|row| row.and_then(|(key, item)| self.decode(&key, item).map(|decoded| (key, decoded))))
    }

    /// As [`Tree::rows`], with the items of the rows, which are not checked.
    pub(crate) fn items<'a>(
        &'a self,
        from: &[u8],
        to: &'a [u8],
        mut count: usize,
    ) -> impl Iterator<Item = io::Result<(Bytes, Bytes)>> + use<'a> {
        let changes = self.unsaved.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to.max(from))));
        let changes = changes.map(|(key, change)| Ok((Bytes::copy_from_slice(key), change.item())));
        let mut next = Some(Bytes::copy_from_slice(from));
        let batches = iter::from_fn(move || {
            let batch = self.stored(&next.take()?, to, count);
            next = batch.as_ref().ok().and_then(|batch| batch.get(count - 1)).map(|(key, _)| successor(key));
            count = BATCH_ROWS_MAX.min(2 * count);
            Some(batch)
        });
        let items = merge(changes, batches.flatten_ok());
        items.filter_ok(|(key, _)| !matches!(key[..], [CLASS_HEAD | CLASS_PIECE, ..]))
    }

    /// Sets a row, with the pieces of its `value` if it has any. `existed` tells whether the key had a row.
    pub(crate) fn insert(&mut self, key: &[u8], existed: bool, row: Row, value: &Bytes) {
        row.piece_items(value).for_each(|(key, item)| self.change(&key, false, Some(item)));
        self.change(key, existed, Some((row.0, row.1)));
    }

    /// Sets or removes an item. `existed` tells whether the key had one.
    pub(crate) fn change(&mut self, key: &[u8], existed: bool, item: Option<Parts>) {
        let mut change = Change { is_stored: existed, item };
        self.changed_size += change.size(key);
        let place = self.unsaved.entry(key.into());
        if let Entry::Occupied(known) = &place {
            change.is_stored = known.get().is_stored;
        }

        // An item that comes and goes between two saves never reaches the store.
        let is_needed = change.is_stored || change.item.is_some();
        let replaced = replace(place, is_needed.then_some(change), &mut self.unsaved_size);
        if self.is_recording {
            self.undo_log.push((key.into(), replaced));
        }
    }

    /// Begins to record the changes, until [`Tree::keep_changes`] or [`Tree::undo_changes`]. No save may come in between.
    pub(crate) fn record_changes(&mut self) {
        self.undo_log.clear();
        self.is_recording = true;
    }

    /// Ends the recording.
    pub(crate) fn keep_changes(&mut self) {
        self.undo_log.clear();
        self.is_recording = false;
    }

    /// Ends the recording, and takes back the recorded changes.
    pub(crate) fn undo_changes(&mut self) {
        assert!(self.is_recording, "the changes were not recorded");
        self.is_recording = false;
        while let Some((key, before)) = self.undo_log.pop() {
            replace(self.unsaved.entry(key), before, &mut self.unsaved_size);
        }
    }

    /// Returns the keys of the rows that the next save changes.
    pub(crate) fn unsaved_keys(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.unsaved.keys().map(|key| &key[..]).filter(|key| key[0] != CLASS_PIECE)
    }

    /// Writes the unsaved changes and then `others` atomically, in the format of `level`.
    pub(crate) fn write(&self, others: &[(Key, Option<Bytes>)], level: u8) -> io::Result<()> {
        self.allow_formats(level);
        let source = |(key, it): (&MapKey, &Change)| {
            it.item.as_ref().map(|item| source_of(key, item)).unwrap_or_default()
        };
        let sources = self.unsaved.iter().map(source).collect_vec();
        let heads =
            self.unsaved.iter().map(|(key, change)| (&key[..], change.item.as_ref().map(|(head, _)| head)));
        let items = heads.chain(others.iter().map(|(key, item)| (&key[..], item.as_ref())));
        let change = |(key, item): (_, Option<_>)| {
            (self.name_of(key), item.map_or(StoreChange::Remove(key), |item| StoreChange::Insert(key, item)))
        };
        let changes = items.map(change).collect_vec();
        self.store.reach(CutPoint::Apply)?;
        if plant::APPLIED_AGAIN_AFTER_CRASH.is_planted() {
            let one = |at: usize| {
                self.store.write_from_log(&changes[at..=at], sources.get(at..=at).unwrap_or_default())
            };
            return (0..changes.len()).try_for_each(one);
        }
        self.store.write_from_log(&changes, &sources)
    }

    fn name_of(&self, key: &[u8]) -> &str {
        &self.names[usize::from(key.starts_with(&[CLASS_PIECE]))]
    }
}

/// Sets or removes the unsaved change of a key, and updates the `total_size` of all. Returns the one before.
fn replace(
    place: Entry<'_, MapKey, Change>,
    change: Option<Change>,
    total_size: &mut usize,
) -> Option<Change> {
    if let Entry::Occupied(known) = &place {
        *total_size -= known.get().size(known.key());
    }
    *total_size += change.as_ref().map_or(0, |change| change.size(place.key()));
    match (place, change) {
        (Entry::Occupied(mut known), Some(change)) => Some(known.insert(change)),
        (Entry::Occupied(known), None) => Some(known.remove()),
        (Entry::Vacant(place), Some(change)) => {
            place.insert(change);
            None
        }
        (Entry::Vacant(_), None) => None,
    }
}
