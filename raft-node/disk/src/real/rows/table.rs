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
//! An item in NAME takes precedence over one with the same key in a pack. A pack never gets further items,
//! and ends before the next one: an item between those of a pack gets a row. A removed item becomes a hole.
//! Once holes are half of the pack, it is written again without them, under the same key.
//!
//! Each write thus preserves all items that it does not concern. So readers need no lock, and a crash between
//! two writes of a save loses nothing: the journal repeats the changes of that save.

use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use bytes::Bytes;
use itertools::Itertools;
use sled::IVec;

use super::memory::{self, Value};
use super::pack::{self, Item, Stored};
use super::usage::Usage;
use crate::real::journal::journal_files::{Extent, Extents};
use crate::real::system::seams::{Rows, Trees};
use crate::{PIECE_SIZE_MAX, merge};

/// Size in bytes from which on a pack is complete.
const PACK_SIZE: usize = 4 * 1024;
/// Maximum size in bytes of an item in a pack.
const ITEM_SIZE_MAX: usize = 1024;
/// Minimum size in bytes of a value that stays in the journal.
pub(crate) const KEPT_SIZE_MIN: usize = 64;
// The limits for sled's leaves are those for single items.
const _: () = assert!(PACK_SIZE + 2 * ITEM_SIZE_MAX < PIECE_SIZE_MAX);
/// Bytes that no key of a pack contains. To read backwards, sled looks for the leaf before `b` at `a` and
/// these bytes, and panics if that leaf begins after them.
const SLED_GAP: [u8; 4] = [0xff; 4];
const PACKS_PREFIX: &str = "packs.";
const HOLES_PREFIX: &str = "holes.";

/// Format of the rows. Earlier programs refuse the database from the second one on, each at its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Format {
    /// Each item has a row.
    Rows,
    /// Items share rows, since format level 3.
    Packs,
    /// Values of such items are in the journal, since format level 4.
    Values,
}

/// Items of a tree that are stored in packs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packing {
    /// First byte of their keys.
    pub(crate) first: u8,
    pub(crate) format: Format,
}

impl Packing {
    /// Returns the value as a pack stores it, or `None` if the item needs a row of its own.
    fn store(self, key: &[u8], value: &Value) -> Option<Stored> {
        let is_kept = self.format == Format::Values && value.len() >= KEPT_SIZE_MIN;
        let stored =
            if is_kept { Stored::InJournal(value.extents.clone()) } else { Stored::Here(value.bytes()) };
        let fits = key.starts_with(&[self.first]) && key.len() + stored.size() <= ITEM_SIZE_MAX;
        let has_gap = key.array_windows().any(|bytes| *bytes == SLED_GAP);
        (fits && !has_gap).then_some(stored)
    }
}

/// Tree of the store. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Table {
    rows: Arc<dyn Rows>,
    holes: Arc<dyn Rows>,
    packs: Arc<dyn Rows>,
}

impl Table {
    /// Opens the tree `name`, or creates it.
    pub(crate) fn open(db: &dyn Trees, name: &str) -> sled::Result<Self> {
        let open = |prefix: &str| db.open(format!("{prefix}{name}").as_bytes());
        Ok(Self { rows: open("")?, holes: open(HOLES_PREFIX)?, packs: open(PACKS_PREFIX)? })
    }

    /// Removes the tree with all items.
    pub(crate) fn remove(self, db: &dyn Trees, usage: &mut Usage) -> sled::Result<()> {
        usage.forget();
        // The holes go last. Without them, a crash would leave removed items whose files may be gone.
        for tree in [self.rows, self.packs, self.holes] {
            db.remove(&tree.name())?;
        }
        Ok(())
    }

