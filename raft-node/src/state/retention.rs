//! Retention: the last minutes of the history stay beyond its limits, as far as a budget allows.

use serde::{Deserialize, Serialize};

/// Rule for the newest revisions, as the log and the state head store it. Since format level 7.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retention {
    /// Age in milliseconds of the cluster clock up to which revisions stay although the history is too large.
    #[serde(rename = "a")]
    pub(crate) age_ms_min: u64,
    #[serde(rename = "b")]
    pub(crate) budget: HistoryBudget,
}

/// Space and memory that the history may take for its last minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryBudget {
    /// Size in bytes, counted as for [`HistoryLimits::size_max`](crate::machine::HistoryLimits::size_max).
    #[serde(rename = "s")]
    pub size_max: u64,
    /// Approximate memory use in the index, in bytes.
    #[serde(rename = "m")]
    pub memory_max: u64,
}

/// Size of the history, and what limits it. It is the same on all nodes that have applied the same entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistoryUse {
    /// Size in bytes, counted as for [`HistoryLimits::size_max`](crate::machine::HistoryLimits::size_max).
    pub size: u64,
    /// Approximate memory use in the index, in bytes.
    pub memory_size: u64,
    /// Budget for the last minutes; `None` if only the limits apply.
    pub budget: Option<HistoryBudget>,
    /// Time in milliseconds that the history reaches back, if the budget or a full disk has cut it short.
    pub cut_to_ms: Option<u64>,
}

/// Age up to which revisions are retained. Kubernetes compacts every five minutes, up to the revision of five
/// minutes before, and relies on all later ones.
pub(crate) const RETAINED_AGE_MS: u64 = 10 * 60 * 1_000;
