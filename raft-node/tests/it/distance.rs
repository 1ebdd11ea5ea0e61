//! Tests of members that are far apart, with the default timers.

use std::time::Duration;

use futures_util::future::join_all;
use raft_node::outcome::{Consistency, WriteOutcome};
use raft_node::status::Role;
use raft_node::{MemberChange, NodeConfig};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE, Session};
use crate::support::counter::add;
use crate::support::reads::read;

/// Region of each node. Nodes in one region share a LAN.
type Regions = &'static [u8];

const THREE_APART: Regions = &[1, 2, 3];
const LAYOUTS: [Regions; 4] = [THREE_APART, &[1, 1, 2], &[1, 2, 3, 4, 5], &[1, 1, 2, 2, 3]];

/// Starts a cluster whose regions are `round_trip_ms` apart, with some jitter and loss.
fn form(seed: u64, regions: Regions, round_trip_ms: u32, configure: fn(&mut NodeConfig)) -> Cluster {
    let mut cluster = Cluster::with(seed, regions.len() as u64, configure);
    let delay_us = round_trip_ms * 500;
    let far = LinkPolicy {
        delay_min_us: delay_us,
        delay_max_us: delay_us + 2_000,
        loss: 2_000,
        ..LinkPolicy::default()
    };
    for (from, from_region) in (1..).zip(regions) {
        for (to, to_region) in (1..).zip(regions) {
            if from_region != to_region {
                cluster.world.set_link(from, to, far);
            }
        }
    }
    cluster.start_all();
    cluster
}

/// As [`form`], with the default configuration. Also returns a session.
fn start(seed: u64, regions: Regions, round_trip_ms: u32) -> (Cluster, Session) {
    let cluster = form(seed, regions, round_trip_ms, |_| {});
    let session = cluster.open(cluster.leader(), 7);
    (cluster, session)
}

/// Writes more through node `number` than the congestion window allows at once. Heartbeats share that window.
fn write_burst(cluster: &Cluster, number: u64, session: &mut Session) {
    let (id, first) = (session.id, session.sequence + 1);
    session.sequence += 25;
    let sequences = first..=session.sequence;
    let outcomes = cluster.ask(number, PATIENCE, async move |node, deadline| {
        let body = add(&"x".repeat(4_000), 1);
        join_all(sequences.map(|sequence| node.write(id, sequence, first, body.clone(), deadline))).await
    });
    assert!(outcomes.iter().all(|it| matches!(it, WriteOutcome::Settled(_))), "{outcomes:?}");
}

fn read_linearizable(cluster: &Cluster, number: u64) -> u64 {
    read(cluster, number, Consistency::Linearizable, PATIENCE).expect("a quorum confirms the leader").value
}

#[test]
fn distant_members_form_a_cluster_and_replace_a_lost_leader() {
    let farthest = LAYOUTS.map(|regions| (regions, 400));
    for (regions, round_trip_ms) in sweep::cases(farthest.into_iter().chain([(THREE_APART, 200)])) {
        for seed in sweep::cases(0..4) {
            let (mut cluster, mut session) = start(seed, regions, round_trip_ms);
            // With the later seeds, idle connections between followers are closed by then.
            cluster.pass(Duration::from_secs(seed * seed * 2));
            // As many leaders are lost as the cluster can survive.
            for sum in 1..=regions.len() as u64 / 2 {
                cluster.crash(cluster.leader());
                let lost = cluster.world.now();
                let next = cluster.leader();
                let took = cluster.world.now() - lost;
                let case = format!("seed {seed}, {regions:?}, {round_trip_ms} ms");
                assert!(took < Duration::from_secs(6), "{case}: {took:?}");
                assert_eq!(cluster.add(next, &mut session, 1), sum, "{case}");
            }
        }
    }
}

#[test]
fn a_distant_leader_stays_and_all_members_serve() {
    for (seed, regions) in sweep::cases((20..).zip(LAYOUTS)) {
        let (cluster, mut session) = start(seed, regions, 400);
        cluster.until("all hear the leader", |it| it.nodes.values().all(|node| node.hears_leader()));
        let leader = cluster.leader();
        let term = cluster.status(leader).vote.term;
        for number in cluster.numbers() {
            let sum = cluster.add(number, &mut session, 1);
            assert_eq!(read_linearizable(&cluster, cluster.other_than(number)), sum);
            for _ in 0..20 {
                cluster.pass(Duration::from_millis(10));
                let serves =
                    cluster.nodes.values().all(|node| node.hears_leader() && node.status().is_ready());
                assert!(serves, "seed {seed}, {regions:?}");
            }
        }
        write_burst(&cluster, leader, &mut session);
        cluster.agree();
        let status = cluster.status(leader);
        assert_eq!((status.role, status.vote.term), (Role::Leader, term), "seed {seed}, {regions:?}");
    }
}

