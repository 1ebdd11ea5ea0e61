//! Settings of this node for the history, and the budget that it can afford.

use std::sync::OnceLock;

use crate::disk::Disk;
use crate::machine::HistoryLimits;
use crate::state::any_machine::AnyEngine;
use crate::state::retention::HistoryBudget;

/// Settings for the history. Only the first value of each counts.
#[derive(Default)]
pub(crate) struct HistorySettings {
    /// Limits that this node sets as the leader. The history never exceeds them.
    pub(crate) limits: OnceLock<HistoryLimits>,
    /// Maximum age in milliseconds that it sets instead, with the default size and the retention beyond that.
    pub(crate) age_ms_max: OnceLock<u64>,
    /// Memory in bytes that it has for the retention.
    pub(crate) memory_max: OnceLock<u64>,
}

impl HistorySettings {
    /// Returns the limits that this node sets as the leader, if it has any.
    pub(crate) fn limits(&self) -> Option<HistoryLimits> {
        let by_age = || {
            self.age_ms_max.get().map(|&age_ms_max| HistoryLimits { age_ms_max, ..HistoryLimits::DEFAULT })
        };
        self.limits.get().copied().or_else(by_age)
    }

    /// Returns whether a size is set.
    pub(crate) fn has_size(&self) -> bool {
        self.limits.get().is_some()
    }

    /// Returns the budget for the history that this node can afford now. It shrinks as the disk fills up.
    pub(crate) fn budget(&self, disk: &Disk, engine: &AnyEngine) -> HistoryBudget {
        let above_reserve = disk.space().ok().and_then(|space| space.free.checked_sub(space.reserve()));
        let room = above_reserve.map_or(0, |free| free.saturating_add(engine.history_use().size));
        HistoryBudget {
            size_max: (room / ROOM_PER_SIZE).min(SIZE_MAX),
            memory_max: self.memory_max.get().copied().unwrap_or(MEMORY_DEFAULT),
        }
    }
}

/// Space on the disk for each byte of the history: for itself, for outdated data between its values, and for
/// snapshots, which contain it.
const ROOM_PER_SIZE: u64 = 4;
/// Maximum budget for the disk in bytes: ten minutes at 14 MB/s.
const SIZE_MAX: u64 = 8 << 30;
/// Budget for memory in bytes of a node that names none.
const MEMORY_DEFAULT: u64 = 128 << 20;
