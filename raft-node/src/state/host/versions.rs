//! Index of the versioned rows in memory: the kept versions of each row, and the changes in order.
//!
//! The values are in the tree, one row per version, ordered by revision. A write therefore reads nothing from
//! the disk and adds rows at the end of the tree. The index is built when the state is opened: from its copy
//! in a file ([`copy`]), or from the rows ([`Loader`]). It also keeps small values, up to a limit.

mod bulk;
mod bulk_loader;
pub(super) mod chain;
pub(super) mod chunked;
mod copy;
pub(super) mod space;
mod tags;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hint::black_box;
use std::io;
use std::mem;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use itertools::{Either, Itertools};
use smallvec::SmallVec;

pub(super) use self::bulk::BulkEnds;
use self::bulk::Unsettled;
use self::bulk_loader::BulkLoader;
use self::chain::{Chain, Kept, Record};
use self::chunked::Chunked;
use self::space::Totals;
use self::tags::Tags;
use super::rows::row::{Row, damaged};
use super::rows::version_row::{VersionRow, parts_of_key};
use crate::disk::MapKey;
use crate::machine::{Version, VersionVisitor};
use crate::state::head::Timeline;

/// Key of a row. The index has one for each row and each change, so it is small.
pub(super) type RowKey = MapKey<22>;

/// All kept versions of all versioned rows.
#[derive(Debug, Default)]
pub(super) struct Versions {
    /// Rows that exist.
    rows: BTreeMap<RowKey, Chain>,
    /// Rows that were removed, but have versions in the history. Reads of the newest state do not visit them.
    removed: BTreeMap<RowKey, Chain>,
    /// Revision of the last removal.
    last_removal: u64,
    /// All changes after the oldest revision, in the order in which they were made.
    changes: Chunked<ChangedRow>,
    /// Size of the versions that are no longer current, as the limit of the history counts it.
    old_size: u64,
    /// Size of the keys and values of the rows that exist.
    current_size: u64,
    /// Size of the keys of all removals.
    removal_keys_size: u64,
    /// Size of all values in memory, and its limit.
    values_size: usize,
    values_size_max: usize,
    /// Size of all keys.
    keys_size: usize,
    /// Number of versions besides the newest ones.
    older_count: usize,
    tags: Tags,
    totals: Totals,
    unsettled: Unsettled,
}

/// Change of one row.
#[derive(Clone, Debug)]
pub(super) struct ChangedRow {
    pub(super) revision: u64,
    pub(super) key: RowKey,
    /// Cluster clock at the write.
    pub(super) clock_ms: u64,
}

/// Change that has left the history.
pub(super) struct Forgotten {
    pub(super) revision: u64,
    pub(super) key: RowKey,
    /// Versions that are no longer kept, ascending: the one that it replaced, and its own if it is a removal.
    pub(super) versions: SmallVec<[Kept; 2]>,
}

impl Versions {
    /// Returns the kept versions of a row.
    pub(super) fn find(&self, key: &[u8]) -> Option<&Chain> {
        RowKey::find(&self.rows, key).or_else(|| RowKey::find(&self.removed, key))
    }

    /// Returns the version that a row had at `revision`, if it existed.
    pub(super) fn at(&self, key: &[u8], revision: u64) -> Option<Version> {
        self.find(key)?.at(revision).filter(|version| self.exists(key, version, revision))
    }

    /// Returns whether a row exists at `revision`, given the version that the index has for it then.
    fn exists(&self, key: &[u8], version: &Version, revision: u64) -> bool {
        !version.is_removal() && !self.unsettled.hides(key, version, revision)
    }

