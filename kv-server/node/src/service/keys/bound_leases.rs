//! Leases that belong to one key, as `put --ttl` makes them. They end when they have lost it.
//!
//! The state machine knows such a lease by its id, which a node chooses here.

use kv_client_protocol::api::{KvError, Terms};
use kv_server_machine::{KvMachine, lease};
use raft_node::Node;
use rpc_core::runtime::Runtime;

/// Returns the terms of a transaction whose new lease belongs to one key.
pub(super) fn terms(runtime: &Runtime, node: &Node<KvMachine>) -> Result<Terms, KvError> {
    let ids = lease::BOUND;
    loop {
        let id = ids.start + runtime.random_u64() % (ids.end - ids.start);
        let found = node.look(|rows, _| lease::find(rows, id));
        if found.map_err(|error| KvError::Disk { reason: error.to_string() })?.is_none() {
            return Ok(Terms { lease: Some(id), ..Terms::default() });
        }
    }
}
