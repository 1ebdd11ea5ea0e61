//! Removal of the oldest revisions from the history. All nodes do it alike, while they apply an entry.
//!
//! A revision goes when it is too old, or when the history is too large and the [retention](crate::state::retention)
//! does not keep it.
//!
//! Since format level 7, a large revision goes in several steps. The first one makes it the oldest revision, so that
//! readers see none of the later ones.
//!
//! Since format level 11, the newest revision leaves its [changes](super::versions::kept_changes) behind.

use std::io;

use super::replica::Replica;
use super::rows::row::{CLASS_VERSION, CLASS_VERSION_VALUE, Origin};
use super::rows::version_row::{may_be_apart, version_key};
use super::versions::kept_changes::KeptChanges;
use super::versions::{ChangedRow, Forgotten};
use crate::machine::HistoryLimits;
use crate::state::head::Timeline;
use crate::state::levels::{KEPT_CHANGES_LEVEL, KEY_WORK_LEVEL, RETENTION_LEVEL};
use crate::state::retention::{HistoryBudget, HistoryUse, Retention};

impl Replica {
    /// Removes the oldest revisions from the history while it exceeds `limits`, if there are any, until `work_max`
    /// is done. Returns the work done, which is more if the last revision was large. A small version counts as 1.
    pub(super) fn forget(&mut self, limits: Option<HistoryLimits>, work_max: usize) -> io::Result<usize> {
        if self.versions.unsettled_revision().is_some() {
            // The size of the history is not known yet. The next entry continues.
            return Ok(0);
        }
        if limits.is_none() {
            self.drop_kept_changes()?;
        }

        let mut work = 0;
        while work < work_max
            && limits.is_none_or(|limits| self.has_excess(&limits))
            && let Some(revision) = self.versions.oldest_change().map(|change| change.revision)
        {
            let is_first_step = self.head.timeline.is_none_or(|timeline| timeline.unforgotten == 0);
            if is_first_step {
                self.drop_kept_changes()?;
                if revision == self.head.revision()
                    && let Some(limits) = limits
                    && let Some(changes) = KeptChanges::collect(&self.versions, revision, limits.size_max)
                {
                    self.keep_changes(changes)?;
                }
            }

            let step = match self.head.timeline {
                Some(timeline) if timeline.unforgotten > 0 => work_max - work,
                _ if self.head.level() >= RETENTION_LEVEL => FORGOTTEN_PER_TICK,
                _ => usize::MAX,
            };
            // A revision that only created rows has no version to remove.
            work += self.forget_step(revision, step)?.max(1);
        }
        Ok(work)
    }

    /// Stores the changes of the newest revision, if the format level has a place for them.
    fn keep_changes(&mut self, changes: KeptChanges) -> io::Result<()> {
        let Some(timeline) = self.head.timeline.as_mut().filter(|it| it.level >= KEPT_CHANGES_LEVEL) else {
            return Ok(());
        };
        timeline.kept_changes = Some(timeline.revision);

        // The pieces of a large row are named by its origin, which no change of this entry may share.
        let origin = Origin { index: self.head.last_applied.map_or(0, |last| last.index + 1), n: u32::MAX };
        self.set(&KeptChanges::row_key(), Some((origin, &changes.encode())))?;
        self.kept_changes = Some(changes);
        Ok(())
    }

    fn drop_kept_changes(&mut self) -> io::Result<()> {
        if self.head.timeline.as_mut().and_then(|timeline| timeline.kept_changes.take()).is_some() {
            self.kept_changes = None;
            self.set(&KeptChanges::row_key(), None)?;
        }
        Ok(())
    }

    /// Returns whether the next entry removes versions from the history.
    pub(super) fn has_excess(&self, limits: &HistoryLimits) -> bool {
        let (Some(timeline), Some(change)) = (&self.head.timeline, self.versions.oldest_change()) else {
            return false;
        };
        if timeline.unforgotten > 0 || change.clock_ms.saturating_add(limits.age_ms_max) < self.head.time_ms {
            return true;
        }
        let size = self.versions.history_size();
        let fits = |HistoryBudget { size_max, memory_max }| {
            size <= size_max && self.versions.history_memory_size() <= memory_max
        };
        size > limits.size_max && !self.retention_of(change).is_some_and(|retention| fits(retention.budget))
    }

