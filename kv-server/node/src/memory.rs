//! Division of a node's memory into shares, which add up to less than the whole (docs/reference/kv-server.md).
//!
//! The buffers get fixed sizes. The rest is for the state and the clients, who may borrow what the state does not use.

use raft_node::mvcc::MemoryLimits;

const MIB: u64 = 1 << 20;

/// Minimum memory of a node in bytes.
pub const MEMORY_MIN: u64 = 256 << 20;
/// Memory in bytes at which a node has its default limits for messages.
pub const MEMORY_FULL: u64 = 1 << 30;
/// Memory in bytes at which it has the highest limits for snapshots and for the values in its index.
const MEMORY_AMPLE: u64 = 16 << 30;
/// Memory in bytes of a node whose program sets none.
pub const MEMORY_DEFAULT: u64 = 4 << 30;
/// Maximum size of a message in bytes. It exceeds the largest message of the store.
pub const MESSAGE_SIZE_MAX: usize = 16 << 20;
/// Memory in bytes for the process itself, the buffers and the cache of sled, and the end of the log.
const PROCESS_SIZE: u64 = 56 * MIB;

/// Returns the maximum size in bytes of the index of the keys on a node that may use `memory` bytes.
pub fn index_share(memory: u64) -> usize {
    to_usize(Shares::of(memory).keys)
}

/// Returns the size in bytes of the HTTP port's budget on a node that may use `memory` bytes. It decides the largest request of
/// each kind. The HTTP server of `kv-server` gets only as much of it as the data leaves free.
pub fn http_share(memory: u64) -> usize {
    let memory = memory.max(MEMORY_MIN);
    to_usize((memory / 4 * 3).min(memory - MEMORY_MIN / 2))
}

/// Returns the maximum size in bytes of a journal file on a node that may use `memory` bytes.
pub fn journal_file_size(memory: u64) -> u64 {
    (memory / 64 / MIB).clamp(4, 16) * MIB
}

/// Returns the memory in MiB with which a node has `keys_size` bytes for its keys.
pub fn mebibytes_for(keys_size: u64) -> u64 {
    let mut memory = keys_size.next_multiple_of(64 * MIB).max(MEMORY_MIN);
    while Shares::of(memory).keys < keys_size {
        memory += 64 * MIB;
    }
    memory / MIB
}

fn to_usize(size: u64) -> usize {
    usize::try_from(size).unwrap_or(usize::MAX)
}

/// Shares of a node's memory, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    /// All of it.
    pub whole: u64,
    /// Limits of the buffers.
    pub buffers: Buffers,
    /// Keys and leases.
    pub keys: u64,
    /// Earlier versions and deleted keys. They may also take what the keys leave.
    pub history: u64,
    /// The session table.
    pub sessions: u64,
    /// The HTTP port, connections and watches of the native protocol, and backups.
    pub clients: u64,
}

/// Limits of the buffers, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Buffers {
    /// Writes held by the node.
    pub writes: u64,
    /// Large messages that are being received.
    pub incoming: u64,
    /// Answers that are being sent to clients.
    pub answers: u64,
    /// Old versions of rows that change while a snapshot is written.
    pub snapshot_undo: u64,
    /// Values that were read from the disk.
    pub cache: u64,
    /// Changes of two journal files, which take about twice their size.
    memtables: u64,
}

/// Limits of the backups, in bytes. They are charged to the share of the clients, and never refused.
#[derive(Clone, Copy, Debug)]
pub struct BackupLimits {
    /// Newest changes of leases and users. The maximum holds those of about 100,000 leases.
    pub notes: usize,
    /// Keys that `revert` has read from a backup.
    pub window: usize,
    /// Parts that are downloaded for it at once.
    pub read_ahead: usize,
    /// Number of segments that a listing has one by one.
    pub segment_count: usize,
}

