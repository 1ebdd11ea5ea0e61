//! One tree of the store in sled. Most items have a row each; those that are written once share rows.
//!
//! sled copies a leaf for each row that is written, so many small rows are expensive, however little they
//! contain. Most items of the state are versions of keys, which are written in order and never changed.
//! Therefore about 4 KiB of adjacent items form one row, a *pack*. Larger values stay in the journal, and the
//! pack has their places.
//!
//! ```text
//! sled tree     key                      value
//! NAME          key of the item          value of the item
//! packs.NAME    key of its first item    items (format in `pack.rs`)
//! holes.NAME    key of a pack            its removed items, in the same format without values
//! ```
//!
//! An item in NAME takes precedence over one with the same key in a pack. Packs do not overlap: an item
//! between those of a pack is added to it. A removed item becomes a hole. Once holes are half of the pack, it
//! is written again without them, under the same key.
//!
//! Each write thus preserves all items that it does not concern. So readers need no lock, and a crash between
//! two writes of a save loses nothing: the journal repeats the changes of that save.

use std::collections::{BTreeSet, VecDeque};
use std::iter::Fuse;
use std::mem;
use std::ops::Bound;

use bytes::Bytes;
use sled::IVec;

use super::super::PIECE_SIZE_MAX;
use super::memory::{self, MovedValues, Value};
use super::pack::{self, Item, Stored, size_of};
use super::usage::Usage;

/// Size in bytes from which on a pack is complete.
const PACK_SIZE: usize = 4 * 1024;
/// Maximum size in bytes of an item in a pack.
const ITEM_SIZE_MAX: usize = 1024;
/// Minimum size in bytes of a value that stays in the journal.
pub(super) const KEPT_SIZE_MIN: usize = 64;
// The limits for sled's leaves are those for single items.
const _: () = assert!(2 * PACK_SIZE + 2 * ITEM_SIZE_MAX < PIECE_SIZE_MAX);
/// Bytes that no key of a pack contains. To read backwards, sled looks for the leaf before `b` at `a` and
/// these bytes, and panics if that leaf begins after them.
const SLED_GAP: [u8; 4] = [0xff; 4];
/// Beginning of the names of trees with packs.
pub(super) const PACKS_PREFIX: &str = "packs.";
const HOLES_PREFIX: &str = "holes.";

/// Tree of the store. Cheap to clone.
#[derive(Clone)]
pub(super) struct Table {
    rows: Rows,
    /// `None` if there are no packs yet.
    packs: Option<Packs>,
}

/// Items of a tree that are stored in packs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Packing {
    /// First byte of their keys.
    pub(super) first: u8,
    /// Their values may stay in the journal.
    pub(super) keeps_values: bool,
}

impl Packing {
    /// Returns the value as a pack stores it, or `None` if the item needs a row of its own.
    fn store(self, key: &[u8], value: &Value, moved: &MovedValues) -> Option<Stored> {
        if key.first() != Some(&self.first) || !can_begin_pack(key) {
            return None;
        }
        let is_kept = self.keeps_values && value.len() >= KEPT_SIZE_MIN;
        let new_place = value.place().and_then(|place| moved.get(&place).cloned());
        let stored = match new_place.unwrap_or_else(|| value.extents()) {
            extents if is_kept && !extents.is_empty() => Stored::InJournal(extents),
            _ => Stored::Here(value.bytes()),
        };
        (key.len() + stored.size() <= ITEM_SIZE_MAX).then_some(stored)
    }
}

fn can_begin_pack(key: &[u8]) -> bool {
    !key.windows(SLED_GAP.len()).any(|bytes| bytes == SLED_GAP)
}