#[test]
fn a_distant_leader_serves_from_the_moment_of_its_election() {
    for seed in 30..sweep::pick(32, 36) {
        let (mut cluster, mut session) = start(seed, THREE_APART, 400);
        cluster.add(cluster.leader(), &mut session, 1);
        cluster.crash(cluster.leader());
        let elected = |cluster: &Cluster| {
            cluster.nodes.keys().copied().find(|it| cluster.status(*it).role == Role::Leader)
        };
        cluster.until("a node is elected", |cluster| elected(cluster).is_some());
        let next = elected(&cluster).expect("just seen");
        if seed % 2 == 0 {
            assert_eq!(read_linearizable(&cluster, next), 1);
        } else {
            assert_eq!(cluster.add(next, &mut session, 1), 2);
        }
    }
}

#[test]
fn distant_members_elect_a_leader_after_a_power_cut() {
    for seed in sweep::cases(40..46) {
        let (mut cluster, mut session) = start(seed, THREE_APART, 400);
        cluster.add(cluster.leader(), &mut session, 1);
        cluster.crash_all();
        cluster.start_all();
        assert_eq!(cluster.add(cluster.leader(), &mut session, 1), 2);
    }
}

#[test]
fn the_leadership_moves_to_the_chosen_distant_member() {
    for (seed, regions) in sweep::cases((50..).zip(LAYOUTS)) {
        let (cluster, _) = start(seed, regions, 400);
        for chosen in [3, 2] {
            cluster.pass(Duration::from_secs(2));
            let moved = cluster.change(cluster.leader(), MemberChange::Lead { id: Some(chosen) }, PATIENCE);
            assert_eq!(moved, Ok(chosen), "seed {seed}, {regions:?}");
        }
    }
}

#[test]
fn a_leader_that_shuts_down_waits_for_its_distant_successor() {
    let (cluster, _) = start(55, THREE_APART, 400);
    let leader = cluster.leader();
    let node = cluster.nodes[&leader].clone();
    cluster.run(async move { node.shutdown(Duration::from_secs(5)).await });
    let others: [u64; 2] = cluster.others(leader);
    assert!(others.iter().any(|other| cluster.status(*other).role == Role::Leader));
}

#[test]
fn a_leader_with_a_full_disk_gives_way_to_a_distant_member() {
    let (cluster, _) = start(56, THREE_APART, 400);
    let leader = cluster.leader();
    cluster.set_free(leader, 1 << 20);
    cluster.until("another member leads", |cluster| cluster.leader() != leader);
}

#[test]
fn a_distant_member_is_replaced() {
    let (mut cluster, mut session) = start(60, THREE_APART, 400);
    let leader = cluster.leader();
    cluster.add(leader, &mut session, 1);
    cluster.agree();
    let lost = cluster.other_than(leader);
    cluster.restart_empty(lost);
    cluster.pass(Duration::from_secs(2));
    cluster.replace(leader, lost, PATIENCE).expect("the member is replaced");
    assert_eq!(cluster.add(lost, &mut session, 1), 2);
}

#[test]
fn a_distant_member_with_an_older_copy_catches_up_without_further_writes() {
    for round_trip_ms in sweep::cases([400, 100]) {
        // With a session, the leader would append a tick every second.
        let mut cluster = form(65, THREE_APART, round_trip_ms, |_| {});
        let leader = cluster.leader();
        cluster.pass(Duration::from_secs(5));
        let [restored, next] = cluster.others(leader);
        let copy = cluster.copy_disk(restored);
        cluster.start(restored);
        // A new leader appends an entry.
        cluster.change(leader, MemberChange::Lead { id: Some(next) }, PATIENCE).expect("it takes over");
        cluster.pass(Duration::from_secs(5));
        cluster.restart_with(restored, copy);
        cluster.agree();
    }
}

#[test]
fn the_lease_does_not_grow_with_the_distance() {
    let cluster = form(70, THREE_APART, 160, |config| config.lease_reads = true);
    let leader = cluster.leader();
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 1);
    let reads_alone = |cluster: &Cluster| {
        read(cluster, leader, Consistency::Linearizable, Duration::from_micros(50)).is_ok()
    };
    cluster.until("the leader has a lease", reads_alone);
    cluster.isolate(leader);
    cluster.pass(Duration::from_millis(210));
    assert!(!reads_alone(&cluster));
}
