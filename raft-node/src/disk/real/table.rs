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
use std::ops::Bound;

use bytes::Bytes;
use itertools::Itertools;
use sled::IVec;

use super::super::{PIECE_SIZE_MAX, merge};
use super::journal_files::Extents;
use super::memory::{self, Value};
use super::pack::{self, Item, Stored, size_of};
use super::usage::Usage;

/// Size in bytes from which on a pack is complete.
const PACK_SIZE: usize = 4 * 1024;
/// Maximum size in bytes of an item in a pack.
const ITEM_SIZE_MAX: usize = 1024;
/// Minimum size in bytes of a value that stays in the journal.
pub(super) const KEPT_SIZE_MIN: usize = 64;
// The limits for sled's leaves are those for single items.
const _: () = assert!(PACK_SIZE + 2 * ITEM_SIZE_MAX < PIECE_SIZE_MAX);
/// Bytes that no key of a pack contains. To read backwards, sled looks for the leaf before `b` at `a` and
/// these bytes, and panics if that leaf begins after them.
const SLED_GAP: [u8; 4] = [0xff; 4];
const PACKS_PREFIX: &str = "packs.";
const HOLES_PREFIX: &str = "holes.";

/// Format of the rows. Earlier programs refuse the database from the second one on, each at its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    /// Each item has a row.
    Rows,
    /// Items share rows, since format level 3.
    Packs,
    /// Values of such items are in the journal, since format level 4.
    Values,
}

/// Items of a tree that are stored in packs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packing {
    /// First byte of their keys.
    pub(super) first: u8,
    pub(super) format: Format,
}

impl Packing {
    /// Returns the value as a pack stores it, or `None` if the item needs a row of its own.
    fn store(self, key: &[u8], value: &Value) -> Option<Stored> {
        let is_kept = self.format == Format::Values && value.len() >= KEPT_SIZE_MIN;
        let stored =
            if is_kept { Stored::InJournal(value.extents.clone()) } else { Stored::Here(value.bytes()) };
        let fits = key.starts_with(&[self.first]) && key.len() + stored.size() <= ITEM_SIZE_MAX;
        (fits && !key.array_windows().any(|bytes| *bytes == SLED_GAP)).then_some(stored)
    }
}

/// Tree of the store. Cheap to clone.
#[derive(Clone)]
pub(super) struct Table {
    rows: sled::Tree,
    holes: sled::Tree,
    packs: sled::Tree,
}

impl Table {
    /// Opens the tree `name`, or creates it.
    pub(super) fn open(db: &sled::Db, name: &str) -> sled::Result<Self> {
        let open = |prefix: &str| db.open_tree(format!("{prefix}{name}"));
        Ok(Self { rows: open("")?, holes: open(HOLES_PREFIX)?, packs: open(PACKS_PREFIX)? })
    }

    /// Removes the tree with all items.
    pub(super) fn remove(self, db: &sled::Db, usage: &mut Usage) -> sled::Result<()> {
        usage.forget();
        let names = [self.rows, self.holes, self.packs].map(|tree| tree.name());
        names.iter().try_for_each(|name| db.drop_tree(name).map(drop))
    }

    /// Returns the value of `key`.
    pub(super) fn get(&self, key: &[u8]) -> sled::Result<Option<Stored>> {
        if let Some(value) = self.rows.get(key)? {
            return Ok(Some(Stored::Here(Bytes::copy_from_slice(&value))));
        }
        let Some(pack) = self.key_before(key)? else { return Ok(None) };
        let item = self.pack(pack)?.into_items().find(|(item, _)| item == key);
        Ok(item.map(|(_, value)| match value {
            // The value would keep the memory of the whole pack.
            Stored::Here(value) => Stored::Here(Bytes::copy_from_slice(&value)),
            kept => kept,
        }))
    }