impl Table {
    /// Opens the tree `name`, or creates it. If `is_packed`, it can get packs.
    pub(super) fn open(db: &sled::Db, name: &str, is_packed: bool) -> sled::Result<Self> {
        let packs_name = format!("{PACKS_PREFIX}{name}");
        let has_packs = || db.tree_names().iter().any(|known| known == packs_name.as_bytes());
        let packs = if is_packed || has_packs() { Some(Packs::open(db, name)?) } else { None };
        Ok(Self { rows: Rows::open(db, name.to_owned())?, packs })
    }

    /// Removes the tree with all items.
    pub(super) fn remove(self, db: &sled::Db, usage: &mut Usage) -> sled::Result<()> {
        if self.packs.is_some() {
            usage.references.forget();
        }
        // As long as there are packs, the next start finds the holes, too.
        let packs = self.packs.into_iter().flat_map(|Packs { packs, holes }| [holes, packs]);
        for Rows { name, tree } in [self.rows].into_iter().chain(packs) {
            drop(tree);
            db.drop_tree(&name)?;
            usage.drop_tree(&name);
        }
        Ok(())
    }

    /// Returns the value of `key`.
    pub(super) fn get(&self, key: &[u8]) -> sled::Result<Option<Stored>> {
        if let Some(value) = self.rows.tree.get(key)? {
            return Ok(Some(Stored::Here(Bytes::copy_from_slice(&value))));
        }
        let Some(packs) = &self.packs else { return Ok(None) };
        let Some(pack) = packs.key_before(key)? else { return Ok(None) };
        let item = packs.items(&pack)?.into_iter().find(|(item, _)| item == key);
        Ok(item.map(|(_, value)| match value {
            // The value would keep the memory of the whole pack.
            Stored::Here(value) => Stored::Here(Bytes::copy_from_slice(&value)),
            kept => kept,
        }))
    }

    /// Returns the items with `from <= key` and, if given, `key < to`, in ascending order. They are read on
    /// demand. Those of a pack share its memory.
    pub(super) fn range(&self, from: &[u8], to: Option<&[u8]>) -> sled::Result<Range> {
        let packs = match &self.packs {
            Some(packs) => {
                let first = packs.key_before(from)?.unwrap_or_else(|| from.into());
                Some((packs.clone(), packs.packs.range(&first, to)))
            }
            None => None,
        };
        let rows = self.rows.range(from, to);
        Ok(Range {
            from: from.into(),
            to: to.map(IVec::from),
            last: Bytes::new(),
            rows,
            row: None,
            packs,
            items: VecDeque::new(),
        })
    }

    /// Makes the changes of a save. Values in `moved` have new places.
    pub(super) fn save(
        &self,
        changes: &memory::Tree,
        packing: Option<Packing>,
        moved: &MovedValues,
        usage: &mut Usage,
    ) -> sled::Result<()> {
        let mut packs = self.packs.as_ref().map(PackWriter::new);
        // Removing a row that is not there costs a search in sled, and most items are in packs.
        for (from, to) in changes.removed.iter() {
            let to = to.map(|to| &to[..]);
            let has_rows = self.rows.range(from, to).next().transpose()?.is_some();
            for item in self.range(from, to)? {
                let (key, _) = item?;
                if has_rows {
                    self.rows.set(&key, None, usage)?;
                }
                packs.iter_mut().try_for_each(|packs| packs.set(&key, None, usage))?;
            }
        }
        packs.iter_mut().try_for_each(|packs| packs.finish(usage))?;
        let rowless = match packing {
            Some(Packing { first, .. }) if !self.rows.has_prefix(first)? => Some(first),
            _ => None,
        };
        for (key, value) in
            changes.items.iter().filter(|(_, it)| it.is_some() || !changes.are_removals_carried)
        {
            let packed =
                value.as_ref().zip(packing).and_then(|(value, packing)| packing.store(key, value, moved));
            let row = value.as_ref().filter(|_| packed.is_none()).map(Value::bytes);
            if row.is_some() || rowless.is_none_or(|first| !key.starts_with(&[first])) {
                self.rows.set(key, row.as_deref(), usage)?;
            }
            packs.iter_mut().try_for_each(|packs| packs.set(key, packed.clone(), usage))?;
        }
        packs.iter_mut().try_for_each(|packs| packs.finish(usage))
    }
}

