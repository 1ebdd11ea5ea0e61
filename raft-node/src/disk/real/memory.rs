//! Operations that are not in the database yet: their encoding, and their combined effect.
//!
//! ```text
//! kind u8 | tree length u8 | tree |                                                big-endian
//!   0 insert: | key length u16 | key | value length u32 | value |
//!   1 remove: | key length u16 | key |
//!   2 remove range: | first key length u16 | first key | end length u16 | end |       no end: length 0
//!   3 insert:       | key length u16 | key | head length u32 | head | parts u8 | offset u32 | length u32 | ..
//!   4 insert:       | as 3, up to the number of parts | file u32 | offset u32 | length u32 | ..
//! ```
//!
//! A value of kind 3 continues after its head with parts of log entries, which are earlier in the same file. Those
//! of kind 4 are in the journal file with that number.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::{BufMut, Bytes};

use super::super::{LOG_TREE, MapKey, StoreChange, is_queue, take_range};
use super::journal_files::{Extent, Extents, Position, Reader};
use super::ranges::Ranges;
use super::usage::row_size;

const INSERT: u8 = 0;
const REMOVE: u8 = 1;
const REMOVE_RANGE: u8 = 2;
const INSERT_FROM_LOG: u8 = 3;
const INSERT_FROM_LOG_IN_FILE: u8 = 4;
/// Minimum size in bytes of what a value takes from a log entry.
const TAIL_SIZE_MIN: usize = 64;
/// Number of bytes at the end of a value by which its place in a log entry is found.
const PROBE_SIZE: usize = 16;

/// New places of values, by the file and the offset at which they were.
pub(super) type MovedValues = BTreeMap<(u32, u32), Extents>;

impl StoreChange<'_> {
    /// Checks that the change can be encoded: the name of a tree has at most 255 bytes, a key at most 64 KiB - 1.
    pub(super) fn check(&self, tree: &str) -> io::Result<()> {
        let key_size = match *self {
            Self::Insert(key, _) | Self::Remove(key) => key.len(),
            Self::RemoveRange(from, to) => from.len().max(to.map_or(0, <[u8]>::len)),
        };
        if tree.len() > u8::MAX.into() || key_size > u16::MAX.into() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the name of a tree or an item is too long",
            ));
        }
        Ok(())
    }

    /// Appends the encoded change of `tree`, which was checked, to `buffer`. Returns the index in `buffer` at which
    /// the value begins, if there is one.
    pub(super) fn encode(&self, tree: &str, buffer: &mut Vec<u8>) -> usize {
        match *self {
            Self::Insert(key, value) => return put_insert(INSERT, tree, key, value, buffer),
            Self::Remove(key) => put_head(REMOVE, tree, key, buffer),
            Self::RemoveRange(from, to) => {
                put_head(REMOVE_RANGE, tree, from, buffer);
                put_key(to.unwrap_or_default(), buffer);
            }
        }
        buffer.len()
    }

    /// Decodes the next change from the front of `bytes`, which is the rest of `group`, and calls `apply` with
    /// its tree, the change, the index of the value in `group`, and the places of the log entries that the value
    /// continues with. The group is in the journal file `number`. Returns `None` if the bytes are not a valid
    /// change.
    fn decode(
        group: &Bytes,
        bytes: &mut &[u8],
        number: u32,
        apply: impl FnOnce(&str, StoreChange<'_>, usize, &[Extent]),
    ) -> Option<()> {
        let [kind, tree_length] = *bytes.split_off(..2)?.first_chunk()?;
        let tree = std::str::from_utf8(bytes.split_off(..usize::from(tree_length))?).ok()?;
        fn take_key<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
            let length = u16::from_be_bytes(*bytes.split_off(..2)?.first_chunk()?);
            bytes.split_off(..usize::from(length))
        }
        fn take_number(bytes: &mut &[u8]) -> Option<u32> {
            Some(u32::from_be_bytes(*bytes.split_off(..4)?.first_chunk()?))
        }
        let key = take_key(bytes)?;
        match kind {
            INSERT | INSERT_FROM_LOG | INSERT_FROM_LOG_IN_FILE => {
                let length = take_number(bytes)?;
                let at = group.len() - bytes.len();
                let value = group.slice_ref(bytes.split_off(..length as usize)?);
                let count = if kind == INSERT { 0 } else { *bytes.split_off_first()? };
                let file = if kind == INSERT_FROM_LOG_IN_FILE { take_number(bytes)? } else { number };
                let mut parts = Vec::new();
                for _ in 0..count {
                    parts.push(Extent { file, offset: take_number(bytes)?, length: take_number(bytes)? });
                }
                apply(tree, StoreChange::Insert(key, &value), at, &parts);
            }
            REMOVE => apply(tree, StoreChange::Remove(key), 0, &[]),
            REMOVE_RANGE => {
                let to = take_key(bytes)?;
                apply(tree, StoreChange::RemoveRange(key, (!to.is_empty()).then_some(to)), 0, &[]);
            }
            _ => return None,
        }
        Some(())
    }
}

