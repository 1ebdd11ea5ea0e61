//! Tests of reads that witnesses confirm.

use std::time::Duration;

use raft_node::MemberChange;
use raft_node::outcome::Consistency;
use rpc_core::driver::fault::LinkPolicy;

use crate::support::cluster::{Cluster, PATIENCE, Session};
use crate::support::reads::read;

/// Time of a message in one direction.
const WAY: Duration = Duration::from_millis(2);

/// Returns a cluster whose counter is 1, with its leader.
fn started(seed: u64, count: u64) -> (Cluster, u64, Session) {
    let mut cluster = Cluster::new(seed, count);
    cluster.start_all();
    let leader = cluster.leader();
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 1);
    for other in cluster.numbers().into_iter().filter(|other| *other != leader) {
        cluster.link(leader, other, WAY);
    }
    cluster.pass(Duration::from_secs(2));
    for number in cluster.numbers() {
        // A node's first call also takes an introduction.
        timed_read(&cluster, number);
    }
    (cluster, leader, session)
}

/// Returns the counter at a node, and the number of whole round trips that the read took.
fn timed_read(cluster: &Cluster, number: u64) -> (u64, u128) {
    let began = cluster.world.now();
    let value = read(cluster, number, Consistency::Linearizable, PATIENCE).expect("the read is served").value;
    (value, (cluster.world.now() - began).as_micros() / (2 * WAY.as_micros()))
}

#[test]
fn a_follower_of_three_voters_reads_in_one_round_trip() {
    for (count, at_follower) in [(3, 1), (5, 2)] {
        let (cluster, leader, _) = started(1, count);
        assert_eq!(timed_read(&cluster, cluster.other_than(leader)), (1, at_follower), "{count} voters");
    }
}

#[test]
fn a_follower_does_not_wait_for_a_heartbeat_to_learn_of_a_commit() {
    let (cluster, leader, mut session) = started(2, 3);
    for sum in 2..20 {
        cluster.add(leader, &mut session, 1);
        let (value, round_trips) = timed_read(&cluster, cluster.other_than(leader));
        assert!(value == sum && round_trips <= 3, "{value} after {round_trips} round trips");
    }
}

#[test]
fn a_leader_turns_away_from_a_silent_witness() {
    for position in 0..2 {
        let (cluster, leader, _) = started(3, 3);
        cluster.isolate(cluster.others::<2>(leader)[position]);
        assert!(timed_read(&cluster, leader).1 < 10);
        cluster.pass(Duration::from_millis(100));
        assert_eq!(timed_read(&cluster, leader), (1, 1));
    }
}

#[test]
fn two_of_five_voters_confirm_no_read() {
    let (cluster, leader, mut session) = started(4, 5);
    let [follower, majority @ ..] = cluster.others::<4>(leader);
    let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
    for (one, other) in majority.iter().flat_map(|other| [(leader, *other), (follower, *other)]) {
        cluster.world.set_link(one, other, cut);
        cluster.world.set_link(other, one, cut);
    }
    assert_eq!(cluster.add(majority[0], &mut session, 1), 2);
    for number in [follower, leader] {
        let seen = read(&cluster, number, Consistency::Linearizable, Duration::from_millis(100));
        assert!(seen.is_err(), "{seen:?}");
    }
}

#[test]
fn a_leader_that_has_slept_through_an_election_finds_no_witness() {
    let (cluster, leader, mut session) = started(5, 3);
    cluster.world.suspend(leader);
    cluster.isolate(leader);
    assert_eq!(cluster.add(cluster.other_than(leader), &mut session, 1), 2);
    cluster.heal();
    cluster.world.wake(leader);
    assert_eq!(timed_read(&cluster, leader).0, 2);
}

#[test]
fn reads_see_every_write_across_transfers_and_down_to_one_member() {
    let (cluster, mut leader, mut session) = started(6, 3);
    for _ in 0..6 {
        let sum = cluster.add(leader, &mut session, 1);
        let successor = cluster.other_than(leader);
        cluster.change(leader, MemberChange::Lead { id: Some(successor) }, PATIENCE).unwrap();
        assert_eq!([successor, leader].map(|number| timed_read(&cluster, number).0), [sum; 2]);
        leader = successor;
    }
    for id in cluster.others::<2>(leader) {
        cluster.change(leader, MemberChange::Remove { id }, PATIENCE).unwrap();
        let sum = cluster.add(leader, &mut session, 1);
        assert_eq!(timed_read(&cluster, leader).0, sum);
    }
}

#[test]
fn a_single_node_reads_nothing_old_after_a_crash() {
    let (mut cluster, only, mut session) = started(7, 1);
    let sum = cluster.add(only, &mut session, 1);
    cluster.restart(only);
    assert_eq!(timed_read(&cluster, only).0, sum);
}
