//! Tests of linearizable reads that a leader answers from its lease: without messages, and never with an old
//! value.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use raft_node::status::Role;
use raft_node::{MemberChange, NodeConfig};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE, Session, address};
use crate::support::leases::{cluster, lease_reads, race, read_alone};

/// As [`cluster`] with three nodes. Also returns the two followers.
fn three(seed: u64, configure: fn(&mut NodeConfig)) -> (Cluster, u64, [u64; 2], Session) {
    let (cluster, leader, session) = cluster(seed, 3, configure);
    let others = cluster.others(leader);
    (cluster, leader, others, session)
}

#[test]
fn a_quiet_leader_answers_reads_without_a_message() {
    let (cluster, leader, _, _) = three(110, lease_reads);
    cluster.pass(Duration::from_millis(300));
    let sent = Arc::new(AtomicUsize::new(0));
    let (count, from) = (Arc::clone(&sent), format!("sent {} ", address(leader)));
    cluster.world.print_trace(move |line| {
        count.fetch_add(usize::from(line.contains(&from)), Ordering::Relaxed);
    });
    let began = cluster.world.now();
    for _ in 0..100 {
        assert_eq!(read_alone(&cluster, leader), Some(1));
    }
    assert_eq!((cluster.world.now() - began, sent.load(Ordering::Relaxed)), (Duration::ZERO, 0));
    cluster.pass(Duration::from_millis(100));
    assert!(sent.load(Ordering::Relaxed) > 0, "heartbeats are counted");
}

#[test]
fn a_leader_that_is_cut_off_answers_no_read_after_its_lease() {
    let (cluster, leader, _, _) = three(111, lease_reads);
    cluster.isolate(leader);
    let cut_at = cluster.world.now();
    let mut last = Duration::ZERO;
    while cluster.world.now() - cut_at < Duration::from_secs(1) {
        if read_alone(&cluster, leader).is_some() {
            last = cluster.world.now() - cut_at;
        }
        cluster.pass(Duration::from_millis(1));
    }
    // The lease ends 210 ms after a message that was sent at most one heartbeat earlier.
    assert!((Duration::from_millis(130)..Duration::from_millis(210)).contains(&last), "{last:?}");
}

#[test]
fn a_lease_ends_while_the_machine_is_suspended() {
    let (cluster, leader, [other, _], mut session) = three(112, lease_reads);
    cluster.isolate(leader);
    for _ in 0..10 {
        cluster.world.suspend(leader);
        cluster.pass(Duration::from_millis(150));
        cluster.world.wake(leader);
        // As if no time had passed.
        cluster.world.jump_wall_clock(leader, -150);
        read_alone(&cluster, leader);
    }
    assert_eq!(cluster.add(other, &mut session, 1), 2);
    assert_eq!(read_alone(&cluster, leader), None);
}

/// A long lease, with elections that may start early.
fn long_lease(config: &mut NodeConfig) {
    lease_reads(config);
    config.timers.election_min = Duration::from_millis(100);
    config.timers.election_max = Duration::from_secs(1);
    config.timers.quorum_loss_probe = Duration::from_secs(2);
}

/// Restarts a follower that the leader relies on, while another one, which has not heard from the leader for
/// long, requests votes. `restart` configures the restarted node. Returns the number of runs with a
/// stale read.
fn stale_after_restart(restart: fn(&mut NodeConfig)) -> usize {
    let is_stale = |seed| {
        let (mut cluster, leader, [restarted, candidate], session) = three(seed, long_lease);
        let cut = LinkPolicy { cut: true, ..LinkPolicy::default() };
        cluster.world.set_link(leader, candidate, cut);
        cluster.world.set_link(candidate, leader, cut);
        cluster.pass(Duration::from_millis(2_000 + seed * 17));
        assert_eq!(cluster.status(leader).role, Role::Leader);
        cluster.isolate(leader);
        cluster.crash(restarted);
        cluster.start_with(restarted, restart);
        let race = race(&cluster, candidate, leader, &session);
        assert!(race.is_written && race.answered > 0, "the old leader has a lease, and a successor");
        race.stale > 0
    };
    (0..sweep::pick(3, 12)).filter(|seed| is_stale(*seed)).count()
}

#[test]
fn a_restarted_follower_keeps_the_promise_that_it_forgot() {
    assert_eq!(stale_after_restart(long_lease), 0);
}

/// The guard lasts as long as the election timeout of the restarted node. This test shows the effect of a
/// guard that is too short, and thus why all members must have the same timers.
#[test]
fn with_a_shorter_guard_reads_are_stale() {
    let hasty = stale_after_restart(|config| {
        config.timers.heartbeat = Duration::from_millis(5);
        config.timers.election_min = Duration::from_millis(10);
        config.timers.election_max = Duration::from_millis(15);
    });
    assert!(hasty > 0);
}

/// The old leader receives nothing from the others, so it does not know whether its successor has been
/// elected.
#[test]
fn no_read_is_stale_while_leadership_is_handed_over() {
    for seed in sweep::pick(1..2, 0..20) {
        let (cluster, leader, [successor, voter], session) = three(seed, lease_reads);
        for other in [successor, voter] {
            cluster.world.set_link(other, leader, LinkPolicy { cut: true, ..LinkPolicy::default() });
        }
        // Vote requests may arrive late.
        let delay_us = seed as u32 * 8_000;
        let late =
            LinkPolicy { delay_min_us: delay_us, delay_max_us: delay_us + 500, ..LinkPolicy::default() };
        cluster.world.set_link(successor, voter, late);
        let (node, deadline) = (cluster.nodes[&leader].clone(), cluster.deadline(leader, PATIENCE));
        cluster.observer.spawn("a transfer", async move {
            // The change ends without an answer.
            let _ = node.change(MemberChange::Lead { id: Some(successor) }, deadline).await;
        });
        let race = race(&cluster, successor, leader, &session);
        assert!(race.is_written && race.stale == 0, "seed {seed}: {} stale reads", race.stale);
    }
}
