//! Facts about the cluster that only HTTP ports need, for their snapshots.

use std::time::Duration;

use raft_node::status::Status;
use rpc_core::runtime::Runtime;

use crate::service::Running;

impl Running {
    /// Returns whether the node has no leader, and finds none in the time of an election. A node that only lags behind its
    /// leader is not alone: it can wait for the newest state.
    pub(in crate::service) async fn is_alone(&self, runtime: &Runtime) -> bool {
        self.node.wait_for(Status::is_ready, runtime.now() + ELECTION_TIME).await.is_err()
    }
}

pub(in crate::service) const ELECTION_TIME: Duration = Duration::from_secs(1);
