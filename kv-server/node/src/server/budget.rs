//! Start of a node's memory budget.

use std::sync::Arc;

use raft_node::StartError;
use raft_node::host::IndexTooLarge;
use rpc_core::driver::usage::Usage;

use super::Server;
use crate::memory::{Shares, mebibytes_for};
use crate::replica::memory_budget::keeper::Keeper;

impl Server {
    /// Starts the keeper on a worker, because it may wait for the disk.
    pub(super) fn keep_budget(&self, shares: Shares, usage: Option<fn() -> Option<Usage>>) {
        let runtime = self.service.workers.runtime();
        let keeper = Keeper {
            runtime: runtime.clone(),
            node: self.node.clone(),
            peer: self.peer.clone(),
            budget: Arc::clone(&self.service.memory),
            shares,
            usage,
        };
        runtime.spawn("memory budget", keeper.run());
    }
}

/// Names the memory that the node needs, if it has too little for its data. Returns other errors as they are.
pub(super) fn explain_shortage(error: StartError) -> StartError {
    if let StartError::Disk(cause) = &error
        && let Some(IndexTooLarge { size }) = cause.get_ref().and_then(|cause| cause.downcast_ref())
    {
        let needed = mebibytes_for(*size as u64);
        return StartError::Config(format!(
            "the keys do not fit into the memory of this node: it needs {needed} MiB"
        ));
    }
    error
}

#[cfg(test)]
mod tests;
