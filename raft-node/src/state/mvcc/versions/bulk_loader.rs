//! Finds the rows of the saved [bulk removals](super::bulk) again while the index is built.
//!
//! A version was removed by the first bulk removal after it that contains its key and tag, unless the row has
//! another version up to that revision. All rows are visited once, in the order of their keys.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::mem;

use super::chain::Chain;
use super::chunked::Chunked;
use super::{ChangedRow, RowKey, Versions};
use crate::state::mvcc::rows::version_row::Bulk;

/// Saved bulk removals.
#[derive(Default)]
pub(super) struct BulkLoader {
    removals: Vec<Saved>,
    /// Removals whose first key was not reached yet, with their indexes in `removals`.
    ahead: BinaryHeap<Reverse<(RowKey, usize)>>,
    /// Removals whose first key was reached, by their last keys.
    ending: BinaryHeap<Reverse<(RowKey, usize)>>,
    /// The same removals, in the order in which they apply to a version.
    open: BTreeMap<Rank, usize>,
}

struct Saved {
    rank: Rank,
    last: RowKey,
    /// Keys besides the last one, as far as they were found.
    keys: Vec<RowKey>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    tag: Option<u64>,
    revision: u64,
    /// Number of the change in its log entry.
    place: u32,
}

impl BulkLoader {
    /// Adds the bulk removal that is stored with its `last` key.
    pub(super) fn add(&mut self, bulk: &Bulk, last: RowKey, revision: u64, place: u32) {
        self.ahead.push(Reverse((RowKey::from(&bulk.first[..]), self.removals.len())));
        self.removals.push(Saved { rank: Rank { tag: bulk.tag, revision, place }, last, keys: Vec::new() });
    }

    /// Adds a removal to `chain` if a bulk removal has removed its newest version. `next` is the revision of
    /// the row's next saved version. Keys must not descend from one call to the next.
    pub(super) fn apply(&mut self, index: &mut Versions, key: &RowKey, chain: &mut Chain, next: Option<u64>) {
        self.advance(key);
        if self.open.is_empty() {
            return;
        }
        let version = chain.version();
        let first_with = |tag| {
            let later = self.open.range(Rank { tag, revision: version.revision + 1, place: 0 }..).next();
            later.filter(|(rank, _)| rank.tag == tag).map(|(rank, at)| (rank.revision, rank.place, *at))
        };
        let first = [None, Some(version.tag)].into_iter().filter_map(first_with).min();
        if let Some((revision, _, at)) = first
            && !version.is_removal()
            && next.is_none_or(|next| revision < next)
        {
            index.remove_without_row(key, chain, revision);
            self.removals[at].keys.push(key.clone());
        }
    }

    /// Makes those removals the open ones that have `key` before their last key.
    fn advance(&mut self, key: &RowKey) {
        while let Some(at) = pop_up_to(&mut self.ahead, key) {
            self.open.insert(self.removals[at].rank, at);
            self.ending.push(Reverse((self.removals[at].last.clone(), at)));
        }
        while let Some(at) = pop_up_to(&mut self.ending, key) {
            self.open.remove(&self.removals[at].rank);
        }
    }

    /// Inserts the changes of each bulk removal before that of its last key.
    pub(super) fn insert_changes(self, changes: &mut Chunked<ChangedRow>) {
        if self.removals.is_empty() {
            return;
        }
        let mut keys: BTreeMap<(u64, RowKey), Vec<RowKey>> =
            self.removals.into_iter().map(|saved| ((saved.rank.revision, saved.last), saved.keys)).collect();
        let mut saved = mem::take(changes);
        while let Some(change) = saved.pop_front() {
            let before = keys.remove(&(change.revision, change.key.clone())).unwrap_or_default();
            changes.extend(before.into_iter().map(|key| ChangedRow { key, ..change }));
            changes.push_back(change);
        }
    }
}

/// Takes the item with the least key from `heap`, unless that is greater than `key`.
fn pop_up_to(heap: &mut BinaryHeap<Reverse<(RowKey, usize)>>, key: &RowKey) -> Option<usize> {
    heap.peek().filter(|Reverse((least, _))| least <= key)?;
    heap.pop().map(|Reverse((_, at))| at)
}
