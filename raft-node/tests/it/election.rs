//! Tests of elections and leader changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raft_node::MemberChange;
use raft_node::config::Timers;
use raft_node::outcome::{Consistency, NodeRefusal, WriteOutcome};
use raft_node::status::{Phase, Role, Status, StopReason};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE};
use crate::support::reads;

#[test]
fn three_nodes_elect_and_commit() {
    let (cluster, leader) = Cluster::three(1);
    let mut session = cluster.open(leader, 7);
    assert_eq!(cluster.add(leader, &mut session, 5), 5);
    assert_eq!(cluster.add(leader, &mut session, 6), 11);
    cluster.agree();
}

#[test]
fn a_wait_for_a_status_ends_with_it_or_at_its_deadline() {
    let (cluster, leader) = Cluster::three(10);
    let follower = cluster.other_than(leader);
    let began = cluster.world.now();
    let status = cluster.ask(follower, Duration::from_secs(1), async |node, deadline| {
        node.wait_for(|status| status.role == Role::Candidate, deadline).await
    });
    assert_eq!(status.expect_err("nobody is a candidate").role, Role::Follower);
    assert!((cluster.world.now() - began).as_secs() == 1);
    cluster.isolate(leader);
    let elected = move |status: &Status| status.leader.as_ref().is_some_and(|it| it.id != leader);
    let status = cluster.ask(follower, PATIENCE, async move |node, at| node.wait_for(elected, at).await);
    status.expect("another leads");
}

#[test]
fn a_leader_whose_followers_are_far_away_serves_after_a_pause() {
    let (cluster, leader) = Cluster::three(11);
    let mut session = cluster.open(leader, 7);
    let term = cluster.status(leader).vote.term;
    // The round trip takes longer than the heartbeat interval.
    let far = LinkPolicy { delay_min_us: 40_000, delay_max_us: 45_000, ..LinkPolicy::default() };
    for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
        cluster.world.set_link(from, to, far);
    }
    for _ in 0..5 {
        cluster.pass(Duration::from_secs(2));
        session.sequence += 1;
        let outcome = cluster.write(leader, session.id, session.sequence, 1, Duration::from_millis(250));
        assert!(matches!(outcome, WriteOutcome::Settled(_)), "{outcome:?}");
        let read = reads::read(&cluster, leader, Consistency::Linearizable, Duration::from_millis(250));
        assert_eq!(read.expect("a quorum vouches for it").value, session.sequence);
    }
    assert_eq!(cluster.status(leader).vote.term, term);
}

#[test]
fn members_on_other_continents_elect_a_leader_with_timers_for_them() {
    for seed in sweep::cases(13..17) {
        let round_trip = Duration::from_millis(400);
        let mut cluster = Cluster::with(seed, 3, |config| {
            config.timers = Timers::for_round_trip(Duration::from_millis(400));
        });
        for (one, two) in [(1, 2), (1, 3), (2, 3)] {
            cluster.link(one, two, round_trip / 2);
        }
        cluster.start_all();
        let leader = cluster.leader();
        let mut session = cluster.open(leader, 7);
        cluster.add(leader, &mut session, 1);
        cluster.crash(leader);
        let next = cluster.leader();
        assert_eq!(cluster.add(next, &mut session, 1), 2);
    }
}

#[test]
fn a_leader_goes_on_after_times_in_which_answers_were_late() {
    let (cluster, leader) = Cluster::three(12);
    let term = cluster.status(leader).vote.term;
    let late = LinkPolicy { delay_min_us: 300_000, delay_max_us: 300_000, ..LinkPolicy::default() };
    for _ in 0..6 {
        for other in cluster.others::<2>(leader) {
            cluster.world.set_link(other, leader, late);
        }
        cluster.pass(Duration::from_millis(300));
        cluster.heal();
        cluster.pass(Duration::from_millis(500));
    }
    cluster.pass(Duration::from_secs(3));
    assert_eq!(cluster.status(leader).vote.term, term, "the followers heard it all the time");
}