/// Appends an insertion with the bytes of its value. Returns the index at which they begin.
fn put_insert(kind: u8, tree: &str, key: &[u8], value: &[u8], buffer: &mut Vec<u8>) -> usize {
    put_head(kind, tree, key, buffer);
    buffer.put_u32(value.len() as u32);
    buffer.put_slice(value);
    buffer.len() - value.len()
}

/// Appends kind, tree and first key of a change.
fn put_head(kind: u8, tree: &str, key: &[u8], buffer: &mut Vec<u8>) {
    buffer.put_slice(&[kind, tree.len() as u8]);
    buffer.put_slice(tree.as_bytes());
    put_key(key, buffer);
}

fn put_key(key: &[u8], buffer: &mut Vec<u8>) {
    buffer.put_u16(key.len() as u16);
    buffer.put_slice(key);
}

/// Value of an item, and its places in the journal.
#[derive(Clone, Debug)]
pub(super) struct Value {
    /// Bytes that were written for this item.
    head: Bytes,
    /// Number of the file that has `head`, and the position in it.
    place: Option<(u32, u32)>,
    /// Bytes after `head`, which were written for a log entry.
    tail: Box<[Part]>,
}

/// Part of a log entry.
#[derive(Clone, Debug)]
pub(super) struct Part {
    bytes: Bytes,
    extent: Extent,
}

impl Value {
    fn new(bytes: &Bytes, position: Position) -> Self {
        Self { head: bytes.clone(), place: place_of(position), tail: Box::default() }
    }

    /// Returns the whole value.
    pub(super) fn bytes(&self) -> Bytes {
        if self.tail.is_empty() {
            return self.head.clone();
        }
        let mut bytes = Vec::with_capacity(self.len());
        bytes.extend_from_slice(&self.head);
        self.tail.iter().for_each(|part| bytes.extend_from_slice(&part.bytes));
        bytes.into()
    }

    /// Returns `value` as one whose end is in `entries`: log entries, or adjacent pieces of one, the last one
    /// first. Returns `None` if they do not contain much of it.
    pub(super) fn from_log<'a>(value: &[u8], entries: impl Iterator<Item = &'a Self>) -> Option<Self> {
        let (mut head, mut tail) = (value, Vec::<Part>::new());
        for Self { head: entry, place, .. } in entries {
            let is_same = |file| tail.first().is_none_or(|part| part.extent.file == file);
            let Some((file, offset)) = place.filter(|(file, _)| is_same(*file)) else { continue };
            let end = if tail.is_empty() { end_in(entry, head) } else { Some(entry.len()) };
            let Some(end) = end else { continue };
            let length = common_end(head, &entry[..end]);
            if length == 0 {
                break;
            }
            let begin = end - length;
            let extent = Extent { file, offset: offset + begin as u32, length: length as u32 };
            // Most values have one part, and the first push would make room for four.
            tail.reserve_exact(1);
            tail.push(Part { bytes: entry.slice(begin..end), extent });
            head = &head[..head.len() - length];
        }
        tail.reverse();
        let head = Bytes::copy_from_slice(head);
        (value.len() - head.len() >= TAIL_SIZE_MIN).then(|| Self { head, place: None, tail: tail.into() })
    }

    /// Appends the change that sets `key` in `tree` to this value, which has a tail. The group in `buffer` begins
    /// at `begin` in the journal.
    pub(super) fn encode_from_log(&mut self, tree: &str, key: &[u8], buffer: &mut Vec<u8>, begin: Position) {
        let other_file = self.tail.first().map(|part| part.extent.file).filter(|file| *file != begin.file);
        let kind = if other_file.is_some() { INSERT_FROM_LOG_IN_FILE } else { INSERT_FROM_LOG };
        self.place = place_of(begin.plus(put_insert(kind, tree, key, &self.head, buffer)));
        buffer.put_u8(self.tail.len() as u8);
        buffer.extend(other_file.into_iter().flat_map(u32::to_be_bytes));
        for Part { extent: Extent { offset, length, .. }, .. } in &self.tail {
            buffer.put_u32(*offset);
            buffer.put_u32(*length);
        }
    }

    /// Adds the parts at these places.
    fn continue_with(&mut self, places: &[Extent], reader: &mut Reader<'_>) -> io::Result<()> {
        let part = |extent: &Extent| Ok(Part { bytes: reader.read(&[*extent])?, extent: *extent });
        self.tail = places.iter().map(part).collect::<io::Result<_>>()?;
        Ok(())
    }

    /// Returns the size in bytes.
    pub(super) fn len(&self) -> usize {
        self.head.len() + self.tail.iter().map(|part| part.bytes.len()).sum::<usize>()
    }

    #[cfg(test)]
    pub(super) fn unplaced(bytes: Bytes) -> Self {
        Self { head: bytes, place: None, tail: Box::default() }
    }

    /// Returns the file and the offset at which it begins in the journal. No other value has the same.
    pub(super) fn place(&self) -> Option<(u32, u32)> {
        self.place
    }

    /// Returns the places of the bytes in the journal, or none if they are unknown.
    pub(super) fn extents(&self) -> Extents {
        let Some((file, offset)) = self.place else { return Extents::new() };
        let head = Extent { file, offset, length: self.head.len() as u32 };
        [head].into_iter().chain(self.tail.iter().map(|part| part.extent)).collect()
    }
}