    /// Calls `each` with the rows of a range that existed at `revision`, ascending, until it breaks.
    pub(super) fn each_row(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        revision: u64,
        each: &mut VersionVisitor<'_>,
    ) {
        if to.and_then(|to| to.strip_prefix(from)) == Some(&[0]) {
            // A search for one key takes half as long as one for both ends of a range.
            let _ = self.at(from, revision).map(|version| each(from, &version));
            return;
        }
        let bounds = (Bound::Included(from), to.map_or(Bound::Unbounded, |to| Bound::Excluded(to.max(from))));
        let removed = (revision < self.last_removal).then(|| self.removed_after(bounds, revision));
        // No row is in both.
        let mut rows =
            self.rows.range::<[u8], _>(bounds).merge_by(removed.into_iter().flatten(), |a, b| a.0 < b.0);
        loop {
            let batch: SmallVec<[_; ROWS_FETCHED]> = rows.by_ref().take(ROWS_FETCHED).collect();
            // The records are spread over the memory. Without work in between, the processor fetches many at
            // once.
            black_box(batch.iter().fold(0, |sum, (_, chain)| sum ^ chain.newest().0.first().unwrap_or(&0)));
            let mut found = batch.iter().filter_map(|(key, chain)| Some((key, chain.at(revision)?)));
            if batch.is_empty()
                || found.any(|(key, version)| {
                    self.exists(key, &version, revision) && each(key, &version).is_break()
                })
            {
                return;
            }
        }
    }

    /// Returns removed rows within `bounds`, ascending: at least those that were removed after `revision`.
    fn removed_after(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        revision: u64,
    ) -> impl Iterator<Item = (&RowKey, &Chain)> {
        let all = self.removed.range::<[u8], _>(bounds);
        // A large delete leaves millions of them. A reader of a recent state finds its few among the changes.
        let is_crowded = all.clone().nth(CROWDED_COUNT).is_some();
        if !is_crowded || self.changes_from(revision + 1, RECENT_COUNT_MAX).next().is_some() {
            return Either::Left(all);
        }
        let keys = self.changes_after(revision).map(|change| &change.key);
        let keys: BTreeSet<&RowKey> =
            keys.filter(|key| RangeBounds::<[u8]>::contains(&bounds, &key[..])).collect();
        Either::Right(keys.into_iter().filter_map(|key| self.removed.get_key_value(key)))
    }

    /// Returns the changes after `revision`, in order.
    pub(super) fn changes_after(&self, revision: u64) -> impl Iterator<Item = &ChangedRow> {
        let first = self.changes.partition_point(|change| change.revision <= revision);
        self.changes.iter_from(first)
    }

    /// Returns the changes from `revision` on, in order, without the first `skip` of them.
    pub(super) fn changes_from(&self, revision: u64, skip: usize) -> impl Iterator<Item = &ChangedRow> {
        let first = self.changes.partition_point(|change| change.revision < revision);
        self.changes.iter_from(first.saturating_add(skip))
    }

    /// Returns the key of the last change of a revision in the history.
    pub(super) fn last_changed_at(&self, revision: u64) -> Option<&RowKey> {
        let end = self.changes.partition_point(|change| change.revision <= revision);
        let last = self.changes.get(end.checked_sub(1)?)?;
        (last.revision == revision).then_some(&last.key)
    }

    /// Returns the keys and revisions of all versions that are not the newest of their rows, ascending.
    pub(super) fn outdated(&self) -> Vec<(RowKey, u64)> {
        let mut outdated = Vec::with_capacity(self.older_count);
        for (key, chain) in self.rows.iter().merge_by(&self.removed, |one, other| one.0 <= other.0) {
            outdated.extend(chain.older().map(|kept| (key.clone(), kept.version.revision)));
        }
        outdated
    }

    /// Returns the revisions of the last change up to `revision`, and of the first one after it.
    pub(super) fn changes_around(&self, revision: u64) -> (Option<u64>, Option<u64>) {
        let first = self.changes.partition_point(|change| change.revision <= revision);
        let at = |index: usize| self.changes.get(index).map(|change| change.revision);
        (first.checked_sub(1).and_then(at), at(first))
    }

    /// Exchanges the changes with those of another state, for a planted bug.
    pub(super) fn swap_changes(&mut self, other: &mut Self) {
        mem::swap(&mut self.changes, &mut other.changes);
    }

    /// Returns the number of rows that exist. Those of a bulk removal count until it is settled.
    pub(super) fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// Returns the size in bytes of the keys and values of the rows that exist.
    pub(super) fn current_size(&self) -> u64 {
        self.current_size
    }

