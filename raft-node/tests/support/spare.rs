//! Helpers of the tests in `spare`.

use std::time::Duration;

use crate::support::cluster::{Cluster, Session};

pub(crate) const MS: Duration = Duration::from_millis(1);
/// Pause of a spare follower with the default timers.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);

/// Returns a cluster that has been busy, a session, and its leader, its fast follower and its spare one.
pub(crate) fn busy() -> (Cluster, Session, [u64; 3]) {
    let (cluster, leader) = Cluster::three(1);
    let mut session = cluster.open(leader, 7);
    let [fast, spare] = cluster.others(leader);
    for (number, sync_time) in [(leader, MS / 10), (fast, MS / 10), (spare, MS)] {
        cluster.slow_disk(number, sync_time);
    }
    write(&cluster, leader, &mut session, 100);
    (cluster, session, [leader, fast, spare])
}

/// Writes `count` times, one after the other. Returns the time of each write.
pub(crate) fn write(cluster: &Cluster, leader: u64, session: &mut Session, count: usize) -> Vec<Duration> {
    let timed = |_| {
        let begun = cluster.world.now();
        cluster.add(leader, session, 1);
        cluster.world.now() - begun
    };
    (0..count).map(timed).collect()
}
