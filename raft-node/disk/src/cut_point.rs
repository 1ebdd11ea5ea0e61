//! Points in the operation of a node at which a simulation can cut the power. The modules above the disk
//! announce the ones that they reach.

use serde::{Deserialize, Serialize};

/// Point in the operation of a node at which the power can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CutPoint {
    /// Before a vote is written.
    Vote,
    /// Before a log entry is written.
    Append,
    /// Before a log entry is removed: a purge, or a truncation.
    Purge,
    /// At the end of a sync of the store, before it takes effect.
    Sync,
    /// Before a row of the state is written.
    Apply,
    /// Before a part of a snapshot, or another file beside the store, is written.
    SnapshotWrite,
    /// Before a finished snapshot gets its name.
    SnapshotRename,
    /// Before an installed snapshot replaces the state.
    Switch,
    /// At the end of the next sync after that, which is the first one that can make the replacement durable.
    Switched,
}

impl CutPoint {
    /// All points.
    pub const ALL: [Self; 9] = [
        Self::Vote,
        Self::Append,
        Self::Purge,
        Self::Sync,
        Self::Apply,
        Self::SnapshotWrite,
        Self::SnapshotRename,
        Self::Switch,
        Self::Switched,
    ];
}
