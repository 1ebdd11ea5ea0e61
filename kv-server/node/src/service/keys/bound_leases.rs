//! Leases that belong to one key, as `put --ttl` makes them. They end when they have lost it.
//!
//! The state machine knows such a lease by its id, which a node chooses here.

use kv_client_protocol::api::{KvError, TxnOptions};
use kv_server_machine::{KvMachine, lease};
use raft_node::Node;
use rpc_core::runtime::Runtime;

/// Returns the options of a transaction whose new lease belongs to one key.
pub(super) fn options(runtime: &Runtime, node: &Node<KvMachine>) -> Result<TxnOptions, KvError> {
    let ids = lease::BOUND;
    loop {
        let id = ids.start + runtime.random_u64() % (ids.end - ids.start);
        let found = node.look(|rows, _| lease::find(rows, id));
        if found.map_err(|error| KvError::Disk { reason: error.to_string() })?.is_none() {
            return Ok(TxnOptions { lease: Some(id), ..TxnOptions::default() });
        }
    }
}
