//! Index of the versioned rows in memory: the kept versions of each row, and the changes in order.
//!
//! The values are in the tree, one row per version, ordered by revision. A write therefore reads nothing from
//! the disk and adds rows at the end of the tree. The index is built when the state is opened: from its copy
//! in a file ([`copy`]), or from the rows ([`loader`]). It also keeps small values, up to a limit.

mod bulk;
mod bulk_loader;
pub(super) mod chain;
pub(super) mod charges;
pub(super) mod chunked;
mod copy;
pub(super) mod kept_changes;
pub(super) mod loader;
pub(super) mod space;
mod tags;
mod undo;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hint::black_box;
use std::mem;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use itertools::{Either, Itertools};
use smallvec::SmallVec;

pub(super) use self::bulk::BulkEnds;
use self::bulk::Unsettled;
use self::chain::{Chain, Kept, Record};
use self::chunked::Chunked;
use self::space::Totals;
use self::tags::Tags;
use crate::disk::MapKey;
use crate::machine::{Version, VersionVisitor};

/// Key of a row. The index has one for each row and each change, so it is small.
pub(super) type RowKey = MapKey<SHORT_KEY_SIZE_MAX>;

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
    /// Memory of the long keys: of all rows, and of those that exist.
    keys_memory: usize,
    current_keys_memory: usize,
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
    pub(super) versions: SmallVec<Kept, 2>,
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

    /// Returns the version of a row that `revision` has written, if it is kept.
    pub(super) fn written_at(&self, key: &[u8], revision: u64) -> Option<Kept> {
        self.find(key)?.kept_at(revision).filter(|kept| kept.version.revision == revision)
    }

    /// Returns whether a bulk removal at `revision` has removals in the history, or is being settled.
    pub(super) fn has_bulk_removal_at(&self, revision: u64) -> bool {
        let lacks_row =
            |change: &ChangedRow| self.written_at(&change.key, revision).is_some_and(|it| !it.has_row());
        self.unsettled_revision() == Some(revision)
            || self.changes_from(revision, 0).take_while(|change| change.revision == revision).any(lacks_row)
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
        let rows = self.rows.range::<[u8], _>(bounds);
        if revision < self.last_removal {
            // No row is in both.
            self.each_of(
                rows.merge_by(self.removed_after(bounds, revision), |a, b| a.0 < b.0),
                revision,
                each,
            );
        } else {
            self.each_of(rows, revision, each);
        }
    }

    /// Calls `each` with those of the `rows` that existed at `revision`, until it breaks.
    fn each_of<'a>(
        &self,
        mut rows: impl Iterator<Item = (&'a RowKey, &'a Chain)>,
        revision: u64,
        each: &mut VersionVisitor<'_>,
    ) {
        loop {
            let batch: SmallVec<_, ROWS_FETCHED> = rows.by_ref().take(ROWS_FETCHED).collect();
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

    /// Returns the versions that no state from `revision` on has, ascending by key and revision.
    pub(super) fn ended_until(&self, revision: u64) -> impl Iterator<Item = (&RowKey, Kept)> {
        let chains = self.rows.iter().merge_by(&self.removed, |one, other| one.0 <= other.0);
        chains.flat_map(move |(key, chain)| {
            let present = chain.at(revision).filter(|version| !version.is_removal());
            let all = chain.older().chain([chain.newest().parts().0]);
            all.take_while(move |kept| kept.version.revision <= revision && Some(kept.version) != present)
                .map(move |kept| (key, kept))
        })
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

    /// Builds the index of the tags from the rows.
    fn index_tags(&mut self) {
        self.tags = Tags::of(self.rows.iter().map(|(key, chain)| (key, chain.version().tag)));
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
        let fits = self.has_room_for(value);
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
                    self.keys_memory += charges::of_key(key.len());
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

    /// Returns whether a value is kept in memory.
    fn has_room_for(&self, value: &[u8]) -> bool {
        let size_max = if self.values_size < VALUES_SIZE_AMPLE { VALUE_SIZE_KEPT } else { SMALL_VALUE_SIZE };
        value.len() <= size_max && self.values_size + value.len() <= self.values_size_max
    }

    /// Counts a new version of a row, and returns whether it is a removal.
    fn count_version(&mut self, key: &[u8], version: &Version) -> bool {
        if version.is_removal() {
            self.old_size += size_of(key, version);
            self.removal_keys_size += key.len() as u64;
            self.last_removal = self.last_removal.max(version.revision);
        } else {
            self.current_keys_memory += charges::of_key(key.len());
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
        if !version.is_removal() {
            self.current_keys_memory -= charges::of_key(key.len());
        }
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
        let changes = 40 * self.changes.len() as u64;
        let versions = 100 * self.older_count as u64;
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
        self.keys_memory -= charges::of_key(key.len());
        self.current_keys_memory -= charges::of_key(key.len());
        self.values_size -= chain.value_size();
        self.current_size -= content_size(&key, &kept.version);
        self.totals.subtract(&key, &kept.version);
        Some(Forgotten { revision: kept.version.revision, key, versions: SmallVec::from([kept]) })
    }

    /// Removes the oldest change from the history, if it has this revision.
    pub(super) fn forget_change(&mut self, revision: u64) -> Option<Forgotten> {
        self.changes.front().filter(|change| change.revision == revision)?;
        let ChangedRow { key, .. } = self.changes.pop_front()?;
        let chain = self.rows.get_mut(&key).or_else(|| self.removed.get_mut(&key));
        let mut versions: SmallVec<Kept, 2> =
            chain.into_iter().flat_map(|chain| chain.forget(revision)).collect();
        self.older_count -= versions.len();
        if let Some(newest) = self.removed.get(&key).map(|chain| chain.newest().parts().0)
            && newest.version.revision == revision
        {
            self.removed.remove(&key);
            self.keys_memory -= charges::of_key(key.len());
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
/// Total size in bytes beyond which only small values are kept. Each saves as many reads as a large one, for less memory.
const VALUES_SIZE_AMPLE: usize = 128 << 20;
const SMALL_VALUE_SIZE: usize = 512;
/// Maximum size in bytes of a key that needs no allocation.
const SHORT_KEY_SIZE_MAX: usize = 22;
