//! Requests of load balancers and operators: health and metrics.

mod probes;

use std::time::Duration;

use hyper::StatusCode;
use kv_server_node::types::Error;

use crate::request::gateway::Gateway;
use crate::request::reply::{self, HttpReply, Type};

/// Returns whether a path belongs to this module.
pub(crate) fn has(path: &str) -> bool {
    path == "/metrics" || probes::has(path)
}

/// Serves a request for health or metrics. `query` is the text after the `?`.
pub(crate) async fn serve(gateway: &Gateway, path: &str, query: Option<&str>) -> HttpReply {
    if probes::has(path) { probes::serve(gateway, path, query).await } else { metrics(gateway) }
}

/// Returns why the process or its disk does not work.
async fn dead(gateway: &Gateway) -> Option<String> {
    match gateway.node.health().await {
        Ok(health) if health.healthy => None,
        Ok(health) => Some(health.reason.unwrap_or_else(|| "the node has failed".to_owned())),
        Err(refusal) => Some(refusal.to_string()),
    }
}

/// Returns why the node cannot serve requests.
pub(crate) async fn unready(gateway: &Gateway) -> Option<String> {
    if let Some(stall) = gateway.node.disk_stall() {
        return Some(stall);
    }
    match gateway.status().await {
        Ok(status) if status.ready || status.phase == "running" => unread(gateway, status.ready).await,
        Ok(status) if status.leader.is_none() => Some("no leader is known".to_owned()),
        Ok(status) => Some(status.phase),
        Err(refusal) => Some(refusal.to_string()),
    }
}

/// Returns why no read is possible. A leader that has lost its quorum still takes itself for the leader.
async fn unread(gateway: &Gateway, mut is_ready: bool) -> Option<String> {
    let served = async {
        // A standby must stay in service when its source is lost, because that is when it is needed.
        if gateway.node.follow_status(false).await?.following.is_none() {
            gateway.present().await?;
        }
        // For a node that was removed or is cut off, another member has answered. On a busy machine, a member
        // may hear from its leader late.
        while !is_ready {
            gateway.runtime.sleep(READY_PAUSE).await;
            is_ready = gateway.status().await?.ready;
        }
        Ok::<_, Error>(())
    };
    match gateway.runtime.timeout(READ_TIME_MAX, served).await {
        Ok(Ok(())) => None,
        Ok(Err(refusal)) => Some(refusal.to_string()),
        Err(_) if is_ready => Some(format!("no read was answered within {READ_TIME_MAX:?}")),
        Err(_) => Some("no leader serves this node: it must be a member, and a majority must run".to_owned()),
    }
}

/// Time in which a node that can serve answers a read.
const READ_TIME_MAX: Duration = Duration::from_secs(2);
/// Time between two looks at a node that hears from no leader.
const READY_PAUSE: Duration = Duration::from_millis(200);

fn metrics(gateway: &Gateway) -> HttpReply {
    let node = gateway.node.metrics();
    reply::whole(
        StatusCode::OK,
        Type::Metrics,
        gateway.traffic.text(node, gateway.watches(), gateway.budget.used()),
    )
}
