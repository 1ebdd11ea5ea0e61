//! Combined effect of the changes in one journal file, until the database has it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::super::{LOG_TREE, MapKey, StoreChange, TAIL_SIZE_MIN, is_queue, join, take_range};
use super::journal_files::{Extent, Extents};
use super::ranges::Ranges;
use super::usage::row_size;

/// Minimum size in bytes of a shared head. Sharing takes an allocation too, so smaller ones are copied.
const SHARED_SIZE_MIN: usize = 128;
/// Number of bytes at the end of a value by which its place in a log entry is found.
const PROBE_SIZE: usize = 16;

/// Combined effect of a series of changes.
#[derive(Clone, Default)]
pub(super) struct Memory {
    /// Changed trees, by name.
    pub(super) trees: BTreeMap<String, Tree>,
    /// Journal files with log entries that values continue with.
    pub(super) files: BTreeSet<u32>,
    /// The removals of single items are among later changes too, and are saved with those.
    pub(super) are_removals_carried: bool,
}

/// Combined changes of one tree.
#[derive(Clone, Default)]
pub(super) struct Tree {
    /// Keys whose earlier values were removed.
    pub(super) removed: Ranges,
    /// Keys with their new values, or `None` if they were removed. They take precedence over the removed
    /// ranges. Values are boxed, because empty slots and removals would take their size too.
    pub(super) items: BTreeMap<MapKey, Option<Box<Value>>>,
}

/// Value of an item, and its places in the journal: its own bytes, and then parts of a log entry.
#[derive(Clone)]
pub(super) struct Value {
    pub(super) head: Bytes,
    /// Bytes after `head`. Most share the memory of a log entry.
    pub(super) tail: Bytes,
    pub(super) extents: Extents,
}

impl Value {
    pub(super) fn len(&self) -> usize {
        self.head.len() + self.tail.len()
    }

    pub(super) fn bytes(&self) -> Bytes {
        join(&self.head, &self.tail)
    }
}

impl Memory {
    /// Applies one change of the tree `name`. Its value continues with `tail`, and is at `extents`.
    pub(super) fn apply(&mut self, name: &str, change: StoreChange<'_>, tail: Bytes, extents: Extents) {
        self.files.extend(extents.get(1).map(|part| part.file));
        // `entry` would copy the name each time.
        let tree = match self.trees.get_mut(name) {
            Some(tree) => tree,
            None => self.trees.entry(name.to_owned()).or_default(),
        };
        match change {
            StoreChange::Insert(key, head) => {
                let head =
                    if head.len() < SHARED_SIZE_MIN { Bytes::copy_from_slice(head) } else { head.clone() };
                tree.items.insert(key.into(), Some(Box::new(Value { head, tail, extents })));
            }
            StoreChange::Remove(key) => drop(tree.items.insert(key.into(), None)),
            StoreChange::RemoveRange(from, to) => {
                // Items that are inserted and removed between two saves never reach the database.
                take_range(&mut tree.items, from, to);
                tree.removed.add(from, to);
            }
        }
    }

    /// Returns the removals of single items, as changes of their own.
    pub(super) fn removals(&self) -> Self {
        let trees = self.trees.iter().map(|(name, tree)| {
            let items =
                tree.items.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| (key.clone(), None));
            (name.clone(), Tree { items: items.collect(), ..Tree::default() })
        });
        // A tree without removals may just have been dropped.
        Self { trees: trees.filter(|(_, tree)| !tree.items.is_empty()).collect(), ..Self::default() }
    }

    /// Returns the size in bytes of the items that stay in the database, which excludes queues.
    pub(super) fn size(&self) -> u64 {
        let items = self.trees.iter().filter(|(name, _)| !is_queue(name)).flat_map(|(_, tree)| &tree.items);
        items.filter_map(|(key, value)| Some(row_size(key, value.as_ref()?.len()))).sum()
    }

    /// Returns the index of the last log entry.
    pub(super) fn last_entry(&self) -> Option<u64> {
        let (key, _) = self.trees.get(LOG_TREE)?.items.last_key_value()?;
        key.first_chunk().copied().map(u64::from_be_bytes)
    }
}

/// Returns the places at which `entries` contain the end of `value`, all in one file. They are log entries,
/// or adjacent pieces of one, the last one first. Returns none if they do not contain much of it.
pub(super) fn tail_in<'a>(value: &[u8], entries: impl Iterator<Item = &'a Value>) -> Extents {
    let (mut head, mut tail) = (value, Extents::new());
    for Value { head: entry, extents, .. } in entries {
        let [Extent { file, offset, .. }] = extents[..] else { continue };
        let end =
            tail.first().map_or_else(|| end_in(entry, head), |part| (part.file == file).then(|| entry.len()));
        let Some(end) = end else { continue };
        let length = common_end(head, &entry[..end]);
        if length == 0 {
            break;
        }
        tail.insert(0, Extent { file, offset: offset + (end - length) as u32, length: length as u32 });
        head = &head[..head.len() - length];
    }
    if value.len() - head.len() >= TAIL_SIZE_MIN { tail } else { Extents::new() }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_continues_with_what_its_log_entry_has() {
        let bytes: Vec<u8> = (0..300u32).flat_map(u32::to_be_bytes).collect();
        let pieces = [(&bytes[800..], 9_000), (&bytes[..800], 5_000)].map(|(part, offset)| Value {
            head: Bytes::copy_from_slice(part),
            tail: Bytes::new(),
            extents: [Extent { file: 3, offset, length: part.len() as u32 }][..].into(),
        });
        let tail = |value: &[u8]| -> Vec<_> {
            tail_in(value, pieces.iter()).iter().map(|part| (part.offset, part.length)).collect()
        };
        assert_eq!(tail(&[b"head", &bytes[100..1_100]].concat()), [(5_100, 700), (9_000, 300)]);
        assert_eq!(
            tail(&bytes[100..805]),
            [(5_100, 700), (9_000, 5)],
            "the last piece has a few bytes of it"
        );
        assert_eq!(tail(&bytes[100..150]), [], "an entry with little of the value is of no use");
    }
}
