//! Tests of clusters whose disks take long for each sync. The leader stays, and writes take as long as the
//! disks of a majority need.

use std::time::Duration;

use rpc_core::sim::sweep;

use crate::support::cluster::Cluster;
use crate::support::slow_disks::{SYNC_TIMES, keeps_writing};

#[test]
fn a_slow_follower_keeps_the_leader_while_the_other_one_is_down() {
    for sync_time in SYNC_TIMES {
        let (mut cluster, leader) = Cluster::three(2);
        let mut session = cluster.open(leader, 7);
        let [slow, down] = cluster.others(leader);
        cluster.slow_disk(slow, sync_time);
        cluster.crash(down);
        keeps_writing(&cluster, leader, &mut session, sync_time, Duration::from_secs(sweep::pick(10, 60)));
    }
}
