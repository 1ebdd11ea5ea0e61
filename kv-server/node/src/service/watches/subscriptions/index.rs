//! Index of the watched ranges. As in the node's index of long polls, a range is found under its
//! [home](RowRange::home), with one lookup for each existing length of a home.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use raft_node::host::RowRange;

/// Numbers of the feeds by their rows.
#[derive(Default)]
pub(super) struct Index {
    feeds: BTreeMap<Place, u64>,
    /// Number of feeds by the length of their homes. No entry is 0.
    lengths: BTreeMap<usize, usize>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    home: Bytes,
    from: Bytes,
    to: Option<Bytes>,
}

impl Place {
    fn of(rows: &RowRange) -> Self {
        Self { home: rows.home(), from: rows.from.clone(), to: rows.to.clone() }
    }
}

impl Index {
    /// Returns the feed of exactly these rows. If there is none, it is `new` from now on.
    pub(super) fn find_or_add(&mut self, rows: &RowRange, new: u64) -> u64 {
        match self.feeds.entry(Place::of(rows)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(place) => {
                *self.lengths.entry(place.key().home.len()).or_default() += 1;
                *place.insert(new)
            }
        }
    }

    pub(super) fn remove(&mut self, rows: &RowRange) {
        let place = Place::of(rows);
        if self.feeds.remove(&place).is_some()
            && let Entry::Occupied(mut count) = self.lengths.entry(place.home.len())
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// Calls `each` with the feeds that contain a row. Returns the number of lookups and comparisons.
    pub(super) fn each_feed_of(&self, key: &Bytes, mut each: impl FnMut(u64)) -> usize {
        let mut steps = 0;
        for length in self.lengths.keys().take_while(|length| **length <= key.len()) {
            steps += 1;
            let first = Place { home: key.slice(..*length), from: Bytes::new(), to: None };
            for (place, feed) in self.feeds.range(&first..) {
                if place.home != first.home || place.from > *key {
                    break;
                }
                steps += 1;
                if place.to.as_ref().is_none_or(|to| key < to) {
                    each(*feed);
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
        let mut index = Index::default();
        let mut list = BTreeMap::new();
        for new in 0..1_000 {
            let rows = RowRange { from: key(), to: (below(8) > 0).then(key) };
            let feed = index.find_or_add(&rows, new);
            if below(3) == 0 {
                index.remove(&rows);
                list.remove(&feed);
            } else {
                list.insert(feed, rows);
            }
            let changed = key();
            let mut found = Vec::new();
            index.each_feed_of(&changed, |feed| found.push(feed));
            found.sort_unstable();
            let expected = list.iter().filter(|(_, rows)| rows.contains(&changed)).map(|(feed, _)| *feed);
            assert_eq!(found, expected.collect::<Vec<_>>(), "{changed:?}");
        }
        assert_eq!(index.lengths.values().sum::<usize>(), list.len());
    }
}
