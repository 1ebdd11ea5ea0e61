//! Tests of nodes that are so far behind that they need a snapshot.

use std::time::Duration;

use rpc_core::driver::fault::LinkPolicy;

use crate::support::cluster::Cluster;
use crate::support::snapshots::purged;

#[test]
fn a_node_behind_the_purged_log_gets_a_snapshot_in_parts_over_lossy_links() {
    let (mut cluster, leader) = Cluster::started(90, 3, |config| {
        config.log.entries_max = 200;
        config.log.entries = 10;
    });
    let mut session = cluster.open(leader, 7);
    let behind = cluster.other_than(leader);
    cluster.crash(behind);
    // Half a megabyte of rows, which is more than a window of parts.
    for number in 0..600u64 {
        cluster.add_row(leader, &mut session, &format!("{number:04}{}", "x".repeat(900)));
    }
    cluster.until("the log is purged", |cluster| purged(&cluster.status(leader)) > 300);
    let bad = LinkPolicy {
        loss: 20_000,
        duplicate: 20_000,
        delay_min_us: 500,
        delay_max_us: 5_000,
        ..LinkPolicy::default()
    };
    cluster.world.set_default_link(bad);
    cluster.start(behind);
    cluster.until("the snapshot is installed", |cluster| cluster.status(behind).snapshot.is_some());
    cluster.agree();
    assert_eq!(cluster.add(behind, &mut session, 1), 1);
    // The installed snapshot must survive a power cut.
    cluster.restart(behind);
    cluster.agree();
    cluster.pass(Duration::from_secs(1));
}