    /// Returns the approximate memory use of the index in bytes.
    pub(super) fn memory_size(&self) -> usize {
        let rows = self.rows.len() + self.removed.len();
        self.keys_size
            + self.values_size
            + rows * ROW_MEMORY
            + self.removed.len() * FOLDED_MEMORY
            + self.older_count.saturating_sub(self.removed.len()) * OLDER_MEMORY
            + self.tags.memory_size()
            + self.changes.len() * mem::size_of::<ChangedRow>()
    }

    /// Returns the memory in bytes that long keys need outside of the index.
    pub(super) fn key_copies_size(&self) -> usize {
        key_copies_size(self.rows.len() + self.removed.len(), self.keys_size)
    }

    /// Builds the index of the tags from the rows.
    fn index_tags(&mut self) {
        self.tags = Tags::of(self.rows.iter().map(|(key, chain)| (key, chain.version().tag)));
    }

    /// Lets the changes of a row share the memory of its long key.
    fn share_keys(&mut self) {
        let Self { rows, removed, changes, .. } = self;
        for ChangedRow { key, .. } in changes.iter_mut() {
            // The first version of a row shares it already.
            if matches!(key, RowKey::Long(bytes) if Arc::strong_count(bytes) == 1)
                && let Some((known, _)) = rows.get_key_value(key).or_else(|| removed.get_key_value(key))
            {
                *key = known.clone();
            }
        }
    }

    /// Adds a version, with the cluster clock if it is a change. Its value is copied unless it `is_shared`.
    /// A second version of the same revision replaces the first, whose hash is returned.
    pub(super) fn add(
        &mut self,
        key: &[u8],
        kept: Kept,
        (value, is_shared): (&Bytes, bool),
        clock_ms: Option<u64>,
    ) -> Option<u128> {
        let fits = value.len() <= VALUE_SIZE_KEPT && self.values_size + value.len() <= self.values_size_max;
        self.values_size += if fits { value.len() } else { 0 };
        let shared = if fits && is_shared { value.clone() } else { Bytes::new() };
        let (record, revision) =
            (Record::new(kept, if fits && !is_shared { value } else { &[] }), kept.version.revision);
        let (side, other) = match self.count_version(key, &kept.version) {
            true => (&mut self.removed, &mut self.rows),
            false => (&mut self.rows, &mut self.removed),
        };
        let place = side.entry(key.into());
        let key = place.key().clone();
        let replaced = match place {
            Entry::Occupied(known) => Some(known.into_mut().push(record, shared)),
            // The row comes from the other side, or is new.
            Entry::Vacant(place) => match other.remove(&key) {
                Some(chain) => Some(place.insert(chain).push(record, shared)),
                None => {
                    self.keys_size += key.len();
                    place.insert(Chain::new(record, shared, VecDeque::new()));
                    None
                }
            },
        };
        self.tags.change(&key, replaced.map_or(0, |(before, _)| before.version.tag), kept.version.tag);
        self.unsettled.note_version(&key, &kept.version);
        let first = replaced.and_then(|replaced| self.count_replaced(&key, replaced, revision));
        if first.is_some() {
            // The last write determines the place of the change, as it does after a restart.
            let is_own = |change: &&ChangedRow| change.revision == revision;
            let back = self.changes.iter().rev().take_while(is_own).position(|change| change.key == key);
            if let Some(back) = back {
                let position = self.changes.len() - 1 - back;
                self.changes.remove(position);
                self.unsettled.note_replaced_change(position);
            }
        }
        self.changes.extend(clock_ms.map(|clock_ms| ChangedRow { revision, key, clock_ms }));
        first
    }

    /// Counts a new version of a row, and returns whether it is a removal.
    fn count_version(&mut self, key: &[u8], version: &Version) -> bool {
        if version.is_removal() {
            self.old_size += size_of(key, version);
            self.removal_keys_size += key.len() as u64;
            self.last_removal = self.last_removal.max(version.revision);
        }
        self.current_size += content_size(key, version);
        self.totals.add(key, version);
        version.is_removal()
    }

