//! Ranges of rows, and the index that finds the watched ones for a changed key.
//!
//! All keys of a range begin with the same bytes, its *home*: the whole key for a single row, or the prefix for all rows with that
//! prefix. The ranges with a key are therefore found under the prefixes of that key, with one lookup for each existing length of a
//! home. Ranges that share a home are compared one by one.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

/// Rows of the machine with `from <= key` and, if given, `key < to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowRange {
    /// First key.
    pub from: Bytes,
    /// First key after the range; `None` if it is unbounded.
    pub to: Option<Bytes>,
}

impl RowRange {
    /// Returns whether the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from.as_ref() <= key && self.to.as_ref().is_none_or(|to| key < to.as_ref())
    }

    /// Returns the common prefix of all keys in the range.
    pub(super) fn home(&self) -> Bytes {
        let Some(to) = &self.to else { return Bytes::new() };
        let common = self.from.iter().zip(to).take_while(|(from, to)| from == to).count();
        // If `to` is the next prefix after that of `from`, all keys between them have one more byte in
        // common.
        let is_prefix = match (self.from.get(common), &to[common..]) {
            (Some(from), [to]) => from.checked_add(1) == Some(*to),
            _ => false,
        };
        self.from.slice(..common + usize::from(is_prefix))
    }
}

/// Ranges, each with a number that its owner has chosen.
#[derive(Debug, Default)]
pub struct RangeIndex {
    ranges: BTreeSet<IndexedRange>,
    /// Number of ranges by the length of their homes. No entry is 0.
    pub(super) lengths: BTreeMap<usize, usize>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct IndexedRange {
    home: Bytes,
    from: Bytes,
    to: Option<Bytes>,
    number: u64,
}

impl IndexedRange {
    fn of(rows: &RowRange, number: u64) -> Self {
        Self { home: rows.home(), from: rows.from.clone(), to: rows.to.clone(), number }
    }
}

impl RangeIndex {
    /// Returns a number of exactly these rows. If they have none, it is `new` from now on.
    pub fn find_or_add(&mut self, rows: &RowRange, new: u64) -> u64 {
        if let Some(known) =
            self.ranges.range(IndexedRange::of(rows, 0)..=IndexedRange::of(rows, u64::MAX)).next()
        {
            return known.number;
        }
        self.add(rows, new);
        new
    }

    pub(super) fn add(&mut self, rows: &RowRange, number: u64) {
        let range = IndexedRange::of(rows, number);
        *self.lengths.entry(range.home.len()).or_default() += 1;
        let is_new = self.ranges.insert(range);
        assert!(is_new, "a range has each number once");
    }

    /// Removes the range with this number.
    pub fn remove(&mut self, rows: &RowRange, number: u64) {
        let range = IndexedRange::of(rows, number);
        if self.ranges.remove(&range)
            && let Entry::Occupied(mut count) = self.lengths.entry(range.home.len())
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// Calls `each` with the numbers of the ranges that contain a key. Returns the number of lookups and comparisons.
    pub fn each_with(&self, key: &Bytes, mut each: impl FnMut(u64)) -> usize {
        let mut steps = 0;
        for length in self.lengths.keys().take_while(|length| **length <= key.len()) {
            steps += 1;
            let first = IndexedRange { home: key.slice(..*length), from: Bytes::new(), to: None, number: 0 };
            for range in self.ranges.range(&first..) {
                if range.home != first.home || range.from > *key {
                    break;
                }
                steps += 1;
                if range.to.as_ref().is_none_or(|to| key < to) {
                    each(range.number);
                }
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;

    use super::*;

    #[test]
    fn the_index_finds_what_a_plain_list_does() {
        let runtime = World::new(7).start(1);
        let below = |limit: u64| runtime.random_u64() % limit;
        let key = || (0..below(4)).map(|_| [0, 1, 2, 0xfe, 0xff][below(5) as usize]).collect::<Bytes>();
        let mut index = RangeIndex::default();
        let mut list = BTreeMap::new();
        for new in 0..1_000 {
            let rows = RowRange { from: key(), to: (below(8) > 0).then(key) };
            let feed = index.find_or_add(&rows, new);
            if below(3) == 0 {
                index.remove(&rows, feed);
                list.remove(&feed);
            } else {
                list.insert(feed, rows);
            }
            let changed = key();
            let mut found = Vec::new();
            index.each_with(&changed, |feed| found.push(feed));
            found.sort_unstable();
            let expected = list.iter().filter(|(_, rows)| rows.contains(&changed)).map(|(feed, _)| *feed);
            assert_eq!(found, expected.collect::<Vec<_>>(), "{changed:?}");
        }
        assert_eq!(index.lengths.values().sum::<usize>(), list.len());
    }
}
