//! Proposals of the commands that have no session.

use kv_client_protocol::api::KvError;
use kv_server_machine::KvMachine;
use kv_server_machine::native_txn::TransactionAnswer;
use kv_server_machine::standby::{Command, Outcome};
use kv_server_node::replica::proposal::settled;
use raft_node::Node;
use rpc_core::runtime::Instant;

/// Proposes a command, and returns its outcome.
pub(super) async fn propose(
    node: &Node<KvMachine>,
    command: &Command,
    deadline: Instant,
) -> Result<Outcome, KvError> {
    let command = command.encode().map_err(|error| KvError::Disk { reason: error.to_string() })?;
    match TransactionAnswer::decode(&settled(node.submit(command, deadline).await, node)?.detail) {
        Some(TransactionAnswer::Followed(outcome)) => Ok(outcome),
        _ => Err(KvError::Unknown),
    }
}