    /// Counts a version that one of `revision` has replaced. Returns its hash if it is not kept.
    fn count_replaced(&mut self, key: &[u8], replaced: (Kept, usize), revision: u64) -> Option<u128> {
        let (Kept { version, hash }, value_size) = replaced;
        self.values_size -= value_size;
        self.current_size -= content_size(key, &version);
        self.totals.subtract(key, &version);
        if version.revision == revision {
            if version.is_removal() {
                self.old_size -= size_of(key, &version);
                self.removal_keys_size -= key.len() as u64;
            }
            return Some(hash);
        }
        self.older_count += 1;
        self.old_size += if version.is_removal() { 0 } else { size_of(key, &version) };
        None
    }

    /// Returns the size of the history in bytes, as its limit counts it.
    pub(super) fn history_size(&self) -> u64 {
        self.old_size
    }

    /// Returns the approximate memory use of the history in bytes, as its budget counts it. This decides what
    /// entries remove, so the numbers are a part of the format.
    pub(super) fn history_memory_size(&self) -> u64 {
        self.history_memory_of(self.changes.len(), self.older_count)
    }

    /// Returns the part of that memory which removed rows have added: each has a change and an earlier version.
    pub(super) fn removals_memory_size(&self) -> u64 {
        self.history_memory_of(self.removed.len(), self.removed.len())
    }

    fn history_memory_of(&self, change_count: usize, older_count: usize) -> u64 {
        let changes = 40 * change_count as u64;
        let versions = 100 * older_count as u64;
        let removed_rows = 50 * self.removed.len() as u64 + self.removal_keys_size;
        changes + versions + removed_rows
    }

    /// Returns the change that leaves the history next.
    pub(super) fn oldest_change(&self) -> Option<&ChangedRow> {
        self.changes.front()
    }

    /// Returns the number of changes up to `revision`.
    pub(super) fn count_up_to(&self, revision: u64) -> usize {
        match self.changes.front() {
            Some(oldest) if oldest.revision <= revision => {
                self.changes.partition_point(|change| change.revision <= revision)
            }
            // Nearly every entry asks this, and a search would visit the whole history.
            _ => 0,
        }
    }

    /// Removes a row without a change. The history must be empty, so that the row has only one version.
    pub(super) fn discard(&mut self, key: &[u8]) -> Option<Forgotten> {
        assert!(self.changes.is_empty(), "the history is empty");
        let (key, chain) = self.rows.remove_entry(key)?;
        let (kept, _) = chain.newest().parts();
        self.tags.change(&key, kept.version.tag, 0);
        self.keys_size -= key.len();
        self.values_size -= chain.value_size();
        self.current_size -= content_size(&key, &kept.version);
        self.totals.subtract(&key, &kept.version);
        Some(Forgotten { revision: kept.version.revision, key, versions: SmallVec::from_slice(&[kept]) })
    }

    /// Removes the oldest change from the history, if it has this revision.
    pub(super) fn forget_change(&mut self, revision: u64) -> Option<Forgotten> {
        self.changes.front().filter(|change| change.revision == revision)?;
        let ChangedRow { key, .. } = self.changes.pop_front()?;
        let chain = self.rows.get_mut(&key).or_else(|| self.removed.get_mut(&key));
        let mut versions: SmallVec<[Kept; 2]> =
            chain.into_iter().flat_map(|chain| chain.forget(revision)).collect();
        self.older_count -= versions.len();
        if let Some(newest) = self.removed.get(&key).map(|chain| chain.newest().parts().0)
            && newest.version.revision == revision
        {
            self.removed.remove(&key);
            self.keys_size -= key.len();
            versions.push(newest);
        }
        versions.sort_unstable_by_key(|kept| kept.version.revision);
        self.old_size -= versions.iter().map(|kept| size_of(&key, &kept.version)).sum::<u64>();
        if versions.last().is_some_and(|kept| kept.version.is_removal()) {
            self.removal_keys_size -= key.len() as u64;
        }
        Some(Forgotten { revision, key, versions })
    }
}

