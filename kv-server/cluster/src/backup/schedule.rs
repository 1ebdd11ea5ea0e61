//! Intervals of the uploads.

use std::time::Duration;

/// Intervals of the uploads. Nothing is uploaded while nothing changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// Time between two segments of changes. Default: 2 s.
    pub changes: Duration,
    /// Time between two full snapshots. Default: 1 h.
    pub full: Duration,
}

impl Default for Schedule {
    fn default() -> Self {
        Self { changes: Duration::from_secs(2), full: Duration::from_secs(3_600) }
    }
}