    /// Returns the value of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> sled::Result<Option<Stored>> {
        if let Some(value) = self.rows.get(key)? {
            return Ok(Some(Stored::Here(Bytes::copy_from_slice(&value))));
        }
        let Some(pack) = self.key_before(key)? else { return Ok(None) };
        let find_in = |tree: &dyn Rows| pack::find(&tree.get(&pack)?.unwrap_or_default(), key);
        // The holes come first, as in `pack`.
        if find_in(&*self.holes)?.is_some() {
            return Ok(None);
        }
        find_in(&*self.packs)
    }

    /// Returns the keys and values with `from <= key` and, if given, `key < to`, in ascending order. They are
    /// read on demand. Those of a pack share its memory.
    pub(crate) fn range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> sled::Result<impl Iterator<Item = sled::Result<(Bytes, Stored)>> + use<>> {
        let rows = self.rows.range(from, to).map_ok(|(key, value)| {
            (Bytes::copy_from_slice(&key), Some(Stored::Here(Bytes::copy_from_slice(&value))))
        });
        // The first items of the range may be in a pack that begins before it.
        let first = self.key_before(from)?;
        let packs = self.packs.range(first.as_deref().unwrap_or(from), to);
        let mut pack_keys = packs.map_ok(|(key, _)| key).peekable();
        let table = self.clone();
        let from = IVec::from(from);
        let to = to.map(IVec::from);
        let packed = iter::from_fn(move || {
            let pack = pack_keys.next()?.and_then(|key| table.pack(key));
            // Earlier programs divided packs, and a crash may have left items in both parts.
            let next_pack = pack_keys.peek().and_then(|next| next.as_ref().ok());
            let end = next_pack.or(to.as_ref());
            let is_inside = |item: &Item| *item.key >= *from && end.is_none_or(|end| *item.key < **end);
            Some(pack.map(|pack| pack.into_items().filter(is_inside).collect_vec()))
        });
        Ok(merge(rows, packed.flatten_ok().map_ok(|item| (item.key, item.value))))
    }

    /// Returns all packs, ascending.
    pub(crate) fn packs(&self) -> impl Iterator<Item = sled::Result<Pack<'_>>> {
        self.pack_keys().map(|key| self.pack(key?))
    }

    /// Returns the keys of all packs, ascending.
    pub(crate) fn pack_keys(&self) -> impl Iterator<Item = sled::Result<IVec>> + use<> {
        self.packs.range(&[], None).map_ok(|(key, _)| key)
    }

    /// Returns the extents to which its packs refer.
    pub(crate) fn extents(&self) -> impl Iterator<Item = sled::Result<Extent>> {
        self.packs().map_ok(|pack| pack.extents().collect_vec()).flatten_ok()
    }

    /// Makes the changes of a save, without the removals of single items if these `are_carried` over.
    pub(crate) fn save(
        &self,
        changes: &memory::Tree,
        are_carried: bool,
        packing: Option<Packing>,
        usage: &mut Usage,
    ) -> sled::Result<()> {
        for (from, to) in changes.removed.iter() {
            let keys: Vec<Bytes> = self.range(from, to)?.map_ok(|(key, _)| key).try_collect()?;
            self.change(keys.iter().map(|key| (&key[..], None)), packing, usage)?;
        }
        let items = changes.items.iter().filter(|(_, value)| value.is_some() || !are_carried);
        self.change(items.map(|(key, value)| (&key[..], value.as_deref())), packing, usage)
    }

    /// Sets and removes items, whose keys ascend.
    fn change<'a>(
        &self,
        changes: impl Iterator<Item = (&'a [u8], Option<&'a Value>)>,
        packing: Option<Packing>,
        usage: &mut Usage,
    ) -> sled::Result<()> {
        // Removing a row that is not there costs a search in sled, and most items are in packs.
        let rowless = packing.filter(|packing| !self.may_have_rows(packing.first));
        let may_have_row = |key: &[u8]| rowless.is_none_or(|packing| !key.starts_with(&[packing.first]));
        let mut changes = changes.peekable();
        while let Some((first, _)) = changes.peek() {
            let mut pack = self.pack_for(first)?;
            assert!(pack.takes(first), "each pack takes at least one change");
            while let Some((key, value)) = changes.next_if(|(key, _)| pack.takes(key)) {
                let stored = value.zip(packing).and_then(|(value, packing)| packing.store(key, value));
                let is_packed = pack.set(key, stored);
                match value {
                    Some(value) if !is_packed => usage.set(&*self.rows, key, Some(&value.bytes()))?,
                    // An earlier row would hide the item in the pack, or outlast its removal.
                    _ if may_have_row(key) => usage.set(&*self.rows, key, None)?,
                    _ => {}
                }
            }
            pack.write(usage)?;
        }
        Ok(())
    }

    /// Returns false if no key of a row begins with the byte `first`.
    fn may_have_rows(&self, first: u8) -> bool {
        let end = first.checked_add(1).map(|next| [next]);
        self.rows.range(&[first], end.as_ref().map(|end| &end[..])).next().is_some()
    }

    /// Returns the key of the only pack that can contain `key`.
    fn key_before(&self, key: &[u8]) -> sled::Result<Option<IVec>> {
        self.packs.key_up_to(key)
    }

    /// Returns the pack with this key. It is empty if there is none.
    pub(crate) fn pack(&self, key: IVec) -> sled::Result<Pack<'_>> {
        let read = |tree: &dyn Rows| pack::decode(&tree.get(&key)?.unwrap_or_default());
        // Holes disappear after the pack was written without them. So they must be read first.
        let holes = read(&*self.holes)?.into_iter().map(|hole| hole.key).collect();
        let items = read(&*self.packs)?;
        Ok(Pack { holes, items, key: Some(key), ..Pack::new(self) })
    }

    /// Returns the pack between whose items `key` lies, or else a new one.
    fn pack_for(&self, key: &[u8]) -> sled::Result<Pack<'_>> {
        let mut pack = match self.key_before(key)? {
            Some(before) => self.pack(before)?,
            None => Pack::new(self),
        };
        if !pack.takes(key) {
            pack = Pack::new(self);
        }
        pack.end = self.packs.key_after(key)?;
        Ok(pack)
    }
}

