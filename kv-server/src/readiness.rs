//! Claims that a node may make to clients: that its state is the cluster's, and that it leads.

use kv_client::api::KvError;
use raft_node::Node;
use raft_node::life::{Decision, Wait};
use raft_node::status::{Phase, Role, Status};
use rpc_core::runtime::Instant;

use crate::machine::KvMachine;

/// Checks [`Node::has_data`]. Any other state says nothing about the cluster's keys, or about its users: an empty one has
/// authentication off. Clients repeat a request with one of these errors, at another node if they know one.
pub(crate) fn check_data(node: &Node<KvMachine>) -> Result<(), KvError> {
    if node.has_data() {
        return Ok(());
    }
    Err(match node.status().phase {
        Phase::Draining | Phase::Stopped(_) => KvError::Draining,
        Phase::Running if !matches!(node.decision(), Decision::Wait(_)) => {
            KvError::NotMember { phase: "it has not received the cluster's data yet".to_owned() }
        }
        phase => KvError::NotMember { phase: phase_text(node, &phase) },
    })
}

/// As [`check_data`], but waits until `deadline` while the data may be on its way.
pub(crate) async fn wait_for_data(node: &Node<KvMachine>, deadline: Instant) -> Result<(), KvError> {
    let is_decided = |status: &Status| status.cluster.is_none() || has_failed(status) || node.has_data();
    // After a timeout, the check names the reason.
    let _ = node.wait_for(is_decided, deadline).await;
    check_data(node)
}

/// Returns the status for clients and operators. Raft lets a leader that is cut off keep its role until it hears of a
/// later term. Here it is a follower without a leader, as in etcd, because the others may have elected one.
pub(crate) fn reported_status(node: &Node<KvMachine>) -> Status {
    let mut status = node.status();
    if status.role == Role::Leader && status.phase == Phase::Running && !status.is_ready() {
        status.role = Role::Follower;
        status.leader = None;
    }
    status
}

/// Returns the phase for people, or the cause of a wait that no phase names.
pub(crate) fn phase_text(node: &Node<KvMachine>, phase: &Phase) -> String {
    match node.decision() {
        Decision::Wait(Wait::Cluster | Wait::Founder | Wait::Founders(_)) => phase.to_string(),
        Decision::Wait(wait) if !matches!(phase, Phase::Draining | Phase::Stopped(_)) => wait.to_string(),
        _ => phase.to_string(),
    }
}

fn has_failed(status: &Status) -> bool {
    matches!(&status.phase, Phase::Stopped(reason) if reason.failure().is_some())
}
