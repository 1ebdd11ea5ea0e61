//! Tests of nodes that are so far behind that they need a snapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rpc_core::driver::fault::LinkPolicy;

use crate::support::cluster::Cluster;
use crate::support::snapshots::purged;

/// A restart ends all calls to the same address, so the member must return at another one.
#[test]
fn a_late_answer_to_a_snapshot_does_not_count_after_the_member_has_lost_it() {
    let (mut cluster, leader) = Cluster::started(91, 3, |config| {
        config.log.entries_max = 40;
        config.log.entries = 10;
    });
    let mut session = cluster.open(leader, 7);
    let member = cluster.other_than(leader);
    let copy = cluster.copy_disk(member);
    cluster.start(member);
    for _ in 0..5 {
        cluster.add(leader, &mut session, 1);
    }
    cluster.agree();
    cluster.crash(member);
    for _ in 0..120 {
        cluster.add_row(leader, &mut session, "x");
    }
    cluster.until("the log is purged", |cluster| purged(&cluster.status(leader)) >= 50);

    let is_installing = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&is_installing);
    cluster.world.print_trace(move |line| {
        seen.fetch_or(line.contains("install snapshot"), Ordering::Relaxed);
    });
    cluster.slow_disk(member, Duration::from_millis(20));
    cluster.start(member);
    cluster.until("the installation begins", |_| is_installing.load(Ordering::Relaxed));
    let late = LinkPolicy { delay_min_us: 3_000_000, delay_max_us: 3_000_000, ..LinkPolicy::default() };
    cluster.world.set_link(member, leader, late);
    cluster.until("the snapshot is installed", |cluster| purged(&cluster.status(member)) >= 50);
    cluster.pass(Duration::from_millis(10));

    cluster.moved.insert(member);
    cluster.crash(member);
    cluster.link(member, leader, Duration::from_millis(5));
    cluster.restart_with(member, copy);
    let end = cluster.world.now() + Duration::from_secs(4);
    while cluster.world.now() < end {
        let status = cluster.status(leader);
        let matched = status.members.iter().find(|it| it.id == member).and_then(|it| it.matched);
        let applied = cluster.status(member).applied.map(|place| place.index);
        assert!(matched < Some(50) || applied >= Some(50), "matched {matched:?}, but applied {applied:?}");
        cluster.pass(Duration::from_millis(2));
    }
    cluster.agree();
}