/// Tree of sled, with its name.
#[derive(Clone)]
struct Rows {
    name: String,
    tree: sled::Tree,
}

impl Rows {
    fn open(db: &sled::Db, name: String) -> sled::Result<Self> {
        Ok(Self { tree: db.open_tree(&name)?, name })
    }

    /// Returns the rows of a range. sled searches again in each call after the last row, so it is fused.
    fn range(&self, from: &[u8], to: Option<&[u8]>) -> Fuse<sled::Iter> {
        match to {
            Some(to) => self.tree.range(from..to),
            None => self.tree.range(from..),
        }
        .fuse()
    }

    /// Returns whether the key of a row begins with the byte `first`.
    fn has_prefix(&self, first: u8) -> sled::Result<bool> {
        Ok(self.tree.scan_prefix([first]).next().transpose()?.is_some())
    }

    /// Sets or removes a row. Returns its earlier value.
    fn set(&self, key: &[u8], value: Option<&[u8]>, usage: &mut Usage) -> sled::Result<Option<IVec>> {
        let old = match value {
            Some(value) => self.tree.insert(key, value)?,
            None => self.tree.remove(key)?,
        };
        usage.change(&self.name, key, old.as_ref().map(|old| old.len()), value.map(<[u8]>::len));
        Ok(old)
    }
}

/// Packs of one tree.
#[derive(Clone)]
pub(super) struct Packs {
    packs: Rows,
    holes: Rows,
}

impl Packs {
    /// Opens the packs of the tree `name`.
    pub(super) fn open(db: &sled::Db, name: &str) -> sled::Result<Self> {
        let holes = Rows::open(db, format!("{HOLES_PREFIX}{name}"))?;
        Ok(Self { packs: Rows::open(db, format!("{PACKS_PREFIX}{name}"))?, holes })
    }

    /// Returns the key of the only pack that can contain `key`.
    fn key_before(&self, key: &[u8]) -> sled::Result<Option<IVec>> {
        Ok(self.packs.tree.range(..=key).next_back().transpose()?.map(|(pack, _)| pack))
    }

    /// Returns all packs, ascending.
    pub(super) fn all(&self) -> impl Iterator<Item = sled::Result<OpenPack>> {
        self.packs.tree.iter().fuse().map(|pack| OpenPack::open(self, pack?.0))
    }

    /// Returns the items of a pack that were not removed.
    fn items(&self, pack: &[u8]) -> sled::Result<Vec<Item>> {
        // Holes disappear after the pack was written without them. So they must be read first.
        let holes = self.holes(pack)?;
        let mut items = self.packs.tree.get(pack)?.map_or(Ok(Vec::new()), |items| pack::decode(&items))?;
        items.retain(|(key, _)| !holes.contains(key));
        Ok(items)
    }

    /// Returns the keys of the removed items of a pack.
    fn holes(&self, pack: &[u8]) -> sled::Result<BTreeSet<Bytes>> {
        let holes = self.holes.tree.get(pack)?.map_or(Ok(Vec::new()), |holes| pack::decode(&holes))?;
        Ok(holes.into_iter().map(|(key, _)| key).collect())
    }

    /// Adds a pack where there is none.
    fn add(&self, items: &[Item], usage: &mut Usage) -> sled::Result<()> {
        let Some((first, _)) = items.first() else { return Ok(()) };
        // An earlier pack with this key may have left its holes.
        self.holes.set(first, None, usage)?;
        self.write(first, items, usage)
    }