    /// Returns the items with `from <= key` and, if given, `key < to`, in ascending order. They are read on
    /// demand. Those of a pack share its memory.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> sled::Result<impl Iterator<Item = sled::Result<Item>> + use<>> {
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        let rows = self.rows.range::<&[u8], _>((Bound::Included(from), end)).map_ok(|(key, value)| {
            (Bytes::copy_from_slice(&key), Some(Stored::Here(Bytes::copy_from_slice(&value))))
        });
        let first = self.key_before(from)?;
        let packs = self.packs.range::<&[u8], _>((Bound::Included(first.as_deref().unwrap_or(from)), end));
        let (table, from, to, mut packs) =
            (self.clone(), IVec::from(from), to.map(IVec::from), packs.keys().peekable());
        let packed = iter::from_fn(move || {
            let pack = packs.next()?.and_then(|key| table.pack(key));
            // Earlier programs divided packs, and a crash may have left items in both parts.
            let to = packs.peek().and_then(|next| next.as_ref().ok()).or(to.as_ref());
            let is_inside = |(key, _): &Item| *key >= *from && to.is_none_or(|to| *key < **to);
            Some(pack.map(|pack| pack.into_items().filter(is_inside).collect_vec()))
        });
        Ok(merge(rows, packed.flatten_ok()))
    }

    /// Returns all packs, ascending.
    pub(super) fn packs(&self) -> impl Iterator<Item = sled::Result<Pack<'_>>> {
        self.packs.iter().keys().map(|key| self.pack(key?))
    }

    /// Makes the changes of a save, without the removals of single items if these `are_carried` over.
    pub(super) fn save(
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
        let rowless =
            packing.map(|it| [it.first]).filter(|first| self.rows.scan_prefix(first).next().is_none());
        let mut changes = changes.peekable();
        while let Some((first, _)) = changes.peek() {
            let mut pack = self.pack_for(first)?;
            while let Some((key, value)) = changes.next_if(|(key, _)| pack.takes(key)) {
                let is_packed =
                    pack.set(key, value.zip(packing).and_then(|(value, it)| it.store(key, value)));
                let row = value.filter(|_| !is_packed).map(Value::bytes);
                if row.is_some() || rowless.is_none_or(|first| !key.starts_with(&first)) {
                    usage.set(&self.rows, key, row.as_deref())?;
                }
            }
            pack.write(usage)?;
        }
        Ok(())
    }

    /// Returns the key of the only pack that can contain `key`.
    fn key_before(&self, key: &[u8]) -> sled::Result<Option<IVec>> {
        self.packs.range(..=key).keys().next_back().transpose()
    }

    fn pack(&self, key: IVec) -> sled::Result<Pack<'_>> {
        let read = |tree: &sled::Tree| pack::decode(&tree.get(&key)?.unwrap_or_default());
        // Holes disappear after the pack was written without them. So they must be read first.
        let holes = read(&self.holes)?.into_iter().map(|(key, _)| key).collect();
        Ok(Pack { holes, items: read(&self.packs)?, key: Some(key), ..Pack::new(self) })
    }

    /// Returns the pack between whose items `key` lies, or else a new one.
    fn pack_for(&self, key: &[u8]) -> sled::Result<Pack<'_>> {
        let end = self.packs.get_gt(key)?.map(|(next, _)| next);
        let before = self.key_before(key)?.map(|before| self.pack(before)).transpose()?;
        Ok(Pack { end, ..before.filter(|pack| pack.takes(key)).unwrap_or_else(|| Pack::new(self)) })
    }
}

/// Pack that is being read or changed.
pub(super) struct Pack<'a> {
    table: &'a Table,
    /// `None` if it is new.
    key: Option<IVec>,
    /// Key of the next pack, if there is one and this one is being changed.
    end: Option<IVec>,
    /// All items, including the removed ones.
    pub(super) items: Vec<Item>,
    holes: BTreeSet<Bytes>,
    has_new_holes: bool,
    /// Size in bytes of the items that are new, or have new places.
    changed_size: Option<usize>,
}

impl<'a> Pack<'a> {
    fn new(table: &'a Table) -> Self {
        let (key, end, items, holes, has_new_holes, changed_size) = Default::default();
        Self { table, key, end, items, holes, has_new_holes, changed_size }
    }

    /// Returns the items that were not removed.
    fn into_items(self) -> impl Iterator<Item = Item> + use<> {
        let Self { items, holes, .. } = self;
        items.into_iter().filter(move |(key, _)| !holes.contains(key))
    }

    /// Returns whether a change of `key`, which is not before the earlier ones, belongs to this pack.
    fn takes(&self, key: &[u8]) -> bool {
        let has_room = match self.key {
            Some(_) => self.items.last().is_some_and(|(last, _)| key <= last),
            None => self.changed_size < Some(PACK_SIZE),
        };
        has_room && self.end.as_ref().is_none_or(|end| *key < **end)
    }