    /// Returns the size of the history, and what limits it.
    pub(super) fn history_use(&self) -> HistoryUse {
        let Timeline { retention, cut_ms, compacted, oldest, .. } = self.head.timeline.unwrap_or_default();
        let reach_ms = cut_ms.map(|cut_ms| self.head.time_ms.saturating_sub(cut_ms));
        let is_short =
            |reach_ms: &u64| retention.is_some_and(|it| *reach_ms <= it.age_ms_min) && compacted <= oldest;
        HistoryUse {
            size: self.versions.history_size(),
            memory_size: self.versions.history_memory_size(),
            budget: retention.map(|retention| retention.budget),
            cut_to_ms: reach_ms.filter(is_short),
        }
    }

    /// Returns the retention, if it covers a change.
    fn retention_of(&self, change: &ChangedRow) -> Option<Retention> {
        let timeline =
            self.head.timeline.as_ref().filter(|timeline| change.revision >= timeline.compacted)?;
        timeline.retention.filter(|it| self.head.time_ms <= change.clock_ms.saturating_add(it.age_ms_min))
    }

    /// Removes changes of `revision`, which is the oldest that has any, until `work_max` is done. Returns the work.
    fn forget_step(&mut self, revision: u64, work_max: usize) -> io::Result<usize> {
        let before = self.head.timeline.map_or(0, |timeline| timeline.oldest);
        let retained = self.versions.oldest_change().filter(|change| self.retention_of(change).is_some());
        let cut_ms = retained.map(|change| change.clock_ms);
        let is_pinned = self.pinned.follow(before, revision);
        self.pinned.note_index_size(self.versions.memory_size());
        let mut work = 0;
        let mut count = 0;
        while work < work_max
            && let Some(forgotten) = self.versions.forget_change(revision)
        {
            if is_pinned {
                self.pinned.add(&self.tree, &self.versions, &forgotten);
            }
            self.remove_rows(&forgotten)?;
            work += work_of(&forgotten, self.head.level());
            count += 1;
        }
        if let Some(timeline) = &mut self.head.timeline {
            timeline.oldest = revision;
            timeline.cut_ms = cut_ms;
            timeline.unforgotten = self.versions.count_up_to(revision) as u64;
        }
        self.pinned.remove_leftovers(2 * count);
        self.pinned.limit_memory(self.versions.memory_size(), revision);
        Ok(work)
    }

    pub(super) fn remove_rows(&mut self, Forgotten { key, versions, .. }: &Forgotten) -> io::Result<()> {
        for kept in versions.iter().filter(|kept| kept.has_row()) {
            self.machine_hash = self.machine_hash.wrapping_sub(kept.hash);
            let removed_size = self.removed_size.get_mut();
            *removed_size = removed_size.saturating_add(key.len() as u64 + u64::from(kept.version.size));
            self.tree.change(&version_key(CLASS_VERSION, kept.version.revision, key), true, None);
            if let Some(stand_in) = self.lost.remove(key, kept.version.revision) {
                self.tree.change(&stand_in, true, None);
            }
            if may_be_apart(kept.version.size) {
                self.set(&version_key(CLASS_VERSION_VALUE, kept.version.revision, key), None)?;
            }
        }
        Ok(())
    }
}

/// Returns the work of removing a change. Since format level 7, large values count more, because pins may copy them.
/// Since level 8, so do long keys, which are in the buffers of the store until their removal is saved.
fn work_of(forgotten: &Forgotten, level: u8) -> usize {
    if level < RETENTION_LEVEL {
        return forgotten.versions.len();
    }
    let size: usize = forgotten.versions.iter().map(|kept| kept.version.size as usize).sum();
    let keys_size = if level < KEY_WORK_LEVEL { 0 } else { forgotten.versions.len() * forgotten.key.len() };
    forgotten.versions.len().max(1) + size / SIZE_PER_WORK + keys_size / KEYS_SIZE_PER_WORK
}

/// Work after which an entry removes no further revision from the history. Most entries add one version, so the
/// history shrinks.
pub(super) const FORGOTTEN_PER_ENTRY: usize = 64;
/// Work after which a tick removes no further revision from the history. A revision with more is removed in steps.
pub(super) const FORGOTTEN_PER_TICK: usize = 4_096;
/// Size in bytes of the values that count as much as one version.
const SIZE_PER_WORK: usize = 8 * 1024;
/// Size in bytes of the keys that count as much as one version.
const KEYS_SIZE_PER_WORK: usize = 512;