#[test]
fn a_single_node_is_a_cluster() {
    let mut cluster = Cluster::new(2, 1);
    cluster.start(1);
    let mut session = cluster.open(1, 7);
    assert_eq!(cluster.add(1, &mut session, 5), 5);
}

#[test]
fn the_first_write_is_committed_within_a_second_of_the_start() {
    for seed in sweep::cases(0..20) {
        let mut cluster = Cluster::new(seed, 3);
        cluster.start_all();
        let mut session = cluster.open(1 + seed % 3, 7);
        cluster.add(1 + seed % 3, &mut session, 1);
        assert!(cluster.world.now() < Duration::from_millis(500), "seed {seed}: {:?}", cluster.world.now());
    }
}

#[test]
fn what_was_committed_survives_the_leader() {
    let (mut cluster, leader) = Cluster::three(3);
    let mut session = cluster.open(leader, 7);
    for amount in 1..=10 {
        cluster.add(leader, &mut session, amount);
    }
    cluster.crash(leader);
    let next = cluster.leader();
    assert_ne!(next, leader);
    assert_eq!(cluster.add(next, &mut session, 1), 56);
    cluster.start(leader);
    cluster.agree();
    assert_eq!(cluster.add(leader, &mut session, 1), 57);
}

#[test]
fn a_new_leader_commits_soon_after_the_loss_of_the_old_one() {
    let deafen = |cluster: &mut Cluster, leader| {
        for other in cluster.others::<2>(leader) {
            cluster.world.set_link(other, leader, LinkPolicy { cut: true, ..LinkPolicy::default() });
        }
    };
    let pause = |cluster: &mut Cluster, leader| cluster.world.pause(leader);
    for (name, lose, limit_ms) in [
        ("crash", Cluster::crash as fn(&mut Cluster, u64), 1_000),
        ("pause", pause, 1_000),
        ("it hears nothing", deafen, 800),
    ] {
        let times = sorted_times(|seed| failover(seed, lose));
        assert!(times[times.len() / 2] < Duration::from_millis(limit_ms), "{name}: {times:?}");
    }
}

#[test]
fn a_follower_that_hears_its_leader_hardly_wakes() {
    let (cluster, leader) = Cluster::three(11);
    cluster.pass(Duration::from_secs(1));
    let (fired, timers) = (Arc::new(AtomicU64::new(0)), format!(" timer {}", cluster.other_than(leader)));
    let counted = Arc::clone(&fired);
    cluster.world.print_trace(move |line| {
        counted.fetch_add(u64::from(line.ends_with(&timers)), Ordering::Relaxed);
    });
    cluster.pass(Duration::from_secs(10));
    let fired = fired.load(Ordering::Relaxed);
    // Heartbeats need no timers; each check of the leader needs about one per lease, and the checks of health
    // about ten per second.
    assert!(fired < 450, "{fired} timers in 10 s");
}

/// Returns the time from the loss of the leader to the first write that another node answers.
fn failover(seed: u64, lose: fn(&mut Cluster, u64)) -> Duration {
    let (mut cluster, leader) = Cluster::three(seed);
    let mut session = cluster.open(leader, 7);
    cluster.pass(Duration::from_millis(500 + seed * 7));
    let other = cluster.other_than(leader);
    lose(&mut cluster, leader);
    let lost = cluster.world.now();
    cluster.add(other, &mut session, 1);
    cluster.world.now() - lost
}

#[test]
fn a_restarted_follower_takes_the_first_write_of_a_quiet_cluster_at_once() {
    for seed in sweep::cases(0..4) {
        let (mut cluster, leader) = Cluster::three(seed);
        let mut session = cluster.open(leader, 7);
        cluster.add(leader, &mut session, 1);
        let restarted = cluster.other_than(leader);
        cluster.restart(restarted);
        cluster.pass(Duration::from_secs(2));
        let other = *cluster.nodes.keys().find(|it| ![leader, restarted].contains(it)).unwrap();
        cluster.crash(other);
        let began = cluster.world.now();
        assert_eq!(cluster.add(leader, &mut session, 1), 2);
        let took = cluster.world.now() - began;
        assert!(took < Duration::from_millis(100), "seed {seed}: {took:?}");
    }
}