/// Index of saved rows, which is built at once: that takes less time than to add each version to the maps,
/// and leaves no free space in their nodes.
pub(super) struct Loader {
    /// Changes of the last revision that was added, each with its place in the log entry.
    last: Vec<(u32, ChangedRow)>,
    /// Versions in the order of their keys in the tree, each with the key of its row.
    found: Vec<(RowKey, Chain)>,
    /// Number of versions, beginning with the first, whose values were removed from memory.
    valueless: usize,
    bulk: BulkLoader,
    versions: Versions,
    timeline: Timeline,
}

impl Loader {
    /// `timeline` tells which changes are a part of the history. Values are kept in memory up to
    /// `values_size_max` bytes.
    pub(super) fn new(timeline: &Timeline, values_size_max: usize) -> Self {
        let versions = Versions { values_size_max, ..Versions::default() };
        let bulk = BulkLoader::default();
        Self { last: Vec::new(), found: Vec::new(), valueless: 0, bulk, versions, timeline: *timeline }
    }

    /// Adds a version that was saved, with its row in the tree, which has this `value` and `hash`. Versions must be
    /// added in the order of their keys in the tree.
    pub(super) fn add(&mut self, key: &[u8], value: &Bytes, row: &Row, hash: u128) -> io::Result<()> {
        let (VersionRow { version, clock_ms, bulk, .. }, value) = VersionRow::decode(key, value)?;
        let (revision, key) = parts_of_key(key).ok_or_else(|| damaged(key, "key of a version"))?;
        let key = RowKey::from(key);
        if let Some(bulk) = bulk {
            self.bulk.add(&bulk, key.clone(), revision, row.origin().n);
        }
        let Timeline { oldest, unforgotten, .. } = self.timeline;
        if revision > oldest || revision == oldest && unforgotten > 0 {
            if self.last.first().is_some_and(|(_, last)| last.revision != revision) {
                self.end_revision();
            }
            self.last.push((row.origin().n, ChangedRow { revision, key: key.clone(), clock_ms }));
        }
        let versions = &mut self.versions;
        versions.count_version(&key, &version);
        let value = value.filter(|value| value.len() <= VALUE_SIZE_KEPT).unwrap_or_default();
        versions.values_size += value.len();
        self.found.push((key, Chain::One(Record::new(Kept { version, hash }, &value))));
        // The newest values stay, because old ones may have been replaced.
        while versions.values_size > versions.values_size_max
            && let Some((_, chain)) = self.found.get_mut(self.valueless)
        {
            versions.values_size -= chain.newest_mut().drop_value();
            self.valueless += 1;
        }
        Ok(())
    }

    /// Adds the changes of the last revision in the order in which they were made.
    fn end_revision(&mut self) {
        self.last.sort_unstable_by_key(|(place, _)| *place);
        self.versions.changes.extend(self.last.drain(..).map(|(_, change)| change));
    }

    /// Returns the complete index.
    pub(super) fn finish(mut self) -> Versions {
        self.end_revision();
        let Self { mut found, mut versions, mut bulk, timeline, .. } = self;
        // The versions of a row stay in their order.
        found.sort_by(|(one, _), (other, _)| one.cmp(other));
        found.dedup_by(|(key, later), (known, chain)| {
            let is_same = key == known;
            let revision = later.version().revision;
            bulk.apply(&mut versions, known, chain, is_same.then_some(revision));
            if is_same {
                let later = mem::take(later.newest_mut());
                versions.count_replaced(known, chain.push(later, Bytes::new()), revision);
            }
            is_same
        });
        if let Some((key, chain)) = found.last_mut() {
            bulk.apply(&mut versions, key, chain, None);
        }
        bulk.insert_changes(&mut versions.changes);
        // Rows that the oldest revision has set stay after their changes have left the history.
        let forgotten = versions.count_up_to(timeline.oldest).saturating_sub(timeline.unforgotten as usize);
        for _ in 0..forgotten {
            versions.changes.pop_front();
        }
        versions.keys_size = found.iter().map(|(key, _)| key.len()).sum();
        let is_removed = |(_, chain): &mut (RowKey, Chain)| chain.newest().parts().0.version.is_removal();
        versions.removed = found.extract_if(.., is_removed).collect();
        versions.rows = found.into_iter().collect();
        versions.share_keys();
        versions.index_tags();
        versions
    }
}

