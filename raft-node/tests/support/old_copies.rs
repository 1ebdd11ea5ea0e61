//! Helpers of the tests in `old_copies`.

use std::time::Duration;

use raft_node::status::{Phase, StopReason};

use crate::support::cluster::Cluster;

/// Puts copies back on the nodes 1 and 2 after `lost_count` writes, and lets them make `count` others before node 3
/// returns. It must stop. The counter is 5 at first.
pub(crate) fn fork_and_return(mut cluster: Cluster, lost_count: u64, count: u64) {
    let copies = [1, 2].map(|number| (number, cluster.copy_disk(number)));
    cluster.crash(3);
    let write = |cluster: &Cluster, amount, count| {
        let leader = cluster.leader();
        let mut session = cluster.open(leader, 8);
        for _ in 0..count {
            cluster.add(leader, &mut session, amount);
        }
        cluster.pass(Duration::from_secs(2));
    };
    cluster.start_all();
    write(&cluster, 100, lost_count);

    cluster.crash_all();
    for (number, copy) in copies {
        cluster.give_disk(number, copy);
        cluster.start(number);
    }
    write(&cluster, 1, count);
    cluster.start(3);
    cluster.until("it stops", |cluster| {
        matches!(&cluster.status(3).phase, Phase::Stopped(StopReason::Foreign(why)) if why.contains("put back"))
    });

    cluster.crash(3);
    let leader = cluster.leader();
    let mut session = cluster.open(leader, 9);
    assert_eq!(cluster.add(leader, &mut session, 0), 5 + count);
}
