//! Tests of members that return at other addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use raft_node::resolver::REFRESH_INTERVAL;
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, Names};

/// Returns the addresses of the members known to node `number`.
fn addresses(cluster: &Cluster, number: u64) -> Vec<String> {
    cluster.status(number).members.into_iter().map(|member| member.address).collect()
}

fn has_written_all(cluster: &Cluster) -> bool {
    let expected: Vec<String> = cluster.numbers().into_iter().map(|number| cluster.listed(number)).collect();
    cluster.nodes.keys().all(|number| addresses(cluster, *number) == expected)
}

#[test]
fn a_cluster_that_is_started_at_other_addresses_serves_and_writes_them_down() {
    for seed in sweep::cases(200..206) {
        let (mut cluster, leader) = Cluster::three(seed);
        let mut session = cluster.open(leader, 7);
        cluster.add(leader, &mut session, 1);
        cluster.crash_all();
        cluster.moved = BTreeSet::from([1, 2, 3]);
        for number in cluster.numbers() {
            cluster.start(number);
            cluster.pass(Duration::from_millis(seed % 3 * 900));
        }
        let leader = cluster.leader();
        assert_eq!(cluster.add(leader, &mut session, 1), 2);
        cluster.until("the membership has the new addresses", has_written_all);
        cluster.agree();
    }
}

#[test]
fn one_member_moves_and_the_others_were_not_told() {
    for seed in 210..sweep::pick(212, 214) {
        let (mut cluster, leader) = Cluster::three(seed);
        let mut session = cluster.open(leader, 7);
        let moving = if seed % 2 == 0 { leader } else { cluster.other_than(leader) };
        cluster.crash(moving);
        cluster.moved.insert(moving);
        cluster.start(moving);
        cluster.until("the membership has the new address", has_written_all);
        cluster.agree();
        let leader = cluster.leader();
        cluster.add(leader, &mut session, 1);
    }
}

/// Stops two nodes and starts each at the address of the other.
fn exchange(cluster: &mut Cluster, seed: u64) {
    let pair = [[1, 2], [2, 3], [1, 3]][seed as usize % 3];
    pair.iter().for_each(|number| cluster.crash(*number));
    cluster.exchanged = Some(pair);
    for number in pair {
        cluster.start(number);
        cluster.pass(Duration::from_millis(seed % 4 * 300));
    }
}

#[test]
fn two_members_that_exchange_their_addresses_are_found() {
    for seed in sweep::cases(220..224) {
        let (mut cluster, leader) = Cluster::three(seed);
        let mut session = cluster.open(leader, 7);
        exchange(&mut cluster, seed);
        cluster.until("the membership has the new addresses", has_written_all);
        let leader = cluster.leader();
        cluster.add(leader, &mut session, 1);
        cluster.agree();
    }
}

#[test]
fn members_keep_their_names_when_the_addresses_behind_these_are_exchanged() {
    for seed in sweep::cases(256..262) {
        let mut cluster = Cluster::new(seed, 3);
        cluster.names = Some(Names::default());
        cluster.start_all();
        let leader = cluster.leader();
        let mut session = cluster.open(leader, 7);
        exchange(&mut cluster, seed);
        for _ in 0..100 {
            cluster.pass(Duration::from_millis(100));
            assert!(has_written_all(&cluster), "seed {seed}: {:?}", addresses(&cluster, 1));
        }
        let leader = cluster.leader();
        cluster.add(leader, &mut session, 1);
        cluster.agree();
    }
}

#[test]
fn the_name_of_a_silent_member_is_looked_up_before_the_regular_refresh() {
    let mut cluster = Cluster::new(262, 3);
    cluster.names = Some(Names::default());
    cluster.start_all();
    let follower = cluster.leader() % 3 + 1;
    // Two moves in a row, so that a regular refresh cannot follow both by chance.
    for _ in 0..2 {
        cluster.crash(follower);
        cluster.pass(REFRESH_INTERVAL * 2);
        if !cluster.moved.remove(&follower) {
            cluster.moved.insert(follower);
        }
        cluster.start(follower);
        cluster.pass(REFRESH_INTERVAL * 2 / 5);
        assert!(cluster.status(follower).is_ready(), "{:?}", cluster.status(follower));
    }
}