impl BackupLimits {
    pub(crate) fn of(memory: u64) -> Self {
        let window = to_usize(memory.min(2 * MEMORY_FULL) / 64);
        let segment_count = to_usize(memory / MIB * 24);
        // The queue of the notes doubles, so only a power of two bounds its slots.
        Self { notes: 1 << (window / 2).ilog2(), window, read_ahead: window, segment_count }
    }
}

impl Buffers {
    fn of(memory: u64) -> Self {
        let writes = memory.min(MEMORY_FULL) / 16;
        Self {
            writes,
            // When a quarter of the share for writes is in use, further writes wait at their senders. The rest is
            // for the writes that are already being received.
            incoming: (writes / 4 * 3).max(MESSAGE_SIZE_MAX as u64),
            answers: writes,
            snapshot_undo: memory.min(MEMORY_AMPLE) / 16,
            cache: ((memory - MEMORY_MIN / 2) / 32).min(1 << 30),
            memtables: 4 * journal_file_size(memory),
        }
    }

    /// Returns the memory that a node without clients needs besides its index.
    fn idle_size(&self) -> u64 {
        // The host takes half of `snapshot_undo` again for values, and a quarter for slow readers.
        PROCESS_SIZE + self.memtables + self.snapshot_undo / 2
    }

    fn size(&self) -> u64 {
        // Further writes are those that were incoming, or bodies that the HTTP port is charged for.
        let messages = self.writes / 4 + self.incoming + self.answers;
        self.idle_size() + self.snapshot_undo + self.snapshot_undo / 4 + self.cache + messages
    }
}

impl Shares {
    /// Returns the shares of a node that may use `memory` bytes.
    pub fn of(memory: u64) -> Self {
        let whole = memory.max(MEMORY_MIN);
        let buffers = Buffers::of(whole);
        let unassigned = whole / 64;
        let rest = whole - buffers.size() - unassigned;

        let history = rest / 8;
        let sessions = (rest / 12).min(64 * MIB);
        let clients = (rest / 10).max(20 * MIB);
        // What this leaves of a large node is for the page cache.
        let keys = (rest - history - sessions - clients).min(whole / 8 * 5);
        Self { whole, buffers, keys, history, sessions, clients }
    }

    /// Returns the memory in bytes up to which the last minutes of the history stay beyond its size. The maximum holds about 1.9
    /// million versions.
    pub fn retention(&self) -> u64 {
        (self.whole / 8).min(256 * MIB)
    }

    /// Returns the limits of the state in a process that the system ends at `system_limit` bytes.
    pub fn of_state(&self, system_limit: Option<u64>) -> MemoryLimits {
        let both_indexes = self.keys + self.history;
        // Data that was stored under a higher limit opens whenever it can, so that keys can be deleted.
        let index = system_limit.unwrap_or(u64::MAX).saturating_sub(self.buffers.idle_size() + self.clients);
        MemoryLimits {
            index: to_usize(index.max(both_indexes)),
            both_indexes: to_usize(both_indexes),
            sessions: to_usize(self.sessions),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_add_up_to_less_than_the_whole() {
        for memory in (256..20_000).step_by(64).map(|mebibytes| mebibytes * MIB) {
            let Shares { buffers, keys, history, sessions, clients, .. } = Shares::of(memory);
            assert!(buffers.size() + keys + history + sessions + clients < memory, "{memory}");
            assert!(buffers.incoming >= MESSAGE_SIZE_MAX as u64);
            assert_eq!(mebibytes_for(keys), memory / MIB);
        }
    }

    #[test]
    fn the_manual_has_the_shares() {
        let manual = include_str!("../../../docs/reference/kv-server.md");
        let rows: [fn(Shares) -> u64; 5] =
            [|it| it.buffers.size(), |it| it.keys, |it| it.history, |it| it.sessions, |it| it.clients];
        for share in rows {
            let cells =
                [256, 512, 1_024, 4_096].map(|memory| (share(Shares::of(memory * MIB)) / MIB).to_string());
            assert!(manual.contains(&cells.join(" | ")), "{cells:?}");
        }
    }
}