    /// Sets or removes an item. Returns whether the pack has the value now.
    fn set(&mut self, key: &[u8], value: Option<Stored>) -> bool {
        if self.key.is_none() {
            let Some(item) = value.map(|value| (Bytes::copy_from_slice(key), value)) else { return false };
            *self.changed_size.get_or_insert(0) += size_of(&item);
            self.items.push(item);
            return true;
        }
        let Ok(at) = self.items.binary_search_by(|(item, _)| item[..].cmp(key)) else { return false };
        // A save that is repeated finds its own items.
        let is_there = value.as_ref() == Some(&self.items[at].1) && !self.holes.contains(key);
        self.has_new_holes |= !is_there && self.holes.insert(self.items[at].0.clone());
        is_there
    }

    /// Returns the places of the values that were not removed, to change them. The pack is then rewritten.
    pub(super) fn places(&mut self) -> impl Iterator<Item = &mut Extents> {
        self.changed_size = Some(0);
        self.items.iter_mut().filter_map(|(key, value)| match value {
            Stored::InJournal(places) if !self.holes.contains(key) => Some(places),
            _ => None,
        })
    }

    /// Writes the pack, if it has changed.
    pub(super) fn write(self, usage: &mut Usage) -> sled::Result<()> {
        let Self { table: Table { packs, holes, .. }, key, items, .. } = self;
        let is_new = key.is_none();
        let key = key.or_else(|| Some(items.first()?.0[..].into()));
        let Some(key) = key.filter(|_| self.changed_size.is_some() || self.has_new_holes) else {
            return Ok(());
        };
        let (removed, left): (Vec<_>, Vec<_>) =
            items.into_iter().partition(|(key, _)| self.holes.contains(key));
        let size = |items: &[Item]| items.iter().map(size_of).sum::<usize>();
        if self.changed_size.is_none() && size(&removed) < size(&left) {
            let removed = removed.into_iter().map(|(key, _)| (key, Stored::Here(Bytes::new()))).collect_vec();
            return usage.set(holes, &key, Some(&pack::encode(&removed))).map(drop);
        }
        if is_new {
            // An earlier pack with this key may have left its holes.
            usage.set(holes, &key, None)?;
        }
        let old = usage.set(packs, &key, (!left.is_empty()).then(|| pack::encode(&left)).as_deref())?;
        if let Some(references) = &mut usage.references {
            references.add(&left);
            references.remove(&pack::decode(&old.unwrap_or_default())?);
        }
        if self.holes.is_empty() { Ok(()) } else { usage.set(holes, &key, None).map(drop) }
    }
}

/// Returns the name of the store's tree to which a tree of sled belongs.
pub(super) fn name_of(tree: &[u8]) -> String {
    let tree = String::from_utf8_lossy(tree);
    tree.strip_prefix(PACKS_PREFIX).or_else(|| tree.strip_prefix(HOLES_PREFIX)).unwrap_or(&tree).to_owned()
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

    const PACKING: Packing = Packing { first: 0, format: Format::Packs };

    impl Fixture {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let db = sled::open(folder.path()).unwrap();
            let table = Table::open(&db, "rows").unwrap();
            Self { folder, db, table, usage: Usage::default() }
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
            [&self.table.rows, &self.table.packs, &self.table.holes].map(sled::Tree::len)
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

        let Fixture { folder, db, table, .. } = it;
        drop((table, db));
        let db = sled::open(folder.path()).unwrap();
        let table = Table::open(&db, "rows").unwrap();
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
        let Table { rows, packs, holes } = it.table.clone();
        let changes = [rows, packs, holes].map(|tree| tree.watch_prefix([]));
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
        it.table.packs.insert(&items[10].0, pack::encode(&items[10..])).unwrap();
        it.save([5, 15].into_iter(), None);
        assert_eq!(it.keys(), (0..20).filter(|key| key % 10 != 5).collect::<Vec<_>>());
    }

    #[test]
    fn a_damaged_pack_is_an_error() {
        let mut it = Fixture::new();
        it.save(1..11, Some(100));
        let packs = &it.table.packs;
        let (key, items) = packs.first().unwrap().unwrap();
        packs.insert(&key, &items[..items.len() - 1]).unwrap();
        assert!(it.table.get(&key).is_err());
        assert!(it.table.range(&[], None).unwrap().next().unwrap().is_err());
    }
}