/// Pack that is being read or changed.
pub(crate) struct Pack<'a> {
    table: &'a Table,
    /// Key of its row; `None` if it is new.
    key: Option<IVec>,
    /// Key of the next pack, if there is one and this one is being changed.
    end: Option<IVec>,
    /// All items in ascending order, including the removed ones.
    items: Vec<Item>,
    /// Keys of the removed items.
    holes: BTreeSet<Bytes>,
    /// Size in bytes of the items of a new pack.
    new_size: usize,
    change: PackChange,
    /// Extents to which its row refers in the database, once it is being changed.
    counted: Vec<Extent>,
}

/// Part of a pack that differs from the database. Each variant includes the ones before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PackChange {
    Nothing,
    /// Items were removed.
    Holes,
    /// Items were added, or their values were moved.
    Items,
}

impl<'a> Pack<'a> {
    fn new(table: &'a Table) -> Self {
        Self {
            table,
            key: None,
            end: None,
            items: Vec::new(),
            holes: BTreeSet::new(),
            new_size: 0,
            change: PackChange::Nothing,
            counted: Vec::new(),
        }
    }

    /// Returns the extents to which it refers. Those of removed items are never read again, and keep no file.
    pub(crate) fn extents(&self) -> impl Iterator<Item = Extent> {
        let left = self.items.iter().filter(|item| !self.holes.contains(&item.key));
        left.flat_map(|item| item.value.extents()).copied()
    }

    /// Returns the items that were not removed.
    fn into_items(self) -> impl Iterator<Item = Item> + use<> {
        let Self { items, holes, .. } = self;
        items.into_iter().filter(move |item| !holes.contains(&item.key))
    }

    /// Returns whether a change of `key`, which is not before the earlier ones, belongs to this pack.
    fn takes(&self, key: &[u8]) -> bool {
        let has_room = match self.key {
            // A stored pack never grows at its end.
            Some(_) => self.items.last().is_some_and(|last| key <= last.key),
            None => self.new_size < PACK_SIZE,
        };
        has_room && self.end.as_ref().is_none_or(|end| *key < **end)
    }

    /// Sets an item, or removes it if there is no `value`. Returns whether the pack has the value now.
    fn set(&mut self, key: &[u8], value: Option<Stored>) -> bool {
        if self.key.is_none() {
            let Some(value) = value else { return false };
            let item = Item { key: Bytes::copy_from_slice(key), value };
            self.begin_change(PackChange::Items);
            self.new_size += item.size();
            self.items.push(item);
            return true;
        }
        let Ok(index) = self.items.binary_search_by(|item| item.key[..].cmp(key)) else { return false };
        if self.holes.contains(key) {
            return false;
        }
        // A save that is repeated finds its own items.
        if value.as_ref() == Some(&self.items[index].value) {
            return true;
        }
        // A stored item is never changed. A new value gets a row.
        self.begin_change(PackChange::Holes);
        self.holes.insert(self.items[index].key.clone());
        false
    }