    /// Writes the items of the pack `key`, or removes it if there are none.
    fn write(&self, key: &[u8], items: &[Item], usage: &mut Usage) -> sled::Result<()> {
        let encoded = (!items.is_empty()).then(|| pack::encode(items.iter()));
        let old = self.packs.set(key, encoded.as_deref(), usage)?;
        let old = old.map_or(Ok(Vec::new()), |old| pack::decode(&old))?;
        usage.references.change(&old, items);
        Ok(())
    }
}

/// Changes items in packs, in the order of their keys.
struct PackWriter<'a> {
    packs: &'a Packs,
    /// Place of the last key.
    place: Option<Place>,
    /// New items between two packs that are not written yet.
    new: Vec<Item>,
    new_size: usize,
}

enum Place {
    Pack(OpenPack),
    /// Between two packs, with the key of the second one.
    Gap(Option<IVec>),
}

impl Place {
    /// Returns whether `key` lies here, which is not before an earlier one.
    fn spans(&self, key: &[u8]) -> bool {
        match self {
            Self::Pack(pack) => pack.spans(key),
            Self::Gap(end) => end.as_ref().is_none_or(|end| *key < **end),
        }
    }
}

impl<'a> PackWriter<'a> {
    fn new(packs: &'a Packs) -> Self {
        Self { packs, place: None, new: Vec::new(), new_size: 0 }
    }

    /// Sets or removes an item. Its key is not before those of earlier calls since [`PackWriter::finish`].
    fn set(&mut self, key: &[u8], value: Option<Stored>, usage: &mut Usage) -> sled::Result<()> {
        if !self.place.as_ref().is_some_and(|place| place.spans(key)) {
            self.finish(usage)?;
        }
        let place = match &mut self.place {
            Some(place) => place,
            None => self.place.insert(find(self.packs, key)?),
        };
        match (place, value) {
            (Place::Pack(pack), value) => pack.set(key, value),
            (Place::Gap(_), None) => {}
            (Place::Gap(_), Some(value)) => {
                let item = (Bytes::copy_from_slice(key), value);
                self.new_size += size_of(&item);
                self.new.push(item);
            }
        }
        if self.new_size >= PACK_SIZE { self.add_new(usage) } else { Ok(()) }
    }

    fn add_new(&mut self, usage: &mut Usage) -> sled::Result<()> {
        self.new_size = 0;
        self.packs.add(&mem::take(&mut self.new), usage)
    }

    /// Writes what is left.
    fn finish(&mut self, usage: &mut Usage) -> sled::Result<()> {
        self.add_new(usage)?;
        match self.place.take() {
            Some(Place::Pack(pack)) => pack.write(self.packs, usage),
            _ => Ok(()),
        }
    }
}

fn find(packs: &Packs, key: &[u8]) -> sled::Result<Place> {
    if let Some(before) = packs.key_before(key)? {
        let pack = OpenPack::open(packs, before)?;
        if pack.spans(key) {
            return Ok(Place::Pack(pack));
        }
    }
    let after = (Bound::Excluded(key), Bound::Unbounded);
    let next = packs.packs.tree.range::<&[u8], _>(after).next().transpose()?;
    Ok(Place::Gap(next.map(|(pack, _)| pack)))
}

/// Pack whose items are being changed.
pub(super) struct OpenPack {
    key: IVec,
    /// All items, including the removed ones.
    items: Vec<Item>,
    holes: BTreeSet<Bytes>,
    has_new_holes: bool,
    /// An item was added or changed.
    is_changed: bool,
}

impl OpenPack {
    fn open(packs: &Packs, key: IVec) -> sled::Result<Self> {
        let items = packs.packs.tree.get(&key)?.map_or(Ok(Vec::new()), |items| pack::decode(&items))?;
        Ok(Self { holes: packs.holes(&key)?, key, items, has_new_holes: false, is_changed: false })
    }

    /// Returns whether `key` lies between the first and the last item.
    fn spans(&self, key: &[u8]) -> bool {
        *self.key <= *key && self.items.last().is_some_and(|(end, _)| key <= end)
    }

