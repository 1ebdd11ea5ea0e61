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
        // The last minutes of the history have a budget of their own.
        let retained = || {
            let history = node.history_use();
            history.budget.map_or(0, |budget| budget.memory_max.min(history.memory_size)) as usize
        };
        let size = node.index_size();
        self.size_max().filter(|&max| size > max && size - max > retained())
    }
}
