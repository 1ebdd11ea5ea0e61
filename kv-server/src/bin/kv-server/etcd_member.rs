//! Messages of a node that runs as `etcd`. Its operator has `etcdctl`, and scripts wait for etcd's words.

use std::time::Duration;

use kv_server::server::Server;
use raft_node::outcome::Consistency;
use raft_node::status::{Phase, Status};
use rpc_core::runtime::Runtime;

use crate::notify;

/// Time limit of one attempt to find the node ready.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(2);
/// Pause after an attempt that has failed.
const PAUSE: Duration = Duration::from_millis(20);

/// Node that runs as `etcd`.
#[derive(Clone)]
pub(crate) struct EtcdMember {
    /// Command that adds this node to its cluster.
    pub(crate) adding: String,
}

impl EtcdMember {
    /// Reports to the log and to systemd when the node serves.
    pub(crate) fn report(&self, runtime: &Runtime, server: &Server) {
        let (clock, node) = (runtime.clone(), server.clone());
        runtime.spawn("ready", async move {
            while !serves(&clock, &node).await {
                clock.sleep(PAUSE).await;
            }
            tracing::info!("ready to serve client requests");
            notify::ready();
        });
    }

    /// Returns how to replace this member, whose id may be known.
    pub(crate) fn replacement(&self, id: Option<u64>) -> String {
        // etcd's API has no id 0, and shows another one for that member.
        let id = id.filter(|id| *id > 0).map_or_else(|| "ID".to_owned(), |id| format!("{id:x}"));
        format!(
            "To replace it, type these commands at another member, and start it with an empty folder and \
             --initial-cluster-state existing:\n  etcdctl member remove {id}\n  {}",
            self.adding
        )
    }
}

/// Returns whether the node is a member, and a quorum confirms a read.
async fn serves(runtime: &Runtime, server: &Server) -> bool {
    let (node, deadline) = (server.node(), runtime.now() + ATTEMPT_TIME_MAX);
    let is_led = |status: &Status| status.phase == Phase::Running && status.leader.is_some();
    node.wait_for(is_led, deadline).await.is_ok()
        && node.read(Consistency::Linearizable, deadline, |_| Ok(())).await.is_ok()
}
