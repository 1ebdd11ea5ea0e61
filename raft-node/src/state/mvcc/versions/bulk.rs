//! Bulk removals: any number of rows are removed at one revision, with one row on the disk.
//!
//! In the index, each of these rows gets a removal and a change like any other. Only the removal of the last
//! key is stored. It names the others, and [`super::bulk_loader`] finds them again after a start. As the last
//! change of its bulk removal, it also leaves the history last.
//!
//! A bulk removal has three stages:
//! 1. The command [begins](Versions::begin_bulk) it. From then on, the command no longer sees the rows.
//! 2. At the end of the revision, it is [sealed](Versions::seal_bulk) with the row of its last key. The state
//!    is now complete and can be saved.
//! 3. The engine [settles](Versions::settle) it in the index, in steps between which other tasks run. Until the
//!    last step, readers see the revision before it, and no further entry is applied.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use itertools::Either;

use super::chain::{Chain, Kept};
use super::{ChangedRow, RowKey, Versions};
use crate::machine::{RowSet, Version};
use crate::state::mvcc::rows::row::successor;

/// Bulk removals that are not settled. They all have the same revision.
#[derive(Debug, Default)]
pub(super) struct Unsettled {
    /// Removals in the order in which they were begun. A row belongs to the first one that contains it.
    removals: Vec<BulkRemoval>,
    revision: u64,
    clock_ms: u64,
    /// Rows that were set after a removal had begun. No removal applies to them.
    rewritten: BTreeSet<RowKey>,
}

#[derive(Debug)]
struct BulkRemoval {
    /// Rows that are still to be removed.
    set: RowSet,
    /// Number of this change in its log entry.
    place: u32,
    /// Until it is sealed: the index in [`Versions::changes`] at which its changes belong.
    position: usize,
    /// Once it is sealed: the change of its last key, and the changes between that and the next bulk removal.
    later: VecDeque<ChangedRow>,
}

/// First and last row of a bulk removal.
pub(in super::super) struct BulkEnds {
    pub(in super::super) first: Bytes,
    pub(in super::super) last: RowKey,
    pub(in super::super) tag: Option<u64>,
    /// Number of the change in its log entry.
    pub(in super::super) place: u32,
}

impl Unsettled {
    /// Returns whether a version that the index still has as the newest one is removed at `revision`.
    pub(super) fn hides(&self, key: &[u8], version: &Version, revision: u64) -> bool {
        version.revision < self.revision
            && self.revision <= revision
            && self.removals.iter().any(|removal| removal.set.contains(key, version.tag))
    }

    /// Notes that a version was added.
    pub(super) fn note_version(&mut self, key: &RowKey, version: &Version) {
        if !self.removals.is_empty() && !version.is_removal() {
            self.rewritten.insert(key.clone());
        }
    }

    /// Notes that the change at `position` was taken out of [`Versions::changes`].
    pub(super) fn note_replaced_change(&mut self, position: usize) {
        for removal in self.removals.iter_mut().filter(|removal| removal.position > position) {
            removal.position -= 1;
        }
    }
}

impl Versions {
    /// Returns the revision of the bulk removals that are not settled, if there are any.
    pub(in super::super) fn unsettled_revision(&self) -> Option<u64> {
        (!self.unsettled.removals.is_empty()).then_some(self.unsettled.revision)
    }