    fn set(&mut self, key: &[u8], value: Option<Stored>) {
        match (self.items.binary_search_by(|(item, _)| item[..].cmp(key)), value) {
            (Ok(at), None) => self.has_new_holes |= self.holes.insert(self.items[at].0.clone()),
            (Ok(at), Some(value)) => {
                self.is_changed |= self.holes.remove(key) || self.items[at].1 != value;
                self.items[at].1 = value;
            }
            (Err(_), None) => {}
            (Err(at), Some(value)) => {
                self.items.insert(at, (Bytes::copy_from_slice(key), value));
                self.is_changed = true;
            }
        }
    }

    /// Returns the values that were not removed, if one of all values, also of the removed ones, `matches`.
    /// All of them are written again then.
    pub(super) fn values_if(&mut self, matches: impl Fn(&Stored) -> bool) -> Option<Vec<&mut Stored>> {
        if !self.items.iter().any(|(_, value)| matches(value)) {
            return None;
        }
        self.is_changed = true;
        let holes = &self.holes;
        Some(self.items.iter_mut().filter(|(key, _)| !holes.contains(key)).map(|(_, value)| value).collect())
    }

    /// Writes the pack, if it has changed.
    pub(super) fn write(self, packs: &Packs, usage: &mut Usage) -> sled::Result<()> {
        let Self { key, items, holes, has_new_holes, is_changed } = self;
        if !is_changed && !has_new_holes {
            return Ok(());
        }
        let (removed, left): (Vec<Item>, Vec<Item>) =
            items.into_iter().partition(|(key, _)| holes.contains(key));
        let size = |items: &[Item]| items.iter().map(size_of).sum::<usize>();
        if !is_changed && size(&removed) < size(&left) {
            let removed: Vec<Item> =
                removed.into_iter().map(|(key, _)| (key, Stored::Here(Bytes::new()))).collect();
            return packs.holes.set(&key, Some(&pack::encode(removed.iter())), usage).map(drop);
        }
        let is_large = size(&left) > 2 * PACK_SIZE;
        let (mut parts, mut part_size) = (vec![0], 0);
        for (at, item) in left.iter().enumerate() {
            if is_large && part_size >= PACK_SIZE && can_begin_pack(&item.0) {
                parts.push(at);
                part_size = 0;
            }
            part_size += size_of(item);
        }
        // Each item is in a pack at any time.
        let mut end = left.len();
        for begin in parts.into_iter().skip(1).rev() {
            packs.add(&left[begin..end], usage)?;
            end = begin;
        }
        packs.write(&key, &left[..end], usage)?;
        packs.holes.set(&key, None, usage).map(drop)
    }
}

/// Items of a range, in ascending order.
pub(super) struct Range {
    from: IVec,
    to: Option<IVec>,
    /// Key of the last item.
    last: Bytes,
    rows: Fuse<sled::Iter>,
    /// Next item that has a row, once it was read.
    row: Option<(IVec, IVec)>,
    /// Packs that were not read yet.
    packs: Option<(Packs, Fuse<sled::Iter>)>,
    /// Next items of the last pack that was read.
    items: VecDeque<Item>,
}

impl Range {
    fn step(&mut self) -> sled::Result<Option<Item>> {
        if self.row.is_none() {
            self.row = self.rows.next().transpose()?;
        }
        while self.items.is_empty()
            && let Some((packs, remaining)) = &mut self.packs
            && let Some((pack, _)) = remaining.next().transpose()?
        {
            self.items.extend(packs.items(&pack)?);
            // A save may have put this pack in the place of one that was read already.
            let is_next = |key: &Bytes| *key >= *self.from && *key > self.last;
            let to = self.to.as_ref();
            self.items.retain(|(key, _)| is_next(key) && to.is_none_or(|to| *key < **to));
        }
        let Some((row, _)) = &self.row else { return Ok(self.items.pop_front()) };
        match self.items.front() {
            Some((key, _)) if *key < **row => return Ok(self.items.pop_front()),
            Some((key, _)) if *key == **row => drop(self.items.pop_front()),
            _ => {}
        }
        let copy = |(key, value): (IVec, IVec)| {
            (Bytes::copy_from_slice(&key), Stored::Here(Bytes::copy_from_slice(&value)))
        };
        Ok(self.row.take().map(copy))
    }
}

