//! Internal state of a node for tests, beyond its status.

mod storage;

use std::io;

use openraft::EntryPayload;

pub use self::storage::{StorageProbe, StorageSight};
use crate::observe::status::{LogPosition, Vote};
use crate::storage::log::LogStore;
use crate::types::Proposal;

/// One entry of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbedEntry {
    /// Term, leader and index of the entry.
    pub position: LogPosition,
    /// CRC-32C of its payload.
    pub crc: u32,
}

/// Returns at most `count` entries of `log` from index `from` on.
pub(crate) fn entries(log: &LogStore, from: u64, count: u64) -> io::Result<Vec<ProbedEntry>> {
    let entries = log.entries(&(from..from.saturating_add(count)), usize::MAX)?;
    let probed = entries.into_iter().map(|entry| {
        let crc = match &entry.payload {
            EntryPayload::Normal(Proposal(bytes)) => crc32c::crc32c(bytes),
            other => crc32c::crc32c(other.to_string().as_bytes()),
        };
        ProbedEntry { position: LogPosition::of(entry.log_id), crc }
    });
    Ok(probed.collect())
}

/// Internal state of a node at one moment. `state_hash` is the hash of the state at `applied`: nodes that
/// applied the same entries have the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// Current vote.
    pub vote: Vote,
    /// Durable vote, which must survive a crash.
    pub vote_saved: Vote,
    /// Index of the last log entry.
    pub last_log_index: Option<u64>,
    /// Last entry that the node knows to be committed.
    pub committed: Option<LogPosition>,
    /// Last entry included in the state.
    pub applied: Option<LogPosition>,
    /// Hash over all data that applying can read.
    pub state_hash: u128,
    /// Last entry removed from the log.
    pub purged: Option<LogPosition>,
}
