//! Estimate of the memory that a copy of the source needs.

use kv_server_machine::standby::KeyTotals;

use super::replicator::Replicator;

/// Returns about the size in bytes of the index of these keys.
pub(super) fn index_size(keys: KeyTotals) -> u64 {
    raft_node::mvcc::index_size_of(keys.count as usize, keys.size as usize) as u64
}

/// Returns a sentence if this node has too little memory for these keys.
pub(super) fn memory_shortage(replicator: &Replicator, keys: KeyTotals) -> Option<String> {
    let needed = index_size(keys);
    let max = replicator.memory.keys_max().filter(|max| needed > *max)?;
    Some(format!(
        "the keys need about {} MiB of memory, and this node has {} MiB for them: start the nodes with more --memory",
        needed.div_ceil(1 << 20),
        max >> 20
    ))
}
