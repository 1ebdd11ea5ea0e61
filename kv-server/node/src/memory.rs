//! Division of a node's memory into limits for waiting, incoming and stored data.
//!
//! Most of a node's memory is not divided. The buffers of the database, the journal and the end of the log
//! need about the same space on every node. For this reason there is a [`MEMORY_MIN`]. The index of the keys
//! grows with their number and may take [half](index_share) of the memory.

/// Minimum memory of a node in bytes.
pub const MEMORY_MIN: u64 = 256 << 20;
/// Memory in bytes at which a node has its default limits. More memory changes only the shares of the index,
/// the history, the cache and the HTTP port.
pub const MEMORY_FULL: u64 = 1 << 30;
/// Maximum size of a message in bytes. It exceeds the largest message of the store.
pub(crate) const MESSAGE_SIZE_MAX: usize = 16 << 20;

/// Returns the maximum size in bytes of the index of the keys on a node that may use `memory` bytes.
pub fn index_share(memory: u64) -> usize {
    usize::try_from(memory / 2).unwrap_or(usize::MAX)
}

/// Returns the memory in bytes for the last minutes of the history on a node that may use `memory` bytes. The
/// maximum holds about 1.9 million versions.
#[doc(hidden)]
pub fn history_share(memory: u64) -> u64 {
    (memory / 8).min(256 << 20)
}

/// Returns the memory in bytes for values that were read from the disk on a node that may use `memory` bytes.
#[doc(hidden)]
pub fn cache_share(memory: u64) -> usize {
    // The smallest node needs half of its memory for itself.
    ((memory.max(MEMORY_MIN) - MEMORY_MIN / 2) / 16).min(1 << 30) as usize
}

/// Returns the size in bytes of the HTTP port's budget on a node that may use `memory` bytes. Most of it can
/// be used only by open connections and streams.
pub fn http_share(memory: u64) -> usize {
    let memory = memory.max(MEMORY_MIN);
    // The smallest node needs half of its memory for itself.
    let share = (memory / 4 * 3).min(memory - MEMORY_MIN / 2);
    usize::try_from(share).unwrap_or(usize::MAX)
}

/// Shares of the divided memory, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shares {
    /// Writes held by the node.
    pub(crate) writes: u64,
    /// Large messages that are being received.
    pub(crate) incoming: u64,
    /// Answers that are being sent to clients.
    pub(crate) answers: u64,
    /// Old versions of rows that change while a snapshot is written.
    pub(crate) snapshot_undo: u64,
}

impl Shares {
    /// Returns the shares of a node that may use `memory` bytes.
    pub(crate) fn of(memory: u64) -> Self {
        let share = |full: u64| full * memory.clamp(MEMORY_MIN, MEMORY_FULL) / MEMORY_FULL;
        let writes = share(64 << 20);
        // When a quarter of the share for writes is in use, further writes wait at their senders. The rest is
        // for the writes that are already being received.
        let incoming = (writes / 4 * 3).max(MESSAGE_SIZE_MAX as u64);
        Self { writes, incoming, answers: writes, snapshot_undo: share(256 << 20) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_http_port_leaves_memory_for_the_node() {
        let shares = [0, 256, 512, 4_096].map(|mebibytes| http_share(mebibytes << 20) >> 20);
        assert_eq!(shares, [128, 128, 384, 3_072]);
    }

    #[test]
    fn shares_shrink_with_the_memory_and_hold_a_message_of_the_largest_size() {
        let (full, least) = (Shares::of(MEMORY_FULL), Shares::of(MEMORY_MIN));
        assert_eq!((full.writes, full.incoming, full.snapshot_undo), (64 << 20, 48 << 20, 256 << 20));
        assert_eq!((Shares::of(u64::MAX / 2), Shares::of(0)), (full, least));
        assert_eq!(least.writes, full.writes / 4);
        assert!(least.incoming >= MESSAGE_SIZE_MAX as u64);
    }
}
