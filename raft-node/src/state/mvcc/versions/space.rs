//! Space that rows take: a walk that includes their history, and running totals for chosen prefixes.
//!
//! The totals are not a part of the state. They vanish with the index at a restart or a snapshot, and are then counted again.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use itertools::Itertools;

use super::Versions;
use crate::machine::Version;

/// Number of rows or versions after which a step ends. No entry is applied during a step.
const STEP_COUNT: usize = 4_096;

/// Number of versions, and the size of their keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// Number of versions.
    pub count: u64,
    /// Size in bytes.
    pub size: u64,
}

impl Amount {
    fn add(&mut self, key: &[u8], version: &Version) {
        self.count += 1;
        self.size += key.len() as u64 + u64::from(version.size);
    }

    fn subtract(&mut self, key: &[u8], version: &Version) {
        self.count -= 1;
        self.size -= key.len() as u64 + u64::from(version.size);
    }
}

/// Space of one row at a revision.
#[derive(Clone, Copy, Debug, Default)]
pub struct RowSpace {
    /// Version that the row had, unless it was removed.
    pub current: Amount,
    /// Earlier versions and removals that are still kept.
    pub history: Amount,
}

/// Totals of the existing rows, by prefix.
#[derive(Debug, Default)]
pub(super) struct Totals(BTreeMap<Bytes, Total>);

#[derive(Debug)]
struct Total {
    amount: Amount,
    /// Key at which the first count continues; `None` once it is complete. Changes from this key on are ignored, because the
    /// count will find their result.
    uncounted: Option<Bytes>,
}

impl Totals {
    /// Counts a version that has become the newest of its row.
    pub(super) fn add(&mut self, key: &[u8], version: &Version) {
        self.change(key, version, Amount::add);
    }

    /// Reverses [`Totals::add`].
    pub(super) fn subtract(&mut self, key: &[u8], version: &Version) {
        self.change(key, version, Amount::subtract);
    }

    fn change(&mut self, key: &[u8], version: &Version, change: fn(&mut Amount, &[u8], &Version)) {
        if self.0.is_empty() || version.is_removal() {
            return;
        }
        for (prefix, total) in &mut self.0 {
            if key.starts_with(prefix) && total.uncounted.as_deref().is_none_or(|first| key < first) {
                change(&mut total.amount, key, version);
            }
        }
    }
}

impl Versions {
    /// Returns the total of a prefix, if it is counted completely.
    pub(in super::super) fn total(&self, prefix: &[u8]) -> Option<Amount> {
        self.totals.0.get(prefix).filter(|total| total.uncounted.is_none()).map(|total| total.amount)
    }

    /// Begins or continues the count of a prefix.
    pub(in super::super) fn count_total(&mut self, prefix: &Bytes) {
        let begin = || Total { amount: Amount::default(), uncounted: Some(prefix.clone()) };
        let total = self.totals.0.entry(prefix.clone()).or_insert_with(begin);
        let Some(from) = total.uncounted.take() else { return };

        let rows = self.rows.range::<[u8], _>((Bound::Included(&from[..]), Bound::Unbounded));
        let mut rows = rows.take_while(|(key, _)| key.starts_with(prefix));
        for (key, chain) in rows.by_ref().take(STEP_COUNT) {
            total.amount.add(key, &chain.version());
        }
        total.uncounted = rows.next().map(|(key, _)| Bytes::copy_from_slice(key));
    }

    /// Forgets the totals of all other prefixes.
    pub(in super::super) fn retain_totals(&mut self, prefixes: &[Bytes]) {
        self.totals.0.retain(|prefix, _| prefixes.contains(prefix));
    }

    /// Visits some rows with a prefix, ascending from `from`. Returns the key at which to continue.
    pub(in super::super) fn walk_space(
        &self,
        prefix: &[u8],
        from: &[u8],
        revision: u64,
        each: &mut dyn FnMut(&[u8], RowSpace),
    ) -> Option<Bytes> {
        let bounds = (Bound::Included(from), Bound::Unbounded);
        let removed = self.removed.range::<[u8], _>(bounds);
        let rows = self.rows.range::<[u8], _>(bounds).merge_by(removed, |a, b| a.0 < b.0);
        let mut work = 0;
        for (key, chain) in rows.take_while(|(key, _)| key.starts_with(prefix)) {
            if work >= STEP_COUNT {
                return Some(Bytes::copy_from_slice(key));
            }
            let mut space = RowSpace::default();
            for version in chain.since(0).take_while(|version| version.revision <= revision) {
                space.history.add(key, &version);
            }
            work += space.history.count.max(1) as usize;
            if space.history.count == 0 {
                continue;
            }
            if let Some(version) = chain.at(revision).filter(|version| !version.is_removal()) {
                space.history.subtract(key, &version);
                space.current.add(key, &version);
            }
            each(key, space);
        }
        None
    }
}