    /// Returns the keys of a set, ascending, without those that a bulk removal is removing.
    pub(in super::super) fn keys_in<'a>(
        &'a self,
        set: &RowSet,
    ) -> impl DoubleEndedIterator<Item = &'a RowKey> + use<'a> {
        self.keys_left_by(set, &self.unsettled.removals)
    }

    /// Returns the keys of a set, ascending, without those that `removals` remove.
    fn keys_left_by<'a>(
        &'a self,
        set: &RowSet,
        removals: &'a [BulkRemoval],
    ) -> impl DoubleEndedIterator<Item = &'a RowKey> + use<'a> {
        let others: Vec<&RowSet> =
            removals.iter().map(|removal| &removal.set).filter(|other| other.overlaps(set)).collect();
        // Without other removals, no version is read, and a million rows are counted in milliseconds.
        let is_alone = others.is_empty();
        let is_left = move |key: &RowKey, tag: u64| {
            !others.iter().any(|other| other.contains(key, tag)) || self.unsettled.rewritten.contains(key)
        };
        let (from, to) = (&set.from[..], set.to.as_deref());
        match set.tag {
            Some(tag) => Either::Left(self.tags.keys(tag, from, to).filter(move |key| is_left(key, tag))),
            None => {
                let end = to.map_or(Bound::Unbounded, |to| Bound::Excluded(to.max(from)));
                let rows = self.rows.range::<[u8], _>((Bound::Included(from), end));
                let left = rows.filter(move |(key, chain)| is_alone || is_left(key, chain.version().tag));
                Either::Right(left.map(|(key, _)| key))
            }
        }
    }

    /// Returns the rows of a set that were set at `revision`, which is the newest, each with its tag.
    pub(in super::super) fn set_at(&self, set: &RowSet, revision: u64) -> Vec<(RowKey, u64)> {
        // A command that removes many rows may end as many tags, each of which would look at all its changes.
        if set.tag.is_some_and(|tag| tag != 0 && self.tags.keys(tag, &[], None).next().is_none()) {
            return Vec::new();
        }

        let mut found = Vec::new();
        // A command may call this many times, so only the keys within the bounds are searched for.
        let bounds = RowSet { tag: None, ..set.clone() };
        for ChangedRow { key, .. } in
            self.changes_after(revision - 1).filter(|it| bounds.contains(&it.key, 0))
        {
            let tag = self.rows.get(key).map(|chain| chain.version().tag);
            found.extend(tag.filter(|tag| set.contains(key, *tag)).map(|tag| (key.clone(), tag)));
        }
        found
    }

    /// Returns the parts of a set that no bulk removal has taken as a whole, ascending. So a command with many
    /// overlapping ranges visits each row once.
    pub(in super::super) fn untaken_parts(&self, set: &RowSet) -> Vec<RowSet> {
        set.without(self.unsettled.removals.iter().map(|removal| &removal.set))
    }

    /// Begins the removal of a set, none of whose rows was set at `revision`. It is the change number `place`
    /// of its entry.
    pub(in super::super) fn begin_bulk(&mut self, set: RowSet, revision: u64, place: u32, clock_ms: u64) {
        assert!(self.unsettled_revision().is_none_or(|other| other == revision), "a revision is unsettled");
        self.unsettled.revision = revision;
        self.unsettled.clock_ms = clock_ms;
        let position = self.changes.len();
        self.unsettled.removals.push(BulkRemoval { set, place, position, later: VecDeque::new() });
    }

    /// Returns the ends of each bulk removal, and drops those whose rows were all set again. The caller adds
    /// the removal of each last key, in this order, and then calls [`Versions::seal_bulk`].
    pub(in super::super) fn bulk_ends(&mut self) -> Vec<BulkEnds> {
        let mut all = Vec::new();
        while all.len() < self.unsettled.removals.len() {
            match self.ends_of(all.len()) {
                Some(ends) => all.push(ends),
                None => drop(self.unsettled.removals.remove(all.len())),
            }
        }
        if all.is_empty() {
            self.unsettled.rewritten.clear();
        }
        all
    }

    fn ends_of(&self, number: usize) -> Option<BulkEnds> {
        let Unsettled { removals, rewritten, .. } = &self.unsettled;
        let BulkRemoval { set, place, .. } = &removals[number];
        let mut keys = self.keys_left_by(set, &removals[..number]).filter(|key| !rewritten.contains(*key));
        let first = keys.next()?;
        let last = keys.next_back().unwrap_or(first).clone();
        Some(BulkEnds { first: Bytes::copy_from_slice(first), last, tag: set.tag, place: *place })
    }

    /// Sets aside the changes that must follow those of each bulk removal. The newest changes are the removals
    /// of their last keys.
    pub(in super::super) fn seal_bulk(&mut self) {
        let removals = &mut self.unsettled.removals;
        let lasts = self.changes.split_off(self.changes.len() - removals.len());
        for (removal, last) in removals.iter_mut().zip(lasts).rev() {
            removal.later = self.changes.split_off(removal.position);
            removal.later.push_front(last);
        }
    }

    /// Removes up to `count_max` rows of the sealed bulk removals from the index.
    pub(in super::super) fn settle(&mut self, mut count_max: usize) {
        while count_max > 0
            && let Some(removal) = self.unsettled.removals.first()
        {
            assert!(!removal.later.is_empty(), "a bulk removal is not sealed");
            let rows = self.take_rows(count_max);
            count_max -= rows.len();
            match rows.last() {
                Some((last, _)) => self.unsettled.removals[0].set.from = successor(last),
                None => self.changes.extend(self.unsettled.removals.remove(0).later),
            }
            for (key, chain) in rows {
                self.settle_row(key, chain);
            }
        }
        if self.unsettled.removals.is_empty() {
            self.unsettled.rewritten.clear();
        }
    }

    /// Takes up to `count_max` rows of the first bulk removal out of those that exist, ascending.
    fn take_rows(&mut self, count_max: usize) -> Vec<(RowKey, Chain)> {
        let Unsettled { removals, rewritten, .. } = &self.unsettled;
        let set = &removals[0].set;
        let (from, to) = (&set.from[..], set.to.as_deref());
        if let Some(tag) = set.tag {
            let keys = self.tags.keys(tag, from, to).filter(|key| !rewritten.contains(*key));
            return keys.take(count_max).filter_map(|key| self.rows.remove_entry(key)).collect();
        }
        let end = to.map_or(Bound::Unbounded, |to| Bound::Excluded(RowKey::from(to.max(from))));
        let bounds = (Bound::Included(RowKey::from(from)), end);
        self.rows.extract_if(bounds, |key, _| !rewritten.contains(key)).take(count_max).collect()
    }

    fn settle_row(&mut self, key: RowKey, mut chain: Chain) {
        let Unsettled { revision, clock_ms, .. } = self.unsettled;
        self.tags.change(&key, chain.version().tag, 0);
        self.remove_without_row(&key, &mut chain, revision);
        self.removed.insert(key.clone(), chain);
        self.changes.push_back(ChangedRow { revision, key, clock_ms });
    }

    /// Adds a removal that has no row on the disk to the versions of a row, and counts it.
    pub(super) fn remove_without_row(&mut self, key: &[u8], chain: &mut Chain, revision: u64) {
        let version = Version { revision, created: chain.version().created, number: 0, tag: 0, size: 0 };
        self.count_version(key, &version);
        let replaced = chain.push_removal(Kept::without_row(version));
        self.count_replaced(key, replaced, revision);
    }
}