/// Returns the file and the offset of a position, if a row can refer to it.
fn place_of(Position { file, offset }: Position) -> Option<(u32, u32)> {
    Some((file, offset.try_into().ok()?))
}

/// Returns the index in `entry` at which the end of `value` ends, if it seems to be there.
fn end_in(entry: &[u8], value: &[u8]) -> Option<usize> {
    let (_, probe) = value.split_last_chunk::<PROBE_SIZE>()?;
    let found = entry.windows(PROBE_SIZE).rposition(|bytes| bytes == probe);
    // Only the last few bytes may be in this piece of the entry.
    let few = || (1..PROBE_SIZE.min(entry.len())).rev().find(|size| probe.ends_with(&entry[..*size]));
    found.map(|begin| begin + PROBE_SIZE).or_else(few)
}

/// Returns the number of equal bytes at the end of both.
fn common_end(one: &[u8], other: &[u8]) -> usize {
    const BLOCK: usize = 64;
    let blocks = one.rchunks_exact(BLOCK).zip(other.rchunks_exact(BLOCK));
    let equal = BLOCK * blocks.take_while(|(one, other)| one == other).count();
    let bytes = one[..one.len() - equal].iter().rev().zip(other[..other.len() - equal].iter().rev());
    equal + bytes.take_while(|(one, other)| one == other).count()
}

/// Combined effect of a series of changes.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Changed trees, by name.
    pub(super) trees: BTreeMap<String, Tree>,
    /// Journal files with log entries that values continue with.
    pub(super) files: BTreeSet<u32>,
}

/// Combined changes of one tree.
#[derive(Debug, Default)]
pub(super) struct Tree {
    /// Keys whose earlier values were removed.
    pub(super) removed: Ranges,
    /// Keys with their new values, or `None` if they were removed. They take precedence over the removed
    /// ranges.
    pub(super) items: BTreeMap<MapKey, Option<Value>>,
    /// The removals in `items` are among later changes too, and are saved with those.
    pub(super) are_removals_carried: bool,
}

impl Tree {
    /// Applies one change. `position` is that of its value in the journal.
    fn apply(&mut self, change: StoreChange<'_>, position: Position) {
        match change {
            StoreChange::Insert(key, value) => {
                self.items.insert(key.into(), Some(Value::new(value, position)));
            }
            StoreChange::Remove(key) => drop(self.items.insert(key.into(), None)),
            StoreChange::RemoveRange(from, to) => {
                // Items that are inserted and removed between two saves never reach the database.
                take_range(&mut self.items, from, to);
                self.removed.add(from, to);
            }
        }
    }
}

impl Memory {
    /// Applies one change of the tree `name`. `position` is that of its value in the journal.
    pub(super) fn apply(&mut self, name: &str, change: StoreChange<'_>, position: Position) {
        self.change(name, |tree| tree.apply(change, position));
    }

