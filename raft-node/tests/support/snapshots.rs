//! Helpers of the tests in `snapshots`.

use raft_node::status::Status;

pub(crate) fn purged(status: &Status) -> u64 {
    status.purged.map_or(0, |place| place.index)
}