    /// Returns the extents of the values that were not removed, to change them. The pack is then rewritten.
    pub(crate) fn extents_mut(&mut self) -> impl Iterator<Item = &mut Extents> {
        self.begin_change(PackChange::Items);
        self.items.iter_mut().filter_map(|item| match &mut item.value {
            Stored::InJournal(extents) if !self.holes.contains(&item.key) => Some(extents),
            _ => None,
        })
    }

    /// Notes a change that is about to be made.
    fn begin_change(&mut self, change: PackChange) {
        if self.change == PackChange::Nothing {
            self.counted = self.extents().collect();
        }
        self.change = self.change.max(change);
    }

    /// Writes the pack, if it has changed.
    pub(crate) fn write(mut self, usage: &mut Usage) -> sled::Result<()> {
        if self.change == PackChange::Nothing {
            return Ok(());
        }
        let packs = &*self.table.packs;
        let holes = &*self.table.holes;
        let key = match &self.key {
            Some(key) => key.clone(),
            None => {
                let first = self.items.first().expect("a new pack is changed only by adding an item");
                // An earlier pack with this key may have left its holes.
                usage.set(holes, &first.key, None)?;
                first.key[..].into()
            }
        };
        usage.replace_references(&self.counted, self.extents());
        let (removed, left): (Vec<Item>, Vec<Item>) =
            self.items.drain(..).partition(|item| self.holes.contains(&item.key));
        let size = |items: &[Item]| items.iter().map(Item::size).sum::<usize>();
        if self.change == PackChange::Holes && size(&removed) < size(&left) {
            let without_value = |item: Item| Item { key: item.key, value: Stored::Here(Bytes::new()) };
            let removed = removed.into_iter().map(without_value).collect_vec();
            return usage.set(holes, &key, Some(&pack::encode(&removed)));
        }
        let row = (!left.is_empty()).then(|| pack::encode(&left));
        usage.set(packs, &key, row.as_deref())?;
        // The holes go last: without them, a reader of the old row would see the removed items again.
        if !self.holes.is_empty() {
            usage.set(holes, &key, None)?;
        }
        Ok(())
    }
}

