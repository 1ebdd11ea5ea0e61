//! Facts about the cluster that only HTTP ports need, for their snapshots and events.

use std::time::Duration;

use raft_node::status::Status;
use rpc_core::runtime::Runtime;

use crate::machine::levels::LEVEL_LARGE;
use crate::service::Running;

impl Running {
    /// Returns whether the node has no leader, and finds none in the time of an election.
    pub(in crate::service) async fn is_alone(&self, runtime: &Runtime) -> bool {
        let node = &self.node;
        let is_led = |status: &Status| status.is_ready() && node.hears_leader();
        node.wait_for(is_led, runtime.now() + ELECTION_TIME).await.is_err()
    }

    /// Returns whether the HTTP ports of all members know ids of events that name the cluster.
    pub(crate) fn names_event_clusters(&self) -> bool {
        self.node.level() >= LEVEL_LARGE
    }
}

pub(in crate::service) const ELECTION_TIME: Duration = Duration::from_secs(1);