#[test]
fn a_follower_that_has_lost_its_leader_is_not_ready() {
    let (mut cluster, leader) = Cluster::three(13);
    let follower = cluster.other_than(leader);
    cluster.until("it is ready", |cluster| cluster.status(follower).is_ready());
    for other in cluster.others::<2>(follower) {
        cluster.crash(other);
    }
    cluster.until("it is not ready", |cluster| !cluster.status(follower).is_ready());
    assert_eq!(cluster.status(follower).leader, None);
}

/// Returns the times from a restart after a power cut of all nodes to the first write, in ascending order.
/// `start` starts the nodes of a cluster that was led by this one. It returns the time of the restart, and
/// the node for the write.
fn times_after_power_cut(start: fn(&mut Cluster, u64) -> (Duration, u64)) -> Vec<Duration> {
    sorted_times(|seed| {
        let (mut cluster, leader) = Cluster::three(seed);
        let mut session = cluster.open(leader, 7);
        cluster.add(leader, &mut session, 1);
        cluster.crash_all();
        let (began, node) = start(&mut cluster, leader);
        cluster.add(node, &mut session, 1);
        cluster.world.now() - began
    })
}

/// Starts all nodes half a second after a power cut. Returns the time.
fn start_together(cluster: &mut Cluster) -> Duration {
    cluster.pass(Duration::from_millis(500));
    let began = cluster.world.now();
    cluster.start_all();
    began
}

#[test]
fn a_cluster_serves_soon_after_a_power_cut_of_all_nodes() {
    let times = times_after_power_cut(|cluster, _| (start_together(cluster), 1));
    assert!(times[times.len() / 2] < Duration::from_millis(600), "{times:?}");
}

#[test]
fn restarted_voters_do_not_wait_for_the_lease_of_a_leader_that_has_restarted_too() {
    let times = sorted_times(|seed| {
        let (mut cluster, leader) = Cluster::three(seed);
        // Every member must have joined, because the voters wait until they have heard all others.
        cluster.agree();
        let mut session = cluster.open(leader, 7);
        cluster.agree();
        cluster.crash_all();
        let began = start_together(&mut cluster);
        cluster.add(1, &mut session, 1);
        cluster.world.now() - began
    });
    assert!(times[times.len() / 2] < Timers::default().election_max, "{times:?}");
}

/// The first connections of each node begin before the others can answer.
#[test]
fn nodes_that_start_one_after_the_other_serve_soon_after_a_power_cut() {
    let times = times_after_power_cut(|cluster, _| {
        for number in cluster.numbers() {
            cluster.pass(Duration::from_millis(450));
            cluster.start(number);
        }
        (cluster.world.now(), 1)
    });
    assert!(times[times.len() / 2] < Duration::from_millis(300), "{times:?}");
}

/// The other nodes may vote before their guards end only if the last leader tells them that it leads no more.
#[test]
fn a_last_leader_far_away_holds_up_no_election_after_a_power_cut() {
    let times = times_after_power_cut(|cluster, leader| {
        for number in cluster.others::<2>(leader) {
            cluster.link(leader, number, Duration::from_millis(120));
        }
        (start_together(cluster), cluster.other_than(leader))
    });
    assert!(times[times.len() / 2] < Duration::from_millis(770), "{times:?}");
}

fn sorted_times(time: impl Fn(u64) -> Duration) -> Vec<Duration> {
    // A median needs three seeds.
    let mut times: Vec<Duration> = (0..sweep::pick(3, 16)).map(time).collect();
    times.sort_unstable();
    times
}

