//! Tests of members whose disks are older copies of themselves, as after a machine image was restored.

use rpc_core::sim::sweep;

use crate::support::cluster::Cluster;
use crate::support::old_copies::fork_and_return;

#[test]
fn a_member_keeps_those_writes_though_neither_log_reaches_back_to_the_other() {
    for seed in 180..sweep::pick(183, 192) {
        let mut cluster = Cluster::with(seed, 3, |config| {
            config.log.entries_max = 10;
            config.log.entries = 2;
        });
        cluster.start_all();
        let leader = cluster.leader();
        let mut session = cluster.open(leader, 7);
        for _ in 0..5 {
            cluster.add(leader, &mut session, 1);
        }
        fork_and_return(cluster, 40, [0, 3, 100][seed as usize % 3]);
    }
}
