//! Notice that this node was removed from its cluster. The cluster does not tell the node, which only hears
//! no leader any more, so it asks the other members.

use std::sync::Arc;
use std::time::Duration;

use kv_client::api::{Role, Status};
use kv_client::{Client, SystemNames};
use kv_server::server::Server;
use raft_node::status::{self, Phase};
use rpc_core::driver::udp::UdpSocket;
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;

use crate::output;

/// Prints to standard error, regardless of the log filter, that this node was removed, and `command`, which
/// takes it back. Tells the HTTP port too. Without `command`, prints nothing: a node in a cluster with a size logs the
/// leader's reason instead.
pub(crate) fn explain_removal(
    runtime: &Runtime,
    server: Server,
    security: Security,
    command: Option<String>,
) {
    let clock = runtime.clone();
    runtime.spawn("removal", async move {
        let mut is_logged = false;
        loop {
            clock.sleep(INTERVAL).await;
            let status = server.node().status();
            let is_alone = status.phase == Phase::Running && status.leader.is_none();
            if is_alone && !is_logged && is_removed(&clock, &security, &status).await {
                if let Some(command) = &command {
                    output::tell(&format!(
                        "this node was removed from the cluster, and serves nothing. \
                         Stop it, or take it back:\n  {command}"
                    ));
                }
                is_logged = true;
            }
            is_logged &= is_alone;
            server.tell_removed(is_logged);
        }
    });
}

/// Returns whether the leader of the node's cluster no longer lists the node. Without a leader, this is
/// unknown.
async fn is_removed(runtime: &Runtime, security: &Security, node: &status::Status) -> bool {
    let Ok(socket) = UdpSocket::any() else { return false };
    let peer = Peer::builder(runtime.clone()).security(security.clone()).start(socket);
    let Ok(peer) = peer else { return false };
    let client = Client::builder(runtime.clone(), peer.clone()).resolver(Arc::new(SystemNames)).build();
    let leader = leader(&client, node).await.filter(|leader| leader.cluster == node.cluster);
    peer.close().await;
    let own = (node.id, node.incarnation);
    leader.is_some_and(|it| !it.members.iter().any(|member| (member.id, member.incarnation) == own))
}

/// Returns the status of the leader that a quorum follows, if `node` knows that member.
async fn leader(client: &Client, node: &status::Status) -> Option<Status> {
    for member in node.members.iter().filter(|member| member.id != node.id) {
        let addresses = client.addresses(&member.address).await.unwrap_or_default();
        let Some(address) = addresses.first() else { continue };
        let status = client.node(*address).status().timeout(ANSWER_TIMEOUT).once().await;
        if let Ok(status) = status
            && status.role == Role::Leader
            && status.ready
        {
            return Some(status);
        }
    }
    None
}

/// Time between two checks. An election is over by then.
const INTERVAL: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