impl Iterator for Range {
    type Item = sled::Result<Item>;

    fn next(&mut self) -> Option<Self::Item> {
        let item = self.step().transpose()?;
        if let Ok((key, _)) = &item {
            self.last = key.clone();
        }
        Some(item)
    }
}

/// Returns the name of the store's tree to which a tree of sled belongs.
pub(super) fn name_of(tree: &str) -> &str {
    let packed = tree.strip_prefix(PACKS_PREFIX).or_else(|| tree.strip_prefix(HOLES_PREFIX));
    packed.unwrap_or(tree)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Table in a database of its own.
    struct Fixture {
        folder: tempfile::TempDir,
        db: sled::Db,
        table: Table,
        usage: Usage,
    }

    const PACKING: Packing = Packing { first: 0, keeps_values: false };

    impl Fixture {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let db = sled::open(folder.path()).unwrap();
            let table = Table::open(&db, "rows", true).unwrap();
            Self { folder, db, table, usage: Usage::default() }
        }

        fn save_items<'a>(&mut self, items: impl Iterator<Item = (&'a [u8], Option<usize>)>) {
            let value = |size: usize| Value::unplaced(vec![7; size].into());
            let items = items.map(|(key, size)| (key.into(), size.map(value))).collect();
            let changes = memory::Tree { items, ..memory::Tree::default() };
            self.table.save(&changes, Some(PACKING), &MovedValues::new(), &mut self.usage).unwrap();
        }

        /// Saves one change for each key: a value of `size` bytes, or a removal.
        fn save(&mut self, keys: impl Iterator<Item = u16>, size: Option<usize>) {
            let keys: Vec<_> = keys.map(u16::to_be_bytes).collect();
            self.save_items(keys.iter().map(|key| (&key[..], size)));
        }

        /// Returns the numbers of rows, packs and packs with holes.
        fn counts(&self) -> [usize; 3] {
            let packs = self.table.packs.as_ref().unwrap();
            [&self.table.rows, &packs.packs, &packs.holes].map(|rows| rows.tree.len())
        }

        fn keys(&self) -> Vec<u16> {
            let items = self.table.range(&[], None).unwrap().map(Result::unwrap);
            let keys: Vec<u16> =
                items.map(|(key, _)| u16::from_be_bytes(key[..].try_into().unwrap())).collect();
            assert!(keys.iter().all(|key| self.table.get(&key.to_be_bytes()).unwrap().is_some()));
            keys
        }

        fn size(&self, key: u16) -> usize {
            self.table.get(&key.to_be_bytes()).unwrap().unwrap().size()
        }
    }

    #[test]
    fn small_new_items_share_rows_until_half_of_them_are_removed() {
        let mut it = Fixture::new();
        // 38 items of 106 bytes fill a pack. The last four keys begin with a byte that gets none.
        it.save((0..100).chain([256, 257, 258, 259]), Some(100));
        assert_eq!(it.counts(), [4, 3, 0]);
        it.save((0..20).step_by(2), None);
        assert_eq!(it.counts(), [4, 3, 1]);
        it.save((1..38).step_by(2), None);
        let left: Vec<u16> = (20..38).step_by(2).chain(38..100).chain(256..260).collect();
        assert_eq!((it.counts(), it.keys()), ([4, 3, 0], left));
        it.save(0..260, None);
        assert_eq!((it.counts(), it.keys()), ([0; 3], vec![]));
    }

    #[test]
    fn items_between_others_are_added_to_their_pack_and_large_ones_have_rows() {
        let mut it = Fixture::new();
        it.save((10..50).step_by(2), Some(100));
        it.save(100..110, Some(ITEM_SIZE_MAX));
        assert_eq!(it.counts(), [10, 1, 0]);
        it.save(11..16, Some(200));
        assert_eq!((it.counts(), it.size(11), it.size(12), it.size(16)), ([10, 1, 0], 200, 200, 100));
        // Only the pack grows that spans the keys. It is divided when it is too large.
        it.save(1..60, Some(300));
        assert_eq!(it.counts()[0], 10);
        assert!(it.counts()[1] > 3, "{:?}", it.counts());
        // An item that becomes large leaves its pack, and comes back.
        it.save([20, 108].into_iter(), Some(ITEM_SIZE_MAX));
        assert_eq!((it.counts()[0], it.size(20)), (11, ITEM_SIZE_MAX));
        it.save([20, 108].into_iter(), Some(3));
        assert_eq!((it.counts()[0], it.size(20), it.size(108)), (9, 3, 3));
        it.save(11..13, None);
        let left: Vec<u16> = (1..11).chain(13..60).chain(100..110).collect();
        assert_eq!(it.keys(), left);

        let Fixture { folder, db, table, .. } = it;
        drop((table, db));
        let db = sled::open(folder.path()).unwrap();
        let table = Table::open(&db, "rows", false).unwrap();
        assert_eq!(
            table.range(&[], None).unwrap().count(),
            left.len(),
            "packs are read even if none is written"
        );
    }

    /// After a crash, the journal repeats a save.
    #[test]
    fn a_repeated_save_changes_nothing() {
        let mut it = Fixture::new();
        it.save(0..100, Some(100));
        let Packs { packs, holes } = it.table.packs.clone().unwrap();
        let changes = [packs, holes].map(|rows| rows.tree.watch_prefix([]));
        it.save(0..100, Some(100));
        assert_eq!(it.keys(), (0..100).collect::<Vec<_>>());
        for mut changes in changes {
            assert!(changes.next_timeout(Duration::ZERO).is_err());
        }
    }

    #[test]
    fn a_removed_range_whose_items_are_written_again_keeps_them() {
        let mut it = Fixture::new();
        it.save(0..100, Some(100));
        let value = Some(Value::unplaced(vec![7; 100].into()));
        let items = (0..100u16).map(|key| (key.to_be_bytes()[..].into(), value.clone()));
        let mut changes = memory::Tree { items: items.collect(), ..memory::Tree::default() };
        changes.removed.add(&[0], Some(&[1]));
        it.table.save(&changes, Some(PACKING), &MovedValues::new(), &mut it.usage).unwrap();
        assert_eq!(it.keys(), (0..100).collect::<Vec<_>>());
    }

    /// sled panics when it looks for the leaf before such a key, if the leaves begin at certain keys.
    #[test]
    fn keys_with_the_gap_of_sled_have_rows() {
        let mut it = Fixture::new();
        let keys: Vec<_> = (0..200).map(|number| [&[0, 1], &SLED_GAP[..], &[number]].concat()).collect();
        it.save_items(keys.iter().map(|key| (&key[..], Some(900))));
        assert_eq!(it.counts(), [200, 0, 0]);
        assert!(it.table.get(&[0, 2]).unwrap().is_none() && it.table.get(&keys[7]).unwrap().is_some());
    }

    #[test]
    fn a_damaged_pack_is_an_error() {
        let mut it = Fixture::new();
        it.save(1..11, Some(100));
        let packs = &it.table.packs.as_ref().unwrap().packs.tree;
        let (key, items) = packs.first().unwrap().unwrap();
        packs.insert(&key, &items[..items.len() - 1]).unwrap();
        assert!(it.table.get(&key).is_err());
        assert!(it.table.range(&[], None).unwrap().next().unwrap().is_err());
    }
}