#[test]
fn everything_survives_a_power_cut_of_all_nodes() {
    let (mut cluster, leader) = Cluster::three(4);
    let mut session = cluster.open(leader, 7);
    for amount in 1..=50 {
        cluster.add(leader, &mut session, amount);
    }
    cluster.crash_all();
    cluster.start_all();
    let leader = cluster.leader();
    assert_eq!(cluster.add(leader, &mut session, 0), 1_275);
    cluster.agree();
}

#[test]
fn an_isolated_leader_is_replaced_and_learns_what_it_missed() {
    let (cluster, leader) = Cluster::three(5);
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 1);
    cluster.isolate(leader);
    let other = cluster.other_than(leader);
    assert_eq!(cluster.add(other, &mut session, 1), 2);
    cluster.heal();
    cluster.agree();
    assert_eq!(cluster.add(leader, &mut session, 1), 3);
}

#[test]
fn a_node_that_was_cut_off_does_not_depose_the_leader_when_it_comes_back() {
    let (cluster, leader) = Cluster::three(6);
    let other = cluster.other_than(leader);
    let term = cluster.status(leader).vote.term;
    cluster.isolate(other);
    cluster.pass(Duration::from_secs(5));
    cluster.heal();
    cluster.pass(Duration::from_secs(2));
    let status = cluster.status(leader);
    assert_eq!((status.role, status.vote.term), (Role::Leader, term));
}

#[test]
fn leadership_is_handed_over_on_request() {
    let (cluster, leader) = Cluster::three(7);
    let other = cluster.other_than(leader);
    let began = cluster.world.now();
    assert_eq!(cluster.change(leader, MemberChange::Lead { id: Some(other) }, PATIENCE), Ok(other));
    assert!(cluster.world.now() - began < Duration::from_millis(100));
    let mut session = cluster.open(leader, 7);
    assert_eq!(cluster.add(leader, &mut session, 1), 1);
}

#[test]
fn a_leader_whose_successor_dies_during_the_hand_over_lets_another_node_lead() {
    let times = sorted_times(|seed| {
        let (mut cluster, leader) = Cluster::three(seed);
        let mut session = cluster.open(leader, 7);
        cluster.pass(Duration::from_millis(500 + seed * 7));
        let target = cluster.other_than(leader);
        cluster.crash(target);
        let (node, deadline) = (cluster.nodes[&leader].clone(), cluster.deadline(leader, PATIENCE));
        let began = cluster.world.now();
        let moving = cluster.observer.spawn("move", async move {
            node.change(MemberChange::Lead { id: Some(target) }, deadline).await
        });
        cluster.add(leader, &mut session, 1);
        let took = cluster.world.now() - began;
        cluster.run(moving).expect("it ends").expect_err("the target is dead");
        took
    });
    assert!(times[times.len() - 1] < Duration::from_millis(200), "{times:?}");
}

#[test]
fn a_leader_that_shuts_down_hands_over_first() {
    let (mut cluster, leader) = Cluster::three(8);
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 1);
    let node = cluster.nodes.remove(&leader).unwrap();
    let began = cluster.world.now();
    let stopped = cluster.run(async move {
        node.shutdown(Duration::from_secs(5)).await;
        node.stopped().await
    });
    assert_eq!(stopped, StopReason::Shutdown);
    assert!(cluster.world.now() - began < Duration::from_millis(500));
    let next = cluster.leader();
    let began = cluster.world.now();
    assert_eq!(cluster.add(next, &mut session, 1), 2);
    assert!(cluster.world.now() - began < Duration::from_millis(100));
}

#[test]
fn a_node_that_shuts_down_refuses_definitely() {
    let (cluster, leader) = Cluster::three(9);
    let session = cluster.open(leader, 7);
    let node = cluster.nodes[&leader].clone();
    cluster.run(async move { node.shutdown(Duration::from_secs(5)).await });
    assert_eq!(cluster.status(leader).phase, Phase::Stopped(StopReason::Shutdown));
    let outcome = cluster.write(leader, session.id, 1, 1, PATIENCE);
    assert_eq!(outcome, WriteOutcome::Refused(NodeRefusal::Draining));
}