    /// Sets an item of the tree `name`.
    pub(super) fn insert(&mut self, name: &str, key: &[u8], value: Value) {
        self.files.extend(value.tail.iter().map(|part| part.extent.file));
        self.change(name, |tree| drop(tree.items.insert(key.into(), Some(value))));
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut Tree)) {
        // `entry` would copy the name each time.
        match self.trees.get_mut(name) {
            Some(tree) => change(tree),
            None => change(self.trees.entry(name.to_owned()).or_default()),
        }
    }

    /// Carries the removals of single items over, unless they need more than `size_max` bytes in the journal:
    /// appends them to `group`, and returns them. A save of these changes then leaves them out.
    pub(super) fn carry_removals(&mut self, size_max: usize, group: &mut Vec<u8>) -> Self {
        let (mut carried, begin) = (Self::default(), group.len());
        for (name, tree) in &self.trees {
            let mut removals = Vec::new();
            for (key, _) in tree.items.iter().filter(|(_, value)| value.is_none()) {
                StoreChange::Remove(key).encode(name, group);
                if group.len() - begin > size_max {
                    group.truncate(begin);
                    return Self::default();
                }
                removals.push((key.clone(), None));
            }
            // A tree without removals may just have been dropped.
            if !removals.is_empty() {
                carried
                    .trees
                    .insert(name.clone(), Tree { items: removals.into_iter().collect(), ..Tree::default() });
            }
        }
        self.trees.values_mut().for_each(|tree| tree.are_removals_carried = true);
        carried
    }

    /// Returns the size in bytes of the items that stay in the database, which excludes queues.
    pub(super) fn size(&self) -> u64 {
        let trees = self.trees.iter().filter(|(name, _)| !is_queue(name));
        let items = trees.flat_map(|(_, tree)| &tree.items);
        items.filter_map(|(key, value)| Some(row_size(key, value.as_ref()?.len()))).sum()
    }

    /// Returns the index of the last log entry.
    pub(super) fn last_entry(&self) -> Option<u64> {
        let (key, _) = self.trees.get(LOG_TREE)?.items.last_key_value()?;
        key.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Returns the values of all items.
    pub(super) fn values(&self) -> impl Iterator<Item = &Value> {
        self.trees.values().flat_map(|tree| tree.items.values().flatten())
    }

    /// Applies the changes of a group, which begin at `position` in the journal. Their values share its memory.
    ///
    /// # Errors
    /// `InvalidData` if the bytes are not valid changes.
    pub(super) fn apply_all(
        &mut self,
        group: &Bytes,
        position: Position,
        reader: &mut Reader<'_>,
    ) -> io::Result<()> {
        let mut changes = &group[..];
        while !changes.is_empty() {
            let unreadable =
                || io::Error::new(io::ErrorKind::InvalidData, "a group of the journal holds no changes");
            let mut applied = Ok(());
            let apply = |tree: &str, change: StoreChange<'_>, at, parts: &[_]| match change {
                StoreChange::Insert(key, head) => {
                    let mut value = Value::new(head, position.plus(at));
                    applied = value.continue_with(parts, reader);
                    self.insert(tree, key, value);
                }
                removal => self.apply(tree, removal, position),
            };
            StoreChange::decode(group, &mut changes, position.file, apply).ok_or_else(unreadable)?;
            applied?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_continues_with_what_its_log_entry_has() {
        let place = |offset| Position { file: 3, offset };
        let bytes: Vec<u8> = (0..300u32).flat_map(u32::to_be_bytes).collect();
        let [one, other] = [(&bytes[..800], 5_000), (&bytes[800..], 9_000)]
            .map(|(part, at)| Value::new(&Bytes::copy_from_slice(part), place(at)));
        let row = [b"head", &bytes[100..1_100]].concat();
        let value = Value::from_log(&row, [&other, &one].into_iter()).unwrap();
        assert_eq!((value.len(), &value.bytes()[..], &value.head[..]), (1_004, &row[..], &b"head"[..]));
        let places: Vec<_> = value.tail.iter().map(|part| (part.extent.offset, part.extent.length)).collect();
        assert_eq!(places, [(5_100, 700), (9_000, 300)]);
        // The last piece has only a few bytes of it.
        let value = Value::from_log(&bytes[100..805], [&other, &one].into_iter()).unwrap();
        assert_eq!((value.head.len(), value.tail.len(), value.tail[1].extent.length), (0, 2, 5));
        // An entry with little of the value is of no use.
        assert!(Value::from_log(&row[..50], [&one].into_iter()).is_none());
    }
}
