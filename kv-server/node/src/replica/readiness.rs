//! Claims that a node may make to clients: that its state is the cluster's, that it leads, and that it can serve.

use kv_client_protocol::api::KvError;
use kv_server_machine::KvMachine;
use raft_node::startup::{Decision, Obstacle, Wait};
use raft_node::status::{Phase, Role, Status};
use raft_node::{Node, SERVING_LEVEL};
use rpc_core::runtime::Instant;

/// Checks [`Node::has_data`]. Any other state says nothing about the cluster's keys, or about its users: an empty one has
/// authentication off. Clients repeat a request with one of these errors, at another node if they know one.
pub(crate) fn check_data(node: &Node<KvMachine>) -> Result<(), KvError> {
    if node.has_data() {
        return Ok(());
    }
    Err(match node.status().phase {
        // Its process stays, so the operator must learn why.
        phase if node.condition().is_stop_unrecorded => KvError::NotMember { phase: phase.to_string() },
        Phase::Draining | Phase::Stopped(_) => KvError::Draining,
        Phase::Running if !matches!(node.decision(), Decision::Wait(_)) => {
            KvError::NotMember { phase: missing_data(node) }
        }
        phase => KvError::NotMember { phase: phase_text(node, &phase) },
    })
}

/// Returns what a running node without [`Node::has_data`] waits for.
fn missing_data(node: &Node<KvMachine>) -> String {
    if !node.has_old_format() {
        return "it has not received the cluster's data yet".to_owned();
    }
    let level = node.level();
    format!(
        "its data has format level {level}, and it serves once the cluster has switched to level {SERVING_LEVEL}. For that, \
         a majority must run, and no member that runs may hold a lower level or be older than 0.1.4; see the node's log"
    )
}

/// As [`check_data`], but waits until `deadline` while the data may be on its way.
pub(crate) async fn wait_for_data(node: &Node<KvMachine>, deadline: Instant) -> Result<(), KvError> {
    let is_decided = |status: &Status| status.cluster.is_none() || has_failed(status) || node.has_data();
    // After a timeout, the check names the reason.
    let _ = node.wait_for(is_decided, deadline).await;
    check_data(node)
}

/// Returns whether this node has applied the format level from which it serves. Below it, the node only replays its log and
/// raises the level, so work that does not pass the admission of a request must wait for this.
pub fn has_serving_level(node: &Node<KvMachine>) -> bool {
    node.level() >= SERVING_LEVEL
}

/// Checks that the node can pass requests on to the leader. Waits until `deadline` for a cluster that is about to begin, or to
/// raise its format level.
pub(crate) async fn wait_for_level(node: &Node<KvMachine>, deadline: Instant) -> Result<(), KvError> {
    // After a timeout, the check names the reason.
    let _ = node.wait_for(|status| has_serving_level(node) || has_failed(status), deadline).await;
    if has_serving_level(node) { Ok(()) } else { check_data(node) }
}

/// Returns the status for clients and operators. Raft lets a leader that is cut off keep its role until it hears of a
/// later term. Here it is a follower without a leader, as in etcd, because the others may have elected one.
pub(crate) fn reported_status(node: &Node<KvMachine>) -> Status {
    let mut status = node.status();
    let is_out_of_office = status.leader.is_none() || status.phase == Phase::Running && !status.is_ready();
    if status.role == Role::Leader && is_out_of_office {
        status.role = Role::Follower;
        status.leader = None;
    }
    status
}

/// Returns whether the node with this status can serve: it has a leader and the format level, keeps up with that leader's log,
/// and has no damage that waits for a repair.
pub(crate) fn is_ready(node: &Node<KvMachine>, status: &Status) -> bool {
    let condition = node.condition();
    status.is_ready()
        && has_serving_level(node)
        && status.last_log_index.unwrap_or_default() >= condition.due_index
        && condition.damaged_count == 0
}

/// Returns the reason if the node has stopped after a failure.
pub(crate) fn failure(node: &Node<KvMachine>) -> Option<String> {
    let Phase::Stopped(reason) = node.status().phase else { return None };
    reason.failure().map(str::to_owned)
}

/// Returns a sentence while the disk does not complete its syncs.
pub(crate) fn stall(node: &Node<KvMachine>) -> Option<String> {
    let seconds = node.condition().stalled_for?.as_secs();
    Some(format!("the disk is stalled: no sync has completed in time for {seconds} s"))
}

/// Returns the phase for people, or the cause of a wait that no phase names.
pub(crate) fn phase_text(node: &Node<KvMachine>, phase: &Phase) -> String {
    match node.decision() {
        Decision::Wait(Wait::Founders(absent))
            if matches!(phase, Phase::Forming { .. })
                && absent.iter().any(|it| it.obstacle == Obstacle::AwaitsRestore) =>
        {
            AWAITS_RESTORE.to_owned()
        }
        Decision::Wait(Wait::Founders(absent))
            if matches!(phase, Phase::Forming { .. })
                && absent.iter().all(|it| it.obstacle.yields_to_order()) =>
        {
            AWAITS_ORDER.to_owned()
        }
        Decision::Wait(Wait::Cluster | Wait::Founder | Wait::Founders(_)) => phase.to_string(),
        Decision::Wait(wait) if !matches!(phase, Phase::Draining | Phase::Stopped(_)) => wait.to_string(),
        _ => phase.to_string(),
    }
}

fn has_failed(status: &Status) -> bool {
    matches!(&status.phase, Phase::Stopped(reason) if reason.failure().is_some())
}

const AWAITS_RESTORE: &str = "waiting for restored data: complete `kv-server restore` or `recover`, or run \
                              `kv-server set-aside` to start empty. The node's log has the steps";
const AWAITS_ORDER: &str = "all members are empty, but an earlier cluster may have existed: mount their volumes, \
                            restore a backup, or run `kv-server start-over`. The node's log has the steps";
