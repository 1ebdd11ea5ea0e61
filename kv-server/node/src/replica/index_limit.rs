//! Limit of the memory for the index of the keys, which every node holds in memory.

use std::sync::OnceLock;

use raft_node::Node;

use crate::machine::KvMachine;

/// Limit of one node. There is none until it is set.
#[derive(Debug, Default)]
pub(crate) struct IndexLimit(OnceLock<usize>);

impl IndexLimit {
    /// Sets the limit in bytes. Only the first call has an effect.
    pub(crate) fn set(&self, size_max: usize) {
        let _ = self.0.set(size_max);
    }

    pub(crate) fn size_max(&self) -> Option<usize> {
        self.0.get().copied()
    }

    /// Returns the limit in bytes if the index of `node` is above it.
    pub(crate) fn exceeded(&self, node: &Node<KvMachine>) -> Option<usize> {
        // Most writes need only the first comparison.
        self.size_max().filter(|&max| node.index_size() > max && used(node, max) > max)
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

/// Bytes of the limit for each byte of room that deleted keys have beyond it.
const LIMIT_PER_DELETED: usize = 16;
