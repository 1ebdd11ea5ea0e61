//! Builds the index from the saved versions, in no more memory than a running node is charged for it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;

use bytes::Bytes;

use super::bulk_loader::BulkLoader;
use super::chain::{Chain, Kept, Record};
use super::{ChangedRow, RowKey, Versions, charges};
use crate::state::head::Timeline;
use crate::state::memory::IndexTooLarge;
use crate::state::mvcc::rows::row::{Row, damaged};
use crate::state::mvcc::rows::version_row::{Bulk, VersionRow, parts_of_key};

/// Index of the versions that were read so far.
pub(in super::super) struct Loader {
    /// Changes of the last revision that was added, each with its place in the log entry.
    last: Vec<(u32, ChangedRow)>,
    /// Saved versions of each row. They lack the bulk removals.
    found: BTreeMap<RowKey, Chain>,
    bulk: BulkLoader,
    versions: Versions,
    timeline: Timeline,
    tally: Tally,
    size_max: usize,
}

/// Version that was saved.
pub(in super::super) struct Saved<'a> {
    /// Key of the machine's row.
    pub(in super::super) key: &'a [u8],
    pub(in super::super) kept: Kept,
    /// Empty if it is not at hand.
    pub(in super::super) value: &'a [u8],
    pub(in super::super) clock_ms: u64,
    /// Number of the change in its log entry.
    pub(in super::super) place: u32,
    pub(in super::super) bulk: Option<Bulk>,
}

/// Count of all versions, including those that did not fit.
#[derive(Default)]
struct Tally {
    row_count: usize,
    keys_memory: usize,
    older_count: usize,
}

impl Tally {
    fn add_row(&mut self, key: &[u8]) {
        self.row_count += 1;
        self.keys_memory += charges::of_key(key.len());
    }

    /// Returns the memory in bytes that the index takes at least.
    fn size(&self) -> usize {
        self.row_count * charges::ROW + self.keys_memory + self.older_count * charges::VERSION
    }

    fn charge(&self) -> usize {
        charges::of_rows(self.row_count, self.keys_memory) + self.older_count * charges::VERSION
    }
}

impl Loader {
    /// `timeline` tells which changes are a part of the history. Values are kept in memory up to `values_size_max` bytes.
    /// Once the rest exceeds `size_max` bytes, versions are only counted.
    pub(in super::super) fn new(timeline: &Timeline, values_size_max: usize, size_max: usize) -> Self {
        Self {
            last: Vec::new(),
            found: BTreeMap::new(),
            bulk: BulkLoader::default(),
            versions: Versions { values_size_max, ..Versions::default() },
            timeline: *timeline,
            tally: Tally::default(),
            size_max,
        }
    }

    /// Adds a version that was saved, with its row in the tree, which has this `value` and `hash`. Versions must be
    /// added in the order of their keys in the tree.
    pub(in super::super) fn add(
        &mut self,
        key: &[u8],
        value: &Bytes,
        row: &Row,
        hash: u128,
    ) -> io::Result<()> {
        let (VersionRow { version, clock_ms, bulk, .. }, value) = VersionRow::decode(key, value)?;
        let (_, key) = parts_of_key(key).ok_or_else(|| damaged(key, "key of a version"))?;
        let value = value.unwrap_or_default();
        let kept = Kept { version, hash };
        self.add_decoded(Saved { key, kept, value: &value, clock_ms, place: row.origin().n, bulk });
        Ok(())
    }

    /// As [`Loader::add`], with the contents of the row.
    pub(in super::super) fn add_decoded(
        &mut self,
        Saved { key, kept, value, clock_ms, place, bulk }: Saved<'_>,
    ) {
        if self.is_full() {
            self.found.clear();
            self.versions = Versions::default();
            self.tally.add_row(key);
            return;
        }

        let revision = kept.version.revision;
        let key = self.add_version(key, kept, value);
        if let Some(bulk) = bulk {
            self.bulk.add(&bulk, key.clone(), revision, place);
        }

        let Timeline { oldest, unforgotten, .. } = self.timeline;
        if revision > oldest || revision == oldest && unforgotten > 0 {
            if self.last.first().is_some_and(|(_, last)| last.revision != revision) {
                self.end_revision();
            }
            self.last.push((place, ChangedRow { revision, key, clock_ms }));
        }
    }

    fn is_full(&self) -> bool {
        self.tally.size() > self.size_max
    }

