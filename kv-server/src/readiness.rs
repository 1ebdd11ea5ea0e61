//! Claims that a node may make to clients: that its state is the cluster's, and that it leads.

use kv_client::api::KvError;
use raft_node::Node;
use raft_node::config::CONFIGURED_ID_MAX;
use raft_node::status::{Phase, Role, Status};
use rpc_core::runtime::Instant;

use crate::machine::KvMachine;

/// Returns whether the node has applied the entry that made it a member, and has not stopped with a failure. Any other
/// state says nothing about the cluster's keys, or about its users: an empty one has authentication off.
pub(crate) fn has_data(node: &Node<KvMachine>) -> bool {
    let status = node.status();
    // Before the first entry is applied, the roster shows the membership in the log.
    if status.applied.is_none() || has_failed(&status) {
        return false;
    }
    // A founder is a member from the first entry on.
    status.id <= CONFIGURED_ID_MAX || node.roster().of_node(status.id).is_some()
}

/// Checks [`has_data`]. Clients repeat a request with one of these errors, at another node if they know one.
pub(crate) fn check_data(node: &Node<KvMachine>) -> Result<(), KvError> {
    if has_data(node) {
        return Ok(());
    }
    Err(match node.status().phase {
        Phase::Draining | Phase::Stopped(_) => KvError::Draining,
        Phase::Running => {
            KvError::NotMember { phase: "it has not received the cluster's data yet".to_owned() }
        }
        phase => KvError::NotMember { phase: phase.to_string() },
    })
}

/// As [`check_data`], but waits until `deadline` while the data may be on its way.
pub(crate) async fn wait_for_data(node: &Node<KvMachine>, deadline: Instant) -> Result<(), KvError> {
    let is_decided = |status: &Status| status.cluster.is_none() || has_failed(status) || has_data(node);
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

fn has_failed(status: &Status) -> bool {
    matches!(&status.phase, Phase::Stopped(reason) if reason.failure().is_some())
}
