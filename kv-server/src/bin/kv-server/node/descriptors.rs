//! Budget of the file descriptors. Clients get only what the storage and all other listeners cannot need.

use std::num::NonZeroUsize;

use kv_http::Config;
use raft_node::disk::real::journal_descriptors;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::process::workers;

/// Bounds of the number of connections.
const CONNECTIONS_MAX: u64 = 8_192;
const CONNECTIONS_MIN: u64 = 16;
/// Limit that the process asks for. It is enough for all connections.
const LIMIT_WANTED: u64 = CONNECTIONS_MAX + 1_024;
/// Descriptors for the runtimes of consensus and of the first worker, sled, the disk readers, snapshots, and the connections that the node opens itself.
const OWN_COUNT: u64 = 96;

/// Returns the `wanted` number of workers, or fewer if they would take more than a quarter of the descriptors.
pub(super) fn affordable_workers(wanted: NonZeroUsize) -> NonZeroUsize {
    let affordable = NonZeroUsize::new((raise_limit() / 4 / workers::DESCRIPTOR_COUNT) as usize);
    wanted.min(affordable.unwrap_or(NonZeroUsize::MIN))
}

/// Returns the maximum number of connections of the HTTP port.
pub(super) fn for_connections(port: &Config, has_peer_port: bool, worker_count: usize) -> usize {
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

/// Returns the number of files that the process may open. It is usually 1,024 until the process asks for more.
fn raise_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(LIMIT_WANTED).min(LIMIT_WANTED);
    let present = limit.current.unwrap_or(u64::MAX);
    let is_raised =
        present < wanted && setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }).is_ok();
    if is_raised { wanted } else { present }
}
