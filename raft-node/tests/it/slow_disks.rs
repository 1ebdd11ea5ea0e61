//! Tests of clusters whose disks take long for each sync. The leader stays, and writes take as long as the
//! disks of a majority need.

use std::time::Duration;

use raft_node::MemberChange;
use raft_node::config::SYNC_TIME_MAX;
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE};
use crate::support::slow_disks::{SYNC_TIMES, keeps_writing};

#[test]
fn followers_with_busy_disks_keep_their_leader() {
    slow_followers(SYNC_TIMES[0]);
}

#[test]
fn followers_with_failing_disks_keep_their_leader() {
    slow_followers(SYNC_TIMES[1]);
}

#[test]
fn followers_with_the_slowest_disks_keep_their_leader() {
    slow_followers(SYNC_TIMES[2]);
}

fn slow_followers(sync_time: Duration) {
    let (cluster, leader) = Cluster::three(1);
    let mut session = cluster.open(leader, 7);
    for follower in cluster.others::<2>(leader) {
        cluster.slow_disk(follower, sync_time);
    }
    keeps_writing(&cluster, leader, &mut session, sync_time, Duration::from_secs(sweep::pick(15, 300)));
}

#[test]
fn one_slow_disk_delays_no_write() {
    for number in [1, 2, 3] {
        let (cluster, leader) = Cluster::three(3);
        let mut session = cluster.open(leader, 7);
        cluster.slow_disk(number, SYNC_TIME_MAX);
        let soon = Duration::from_millis(20);
        keeps_writing(&cluster, leader, &mut session, soon, Duration::from_secs(sweep::pick(5, 20)));
    }
}

#[test]
fn a_leader_is_elected_although_every_vote_takes_long_to_sync() {
    for seed in sweep::cases(0..8) {
        let (mut cluster, leader) = Cluster::three(seed);
        let mut session = cluster.open(leader, 7);
        for number in cluster.numbers() {
            cluster.slow_disk(number, SYNC_TIME_MAX);
        }
        cluster.add(leader, &mut session, 1);
        cluster.crash(leader);
        let lost = cluster.world.now();
        let next = cluster.leader();
        let took = cluster.world.now() - lost;
        assert!(took < SYNC_TIME_MAX * 4, "seed {seed}: no leader for {took:?}");
        assert_eq!(cluster.add(next, &mut session, 1), 2);
    }
}

#[test]
fn a_new_leader_removes_a_member_while_its_first_entry_is_still_being_synced() {
    let (mut cluster, leader) = Cluster::three(4);
    cluster.open(leader, 7);
    for number in cluster.numbers() {
        cluster.slow_disk(number, SYNC_TIMES[1]);
    }
    cluster.crash(leader);
    let next = cluster.leader();
    assert_eq!(cluster.change(next, MemberChange::Remove { id: leader }, PATIENCE), Ok(leader));
}

#[test]
fn a_leader_with_a_stalled_disk_hands_over_and_still_forwards_writes() {
    for seed in sweep::cases(0..6) {
        let (cluster, leader) = Cluster::three(seed);
        let asked = cluster.numbers()[seed as usize % 3];
        let mut session = cluster.open(leader, 7);
        cluster.stall_disk(leader, true);

        let begun = cluster.world.now();
        while cluster.world.now() - begun < Duration::from_secs(5) {
            let called = cluster.world.now();
            for number in [leader, asked] {
                cluster.add(number, &mut session, 1);
            }
            let took = cluster.world.now() - called;
            assert!(took < Duration::from_millis(300), "seed {seed}: writes paused for {took:?}");
            cluster.pass(Duration::from_millis(sweep::pick(100, 10)));
        }
        let successor = cluster.status(cluster.other_than(leader)).leader.unwrap().id;
        assert_ne!(successor, leader, "seed {seed}");
        assert!(!cluster.status(leader).is_ready(), "seed {seed}");

        cluster.stall_disk(leader, false);
        cluster.until("the node is ready again", |cluster| cluster.status(leader).is_ready());
        cluster.agree();
    }
}
