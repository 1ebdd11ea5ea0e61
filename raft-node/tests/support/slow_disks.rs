//! Helpers of the tests in `slow_disks`.

use std::time::Duration;

use raft_node::config::SYNC_TIME_MAX;
use raft_node::status::Role;

use crate::support::cluster::{Cluster, Session};

/// Sync times of a disk that is busy, of one that is about to fail, and the longest supported one.
pub(crate) const SYNC_TIMES: [Duration; 3] =
    [Duration::from_millis(20), Duration::from_millis(400), SYNC_TIME_MAX];
/// Time of a write besides syncs.
const REST: Duration = Duration::from_millis(5);

/// Writes through the leader, once per second for this time. Each write may wait for one sync that began
/// before it, and for its own. The leader must stay in its term.
pub(crate) fn keeps_writing(
    cluster: &Cluster,
    leader: u64,
    session: &mut Session,
    sync_time: Duration,
    lasts: Duration,
) {
    let term = cluster.status(leader).vote.term;
    let begun = cluster.world.now();
    while cluster.world.now() - begun < lasts {
        let called = cluster.world.now();
        cluster.add(leader, session, 1);
        let took = cluster.world.now() - called;
        assert!(took <= sync_time * 2 + REST, "syncs of {sync_time:?}: a write took {took:?}");
        cluster.pass(Duration::from_secs(1));
    }
    let status = cluster.status(leader);
    assert_eq!((status.role, status.vote.term), (Role::Leader, term), "syncs of {sync_time:?}");
}
