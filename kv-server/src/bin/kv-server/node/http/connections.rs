//! The port's share of the file descriptors. Clients get only what the storage and all other listeners cannot need.

use kv_http::Config;
use raft_node::disk::real::journal_descriptors;

use crate::node::descriptors::{CONNECTIONS_MAX, raise_limit};
use crate::process::workers;

const CONNECTIONS_MIN: u64 = 16;
/// Descriptors for the runtimes of consensus and of the first worker, sled, the disk readers, snapshots, and the connections that the node opens itself.
const OWN_COUNT: u64 = 96;

/// Returns the maximum number of connections of the HTTP port.
pub(super) fn count_max(port: &Config, has_peer_port: bool, worker_count: usize) -> usize {
    let limit = raise_limit();
    let peer_port = if has_peer_port { kv_http::peers::DESCRIPTORS_MAX } else { 0 };
    let listeners = (kv_http::further_descriptors(port) + peer_port) as u64;

    let further_workers = (worker_count as u64 - 1) * workers::DESCRIPTOR_COUNT;
    let left = limit.saturating_sub(OWN_COUNT + further_workers + journal_descriptors() + listeners);
    if left < CONNECTIONS_MIN {
        tracing::warn!(limit, "this process may open too few files: raise `ulimit -n` to at least 1024");
    }
    left.clamp(CONNECTIONS_MIN, CONNECTIONS_MAX) as usize
}
