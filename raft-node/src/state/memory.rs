//! Memory of the state on this node: its charges and its limits. No entry's effect depends on them.

use std::io;

/// Memory that the state is charged, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// Versioned rows that exist, each with the room that its removal needs.
    pub rows: usize,
    /// Earlier versions, and removed rows.
    pub history: usize,
    /// Small values in the index. They have a limit of their own.
    pub values: usize,
    /// Sessions and their records.
    pub sessions: usize,
}

/// Limits of that memory in bytes. By default there are none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// Largest index that the process survives. A larger one is not loaded ([`IndexTooLarge`]).
    pub index: usize,
    /// Old and new index together while a snapshot is installed. Above it, the old one is dropped first, and readers wait.
    pub both_indexes: usize,
    /// Size at which the session table counts as full.
    pub sessions: usize,
}

impl Default for MemoryLimits {
    fn default() -> Self {
        Self { index: usize::MAX, both_indexes: usize::MAX, sessions: usize::MAX }
    }
}

/// Error of a state whose index does not fit into the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the keys need about {} MiB of memory, more than this node has for them",
    self.size.div_ceil(1 << 20)
)]
pub struct IndexTooLarge {
    /// Upper bound of its charge in bytes.
    pub size: usize,
}

impl From<IndexTooLarge> for io::Error {
    fn from(error: IndexTooLarge) -> Self {
        Self::new(io::ErrorKind::OutOfMemory, error)
    }
}
