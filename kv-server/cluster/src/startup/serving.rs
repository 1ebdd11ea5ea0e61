//! Steps of a node when it first serves.

use std::time::Duration;

use raft_node::outcome::Consistency;
use raft_node::status::{Phase, Status};

use super::setup::StartupConfig;
use crate::server::Server;

/// Waits until the node serves, if anything depends on that, and takes the steps.
pub(super) async fn attend(startup: &StartupConfig, server: &Server) {
    let standing = &startup.standing;
    if !(startup.is_etcd || standing.is_forced || standing.is_cleaned_up) {
        return;
    }
    while !serves(startup, server).await {
        startup.runtime.sleep(PAUSE).await;
    }

    if standing.is_forced && server.node().status().members.len() > 1 {
        tracing::warn!("--force-new-cluster has removed no member, because the cluster has a quorum");
    }
    if let Err(error) = startup.data_dir.record_service(&startup.runtime, standing) {
        tracing::warn!(%error, "the data directory does not record that this node has served");
    }
    if standing.is_cleaned_up {
        tracing::warn!(
            "member/ was deleted, but this node is still a member, so it keeps its data, which is beside it"
        );
        startup.mark_data_dir();
    }
    startup.surroundings.serves();
}

/// Returns whether the node is a member, and a quorum confirms a read.
pub(super) async fn serves(startup: &StartupConfig, server: &Server) -> bool {
    let node = server.node();
    let deadline = startup.runtime.now() + ATTEMPT_TIME_MAX;
    let is_led = |status: &Status| status.phase == Phase::Running && status.leader.is_some();
    node.wait_for(is_led, deadline).await.is_ok()
        && !node.lacks_majority()
        && node.read(Consistency::Linearizable, deadline, |_| Ok(())).await.is_ok()
}

/// Time limit of one attempt to find the node ready.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(2);
/// Pause after an attempt that has failed.
const PAUSE: Duration = Duration::from_millis(20);
