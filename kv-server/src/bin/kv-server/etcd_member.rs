//! Messages of a node that runs as `etcd`. Its operator has `etcdctl`, and scripts wait for etcd's words.

use std::time::Duration;

use kv_server::server::Server;
use raft_node::outcome::Consistency;
use raft_node::status::{Phase, Status};
use rpc_core::runtime::Runtime;

use crate::exit::Exit;
use crate::{notify, output};

/// Time limit of one attempt to find the node ready.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(2);
/// Pause after an attempt that has failed.
const PAUSE: Duration = Duration::from_millis(20);
/// Time for which the cluster must refuse an empty node before it gives up. A member that has not yet heard of a
/// removal refuses it for a moment.
const REFUSAL_TIME: Duration = Duration::from_secs(3);
/// Time after which a node that waits to be added says what may be wrong.
const JOINING_TIME: Duration = Duration::from_secs(10);

/// Node that runs as `etcd`.
#[derive(Clone)]
pub(crate) struct EtcdMember {
    /// Command that adds this node to its cluster.
    pub(crate) adding: String,
}

impl EtcdMember {
    /// Reports to the log and to systemd when the node serves, and to standard error if nobody takes it in.
    pub(crate) fn report(&self, runtime: &Runtime, server: &Server) {
        let (clock, node) = (runtime.clone(), server.clone());
        runtime.spawn("ready", async move {
            while !serves(&clock, &node).await {
                clock.sleep(PAUSE).await;
            }
            tracing::info!("ready to serve client requests");
            notify::ready();
        });
        let clock = runtime.clone();
        let node = server.clone();
        let adding = self.adding.clone();
        runtime.spawn("joining", async move {
            clock.sleep(JOINING_TIME).await;
            if node.node().status().phase == Phase::Joining {
                output::tell(&format!(
                    "no member has taken this node in yet. Check that its peer port is open for UDP, that it has \
                     the cluster's key, and that it was added with: {adding}"
                ));
            }
        });
    }

    /// Completes if the folder is empty and the cluster knows this member. The process then ends as etcd does, so
    /// that its supervisor shows a failure.
    pub(crate) async fn lost(&self, runtime: &Runtime, server: &Server) -> Exit {
        loop {
            server.refused().await;
            runtime.sleep(REFUSAL_TIME).await;
            if matches!(server.node().status().phase, Phase::Replaced { .. }) {
                return Exit::Fatal(format!(
                    "this node's data is lost: its folder is empty, and the cluster knows it. {}",
                    self.replacement()
                ));
            }
        }
    }

    /// Returns how to replace this member.
    pub(crate) fn replacement(&self) -> String {
        format!(
            "To replace it, type these commands, and start it with an empty folder and \
             --initial-cluster-state existing:\n  etcdctl member remove ID\n  {}",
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