    /// Adds a version to its row. Returns the row's key, whose memory all its changes share.
    fn add_version(&mut self, key: &[u8], kept: Kept, value: &[u8]) -> RowKey {
        let versions = &mut self.versions;
        versions.count_version(key, &kept.version);
        let place = self.found.entry(key.into());
        let key = place.key().clone();

        if let Entry::Occupied(known) = &place {
            versions.values_size -= known.get().value_size();
        }
        let value = if versions.has_room_for(value) { value } else { &[] };
        versions.values_size += value.len();

        let record = Record::new(kept, value);
        match place {
            Entry::Occupied(known) => {
                known.into_mut().push(record, Bytes::new());
                self.tally.older_count += 1;
            }
            Entry::Vacant(place) => {
                place.insert(Chain::One(record));
                self.tally.add_row(&key);
            }
        }
        key
    }

    /// Adds the changes of the last revision in the order in which they were made.
    fn end_revision(&mut self) {
        self.last.sort_unstable_by_key(|(place, _)| *place);
        self.versions.changes.extend(self.last.drain(..).map(|(_, change)| change));
    }

    /// Returns the complete index.
    pub(in super::super) fn finish(mut self) -> Result<Versions, IndexTooLarge> {
        if self.is_full() {
            return Err(IndexTooLarge { size: self.tally.charge() });
        }
        self.end_revision();
        let Self { mut found, mut versions, mut bulk, timeline, tally, .. } = self;

        // In place, because a second map would need memory before the first one has released any.
        found.retain(|key, chain| {
            let complete = replay(&mut versions, &mut bulk, key, chain);
            if complete.version().is_removal() {
                versions.removed.insert(key.clone(), complete);
                return false;
            }
            *chain = complete;
            true
        });
        versions.rows = found;
        versions.keys_memory = tally.keys_memory;

        bulk.insert_changes(&mut versions.changes);
        // Rows that the oldest revision has set stay after their changes have left the history.
        let forgotten = versions.count_up_to(timeline.oldest).saturating_sub(timeline.unforgotten as usize);
        for _ in 0..forgotten {
            versions.changes.pop_front();
        }
        versions.index_tags();
        Ok(versions)
    }
}

/// Returns the `saved` versions of a row with the bulk removals between them, and counts those that were replaced.
fn replay(versions: &mut Versions, bulk: &mut BulkLoader, key: &RowKey, saved: &mut Chain) -> Chain {
    let mut records = saved.take_records();
    let mut chain = Chain::One(records.next().expect("a chain has a version"));
    for later in records {
        let revision = later.parts().0.version.revision;
        bulk.apply(versions, key, &mut chain, Some(revision));
        versions.count_replaced(key, chain.push(later, Bytes::new()), revision);
    }
    bulk.apply(versions, key, &mut chain, None);
    chain
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::machine::Version;
    use crate::state::mvcc::rows::row::{CLASS_VERSION, Origin};
    use crate::state::mvcc::rows::version_row::version_key;

    #[test]
    fn a_loaded_index_has_the_values_that_fit_and_each_long_key_once() {
        let long = [b'b'; 100];
        let rows = [(2, &b"a"[..]), (3, &long), (4, b"c"), (5, &long)];
        let mut loader = Loader::new(&Timeline::default(), 250, usize::MAX);
        for (revision, key) in rows {
            let version = Version { revision, created: revision, number: 1, tag: 0, size: 100 };
            let row = VersionRow { version, clock_ms: 0, wall_ms: 0, writer: Bytes::new(), bulk: None };
            let key = version_key(CLASS_VERSION, revision, key);
            let row = row.encode(&key, Origin { index: revision, n: 0 }, &vec![revision as u8; 100].into());
            loader.add(&key, &row.value(&key, |_| Ok(None)).unwrap(), &row, 0).unwrap();
        }
        let versions = loader.finish().unwrap();
        let first_byte = |(revision, key)| Some(versions.find(key)?.value(revision)?[0]);
        assert_eq!(rows.map(first_byte), [Some(2), None, None, Some(5)]);
        assert_eq!((versions.values_size, versions.older_count), (200, 1));
        let is_shared = |key: &RowKey| matches!(key, RowKey::Long(key) if Arc::strong_count(key) == 3);
        assert!([1, 3].iter().all(|at| is_shared(&versions.changes.get(*at).unwrap().key)));
    }
}