/// Returns the name of the store's tree to which a tree of sled belongs.
pub(crate) fn name_of(tree: &[u8]) -> String {
    let tree = String::from_utf8_lossy(tree);
    tree.strip_prefix(PACKS_PREFIX).or_else(|| tree.strip_prefix(HOLES_PREFIX)).unwrap_or(&tree).to_owned()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use super::*;

    /// Table in a database of its own.
    struct Fixture {
        _folder: tempfile::TempDir,
        db: sled::Db,
        table: Table,
        usage: Usage,
    }

    const PACKING: Packing = Packing { first: 0, format: Format::Packs };

    impl Fixture {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let db = sled::open(folder.path()).unwrap();
            let table = Table::open(&db, "rows").unwrap();
            Self { _folder: folder, db, table, usage: Usage::default() }
        }

        fn save_items<'a>(&mut self, items: impl Iterator<Item = (&'a [u8], Option<usize>)>) {
            let value = |size: usize| {
                Box::new(Value { tail: Bytes::new(), head: vec![7; size].into(), extents: Extents::new() })
            };
            let items = items.map(|(key, size)| (key.into(), size.map(value))).collect();
            let changes = memory::Tree { items, ..memory::Tree::default() };
            self.table.save(&changes, false, Some(PACKING), &mut self.usage).unwrap();
        }

        /// Saves one change for each key: a value of `size` bytes, or a removal.
        fn save(&mut self, keys: impl Iterator<Item = u16>, size: Option<usize>) {
            let keys: Vec<_> = keys.map(u16::to_be_bytes).collect();
            self.save_items(keys.iter().map(|key| (&key[..], size)));
        }

        /// Returns the numbers of rows, packs and packs with holes.
        fn counts(&self) -> [usize; 3] {
            [&self.table.rows, &self.table.packs, &self.table.holes].map(|tree| tree.range(&[], None).count())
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
    fn large_items_and_those_between_the_items_of_a_pack_have_rows() {
        let mut it = Fixture::new();
        it.save((10..50).step_by(2), Some(100));
        it.save(100..110, Some(ITEM_SIZE_MAX));
        assert_eq!(it.counts(), [10, 1, 0]);
        it.save(11..16, Some(200));
        assert_eq!((it.counts(), it.size(11), it.size(12), it.size(16)), ([15, 1, 1], 200, 200, 100));
        // New packs end before the old one, and begin after it.
        it.save((1..10).chain(49..60), Some(300));
        assert_eq!(it.counts(), [15, 3, 1]);
        it.save([20, 108].into_iter(), Some(3));
        assert_eq!((it.counts(), it.size(20), it.size(108)), ([15, 4, 1], 3, 3));
        it.save(11..13, None);
        let left: Vec<u16> =
            (1..11).chain(13..16).chain((16..49).step_by(2)).chain(49..60).chain(100..110).collect();
        assert_eq!(it.keys(), left);

        // The database stays open: sled may hold its lock for a moment after it was dropped.
        let table = Table::open(&it.db, "rows").unwrap();
        assert_eq!(
            table.range(&[], None).unwrap().count(),
            left.len(),
            "packs are read even if none is written"
        );
    }

    /// Database that fails after some removals of trees.
    struct Interrupted<'a> {
        db: &'a dyn Trees,
        removals_left: Cell<u32>,
    }

    impl Trees for Interrupted<'_> {
        fn names(&self) -> Vec<IVec> {
            self.db.names()
        }

        fn open(&self, name: &[u8]) -> sled::Result<Arc<dyn Rows>> {
            self.db.open(name)
        }

        fn remove(&self, name: &[u8]) -> sled::Result<()> {
            let left = self.removals_left.get().checked_sub(1);
            self.removals_left.set(left.ok_or_else(|| std::io::Error::other("the process ends"))?);
            self.db.remove(name)
        }
    }

    /// The files of removed items are given back, so the folder would not open with such an item.
    #[test]
    fn a_crash_during_the_removal_of_a_table_brings_no_removed_item_back() {
        for count in 1..3 {
            let mut it = Fixture::new();
            it.save(0..20, Some(100));
            it.save(5..6, None);
            let db = Interrupted { db: &it.db, removals_left: count.into() };
            assert!(it.table.clone().remove(&db, &mut it.usage).is_err());
            it.table = Table::open(&it.db, "rows").unwrap();
            assert!(!it.keys().contains(&5), "after {count} trees");
        }
    }

    /// After a crash, the journal repeats a save.
    #[test]
    fn a_repeated_save_changes_nothing() {
        let mut it = Fixture::new();
        it.save(0..100, Some(100));
        let Table { rows, packs, holes } = it.table.clone();
        let changes = [rows, packs, holes].map(|tree| it.db.open_tree(tree.name()).unwrap().watch_prefix([]));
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
        let value =
            Some(Box::new(Value { tail: Bytes::new(), head: vec![7; 100].into(), extents: Extents::new() }));
        let items = (0..100u16).map(|key| (key.to_be_bytes()[..].into(), value.clone()));
        let mut changes = memory::Tree { items: items.collect(), ..memory::Tree::default() };
        changes.removed.add(&[0], Some(&[1]));
        it.table.save(&changes, false, Some(PACKING), &mut it.usage).unwrap();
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
    fn a_pack_that_an_earlier_program_began_to_divide_ends_before_its_second_part() {
        let mut it = Fixture::new();
        it.save(0..20, Some(100));
        let items = it.table.packs().next().unwrap().unwrap().items;
        it.table.packs.set(&items[10].key, Some(&pack::encode(&items[10..]))).unwrap();
        it.save([5, 15].into_iter(), None);
        assert_eq!(it.keys(), (0..20).filter(|key| key % 10 != 5).collect::<Vec<_>>());
    }

    #[test]
    fn a_damaged_pack_is_an_error() {
        let mut it = Fixture::new();
        it.save(1..11, Some(100));
        let packs = &it.table.packs;
        let (key, items) = packs.range(&[], None).next().unwrap().unwrap();
        packs.set(&key, Some(&items[..items.len() - 1])).unwrap();
        assert!(it.table.get(&key).is_err());
        assert!(it.table.range(&[], None).unwrap().next().unwrap().is_err());
    }
}
