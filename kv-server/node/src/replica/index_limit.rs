//! Limit of the memory for the index of the keys, which every node holds in memory.

use std::sync::{Arc, OnceLock};

use raft_node::Node;

use super::in_flight::{InFlight, Usage};
use crate::machine::KvMachine;

/// Limit of one node. There is none until it is set.
#[derive(Debug, Default)]
pub(crate) struct IndexLimit {
    size_max: OnceLock<usize>,
    pub(crate) in_flight: Arc<InFlight>,
}

impl IndexLimit {
    /// Sets the limit in bytes. Only the first call has an effect.
    pub(crate) fn set(&self, size_max: usize) {
        let _ = self.size_max.set(size_max);
    }

    pub(crate) fn size_max(&self) -> Option<usize> {
        self.size_max.get().copied()
    }

    /// Returns the limit in bytes if the index of `node` is above it.
    pub(crate) fn exceeded(&self, node: &Node<KvMachine>) -> Option<usize> {
        self.size_max().filter(|&max| used(node, max) > max)
    }

    /// Returns the use of the limit. While the index is at most half full, it is an upper bound, which is cheaper.
    pub(crate) fn usage(&self, node: &Node<KvMachine>) -> Usage {
        let included = self.in_flight.included();
        let max = self.size_max().unwrap_or(usize::MAX);
        let size = node.index_size();
        let used = if size <= max / 2 { size } else { used(node, max) };
        Usage { included, used: used as u64, max: max as u64 }
    }

    /// Returns the share of the limit that is used, if there is one.
    pub(crate) fn used_ratio(&self, node: &Node<KvMachine>) -> Option<f64> {
        let max = self.size_max()?;
        Some(used(node, max) as f64 / max.max(1) as f64)
    }
}

/// Returns the size in bytes that counts against the limit `max`. The last minutes of the history and deleted keys are exempt,
/// each up to a size.
fn used(node: &Node<KvMachine>, max: usize) -> usize {
    let history = node.history_use();
    let budget = history.budget.map_or(0, |budget| budget.memory_max);
    // Deleted keys stay in the index as history, and the writes that filled the index may have used up its budget. Without
    // room of their own, deletes would then make the index fuller.
    let deleted = history.removals_memory_size.min((max / LIMIT_PER_DELETED) as u64);
    let exempt = history.memory_size.min(budget + deleted);
    node.index_size().saturating_sub(exempt as usize)
}

/// Returns an upper bound of the bytes that a put adds to the index. Long keys count twice, and small values may stay in memory.
pub(crate) fn size_of_put(key_size: u64, value_size: u64) -> u64 {
    PUT_OVERHEAD_MAX + 2 * key_size + value_size.min(VALUE_SIZE_KEPT)
}

/// Memory in bytes for a row, its change in the history and its entry under a lease, rounded up.
const PUT_OVERHEAD_MAX: u64 = 256;
/// Size in bytes of the largest value that the index keeps.
const VALUE_SIZE_KEPT: u64 = 4_096;
/// Bytes of the limit for each byte of room that deleted keys have beyond it.
const LIMIT_PER_DELETED: usize = 16;
