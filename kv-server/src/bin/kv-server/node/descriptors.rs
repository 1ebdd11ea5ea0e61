//! The limit of file descriptors, and the workers' share of it.

use std::num::NonZeroUsize;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::process::workers;

/// Maximum number of connections of the HTTP port.
pub(super) const CONNECTIONS_MAX: u64 = 8_192;
/// Limit that the process asks for. It is enough for all connections.
const LIMIT_WANTED: u64 = CONNECTIONS_MAX + 1_024;

/// Returns the `wanted` number of workers, or fewer if they would take more than a quarter of the descriptors.
pub(super) fn affordable_workers(wanted: NonZeroUsize) -> NonZeroUsize {
    let affordable = NonZeroUsize::new((raise_limit() / 4 / workers::DESCRIPTOR_COUNT) as usize);
    let count = wanted.min(affordable.unwrap_or(NonZeroUsize::MIN));
    if count < wanted {
        tracing::warn!(threads = count, wanted, "fewer threads, because `ulimit -n` is low");
    }
    count
}

/// Returns the number of files that the process may open. It is usually 1,024 until the process asks for more.
pub(super) fn raise_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(LIMIT_WANTED).min(LIMIT_WANTED);
    let present = limit.current.unwrap_or(u64::MAX);
    let is_raised =
        present < wanted && setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }).is_ok();
    if is_raised { wanted } else { present }
}