/// Returns about the index size in bytes of a node that has only `count` rows, whose keys have `keys_size` bytes.
#[doc(hidden)]
pub fn index_size_of(count: usize, keys_size: usize) -> usize {
    keys_size + count * ROW_MEMORY + key_copies_size(count, keys_size)
}

/// The buffers of the store share a value with its log entry, but each has a copy of the key.
fn key_copies_size(count: usize, keys_size: usize) -> usize {
    keys_size.saturating_sub(count * KEY_SIZE_USUAL).min(KEY_COPIES_SIZE_MAX)
}

/// Returns the size of a version, as the limit of the history counts it.
fn size_of(key: &[u8], version: &Version) -> u64 {
    key.len() as u64 + u64::from(version.size) + VERSION_OVERHEAD
}

/// Returns the size in bytes of the key and the value of a version, and 0 for a removal.
fn content_size(key: &[u8], version: &Version) -> u64 {
    if version.is_removal() { 0 } else { key.len() as u64 + u64::from(version.size) }
}

/// Memory use of a version besides its key and value, in bytes.
const VERSION_OVERHEAD: u64 = 128;
/// Number of removed rows in a range from which on a listing avoids visiting all of them.
const CROWDED_COUNT: usize = 8_192;
/// Maximum number of changes that it looks through instead.
const RECENT_COUNT_MAX: usize = 4_096;
/// Number of rows that a listing fetches from memory at once.
const ROWS_FETCHED: usize = 32;
/// Maximum size in bytes of a value that is kept in memory.
const VALUE_SIZE_KEPT: usize = 4096;
/// Approximate memory use of a row in the index besides its key and value, in bytes.
const ROW_MEMORY: usize = 110;
/// Approximate memory use of an earlier version in bytes.
const OLDER_MEMORY: usize = 100;
/// Approximate memory use in bytes of an earlier version in the record of a removal.
const FOLDED_MEMORY: usize = 32;
/// Mean size in bytes up to which the copies of keys are a part of every node's fixed memory.
const KEY_SIZE_USUAL: usize = 256;
/// Maximum memory use of those copies in bytes. The buffers have fixed sizes.
const KEY_COPIES_SIZE_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::host::rows::row::{CLASS_VERSION, Origin};
    use crate::state::host::rows::version_row::version_key;

    #[test]
    fn a_loaded_index_has_the_newest_values_that_fit_and_each_long_key_once() {
        let long = [b'b'; 100];
        let rows = [(2, &b"a"[..]), (3, &long), (4, b"c"), (5, &long)];
        let mut loader = Loader::new(&Timeline::default(), 250);
        for (revision, key) in rows {
            let version = Version { revision, created: revision, number: 1, tag: 0, size: 100 };
            let row = VersionRow { version, clock_ms: 0, wall_ms: 0, writer: Bytes::new(), bulk: None };
            let key = version_key(CLASS_VERSION, revision, key);
            let row = row.encode(&key, Origin { index: revision, n: 0 }, &vec![revision as u8; 100].into());
            loader.add(&key, &row.value(&key, |_| Ok(None)).unwrap(), &row, 0).unwrap();
        }
        let versions = loader.finish();
        let first_byte = |(revision, key)| Some(versions.find(key)?.value(revision)?[0]);
        assert_eq!(rows.map(first_byte), [None, None, Some(4), Some(5)]);
        assert_eq!((versions.values_size, versions.older_count), (200, 1));
        let is_shared = |key: &RowKey| matches!(key, RowKey::Long(key) if Arc::strong_count(key) == 3);
        assert!([1, 3].iter().all(|at| is_shared(&versions.changes.get(*at).unwrap().key)));
    }
}
