//! Tests of sessions: writes are applied exactly once, and every other outcome is reported correctly.

use std::time::Duration;

use raft_node::command::Verdict;
use raft_node::outcome::{CloseOutcome, NodeRefusal, OpenOutcome, WriteOutcome};
use raft_node::status::{SessionTable, SessionsEnded};
use rpc_core::driver::fault::LinkPolicy;
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE, value};
use crate::support::sessions::{open_for_client, settled, with_room};

#[test]
fn a_follower_forwards() {
    let (cluster, leader) = Cluster::three(20);
    let follower = cluster.other_than(leader);
    let mut session = cluster.open(follower, 7);
    assert_eq!(cluster.add(follower, &mut session, 5), 5);
    assert_eq!(cluster.add(leader, &mut session, 5), 10);
}

#[test]
fn a_write_that_is_sent_again_is_applied_once() {
    let (cluster, leader) = Cluster::three(21);
    let session = cluster.open(leader, 7).id;
    let first = settled(cluster.write(leader, session, 1, 5, PATIENCE));
    for number in cluster.numbers() {
        assert_eq!(settled(cluster.write(number, session, 1, 5, PATIENCE)), first);
    }
    assert_eq!(value(&settled(cluster.write(leader, session, 2, 5, PATIENCE))), 10);
}

#[test]
fn lost_and_repeated_datagrams_change_nothing() {
    let (cluster, leader) = Cluster::three(22);
    let bad = LinkPolicy {
        loss: 50_000,
        duplicate: 200_000,
        delay_min_us: 100,
        delay_max_us: 20_000,
        ..LinkPolicy::default()
    };
    cluster.world.set_default_link(bad);
    let mut session = cluster.open(leader, 7);
    let mut sum = 0;
    for amount in 1..=100 {
        sum += amount;
        let number = 1 + amount % 3;
        assert_eq!(cluster.add(number, &mut session, amount), sum);
    }
    let hits = cluster.world.fault_hits();
    assert!(hits.lost > 20 && hits.duplicated > 50, "{hits:?}");
}

#[test]
fn the_same_nonce_opens_the_same_session() {
    let (cluster, leader) = Cluster::three(23);
    let one = cluster.open(leader, 7).id;
    assert_eq!(cluster.open(cluster.other_than(leader), 7).id, one);
    assert_ne!(cluster.open(leader, 8).id, one);
}

#[test]
fn a_closed_session_is_expired() {
    let (cluster, leader) = Cluster::three(24);
    let session = cluster.open(leader, 7).id;
    let closed = cluster.ask(leader, PATIENCE, async move |node, at| node.close_session(session, at).await);
    assert_eq!(closed, CloseOutcome::Closed);
    assert_eq!(cluster.write(leader, session, 1, 5, PATIENCE), WriteOutcome::SessionExpired);
    assert_eq!(cluster.resolve(leader, session, 1, PATIENCE), WriteOutcome::SessionExpired);
}

#[test]
fn what_was_never_proposed_resolves_to_rolled_back_for_ever() {
    let (cluster, leader) = Cluster::three(25);
    let session = cluster.open(leader, 7).id;
    let tombstone = settled(cluster.resolve(leader, session, 1, PATIENCE));
    assert_eq!(tombstone.verdict, Verdict::RolledBack);
    assert_eq!(settled(cluster.write(leader, session, 1, 5, PATIENCE)), tombstone);
    assert_eq!(value(&settled(cluster.write(leader, session, 2, 1, PATIENCE))), 1);
}

#[test]
fn a_write_without_a_quorum_is_unknown_and_resolves_after_healing() {
    for seed in sweep::cases(26..36) {
        let (mut cluster, leader) = Cluster::three(seed);
        let session = cluster.open(leader, 7).id;
        for number in cluster.others::<2>(leader) {
            cluster.crash(number);
        }
        let began = cluster.world.now();
        let outcome = cluster.write(leader, session, 1, 5, Duration::from_secs(2));
        assert_eq!(outcome, WriteOutcome::Unknown);
        assert!(cluster.world.now() - began <= Duration::from_secs(2));
        // The lease has expired, so a request now certainly has no effect.
        let began = cluster.world.now();
        let refused = cluster.write(leader, session, 2, 7, Duration::from_secs(2));
        assert_eq!(refused, WriteOutcome::Refused(NodeRefusal::LeaseExpired));
        assert!(cluster.world.now() - began < Duration::from_millis(100), "a definite answer comes at once");
        for number in cluster.others::<2>(leader) {
            cluster.start(number);
        }
        let record = loop {
            match cluster.resolve(leader, session, 1, PATIENCE) {
                WriteOutcome::Refused(NodeRefusal::LeaseExpired) => cluster.pass(Duration::from_millis(50)),
                outcome => break settled(outcome),
            }
        };
        let expected = if record.verdict == Verdict::Applied { 6 } else { 1 };
        assert_eq!(settled(cluster.write(leader, session, 1, 5, PATIENCE)), record);
        assert_eq!(value(&settled(cluster.write(leader, session, 3, 1, PATIENCE))), expected);
        cluster.agree();
    }
}

#[test]
fn a_follower_whose_leader_dies_finds_out_what_became_of_its_write() {
    // The leader's answer is lost with the leader. The follower sends the same command to the next leader,
    // and it is applied once.
    for seed in 40..60 {
        let (mut cluster, leader) = Cluster::three(seed);
        let session = cluster.open(leader, 7).id;
        let follower = cluster.other_than(leader);
        let (node, deadline) = (cluster.nodes[&follower].clone(), cluster.deadline(follower, PATIENCE));
        let body = crate::support::counter::add("x", 5);
        let (sender, answer) = tokio::sync::oneshot::channel();
        cluster.observer.spawn("write", async move {
            let _ = sender.send(node.write(session, 1, 1, body, deadline).await);
        });
        cluster.pass(Duration::from_micros(200 * (seed - 39)));
        cluster.crash(leader);
        let record = settled(cluster.run(async move { answer.await.unwrap() }));
        assert_eq!((record.verdict, value(&record)), (Verdict::Applied, 5), "seed {seed}");
        assert_eq!(value(&settled(cluster.write(follower, session, 2, 1, PATIENCE))), 6);
    }
}

#[test]
fn limits_refuse_before_proposing() {
    let (cluster, leader) = Cluster::started(61, 3, |config| {
        config.limits.body_size_max = 100;
        config.limits.proposals_max = 1;
    });
    let session = cluster.open(leader, 7).id;
    let outcome = cluster.ask(leader, PATIENCE, async move |node, deadline| {
        node.write(session, 1, 1, vec![0; 101].into(), deadline).await
    });
    assert_eq!(outcome, WriteOutcome::Refused(NodeRefusal::TooLarge { size: 101, max: 100 }));
    let outcomes = cluster.ask(leader, PATIENCE, async move |node, deadline| {
        let first = node.write(session, 1, 1, crate::support::counter::add("x", 1), deadline);
        let second = node.write(session, 2, 1, crate::support::counter::add("x", 1), deadline);
        futures_util::future::join(first, second).await
    });
    assert!(matches!(outcomes.0, WriteOutcome::Settled(_)), "{outcomes:?}");
    assert_eq!(outcomes.1, WriteOutcome::Refused(NodeRefusal::Busy));
}

#[test]
fn a_node_outside_any_cluster_refuses() {
    let mut cluster = Cluster::new(63, 3);
    cluster.start(1);
    let outcome = cluster.ask(1, Duration::from_secs(1), async |node, at| node.open_session(1, at).await);
    assert_eq!(outcome, OpenOutcome::Refused(NodeRefusal::NotMember));
}

#[test]
fn a_new_leader_ends_no_session_before_its_time() {
    let (mut cluster, leader) = with_room(65, 10);
    let opened: Vec<_> = (0..10).map(|nonce| open_for_client(&cluster, leader, nonce).unwrap()).collect();
    assert_eq!(opened[9].1, 1);
    // Log time advances only with commands.
    cluster.pass(Duration::from_millis(5));
    settled(cluster.write(leader, opened[0].0, 1, 5, PATIENCE));
    cluster.crash(leader);
    for number in cluster.numbers() {
        cluster.world.jump_wall_clock(number, 60 * 60 * 1_000);
    }
    let leader = cluster.leader();
    cluster.pass(Duration::from_secs(50));
    assert_eq!(cluster.status(leader).sessions, 10);
    cluster.pass(Duration::from_secs(20));
    assert_eq!(cluster.status(leader).sessions, 9);
}

#[test]
fn operators_see_and_end_sessions_through_any_node() {
    let (cluster, leader) = Cluster::three(66);
    let (unused, mut used) = (cluster.open(leader, 7).id, cluster.open(leader, 8));
    cluster.pass(Duration::from_secs(3));
    cluster.add(leader, &mut used, 5);
    let number = cluster.other_than(leader);
    let (node, deadline) = (cluster.nodes[&number].clone(), cluster.deadline(number, PATIENCE));
    let asked = node.clone();
    let end_unused =
        async move { asked.end_unused_sessions(Duration::from_secs(2), deadline).await.unwrap() };
    assert_eq!(cluster.run(end_unused), SessionsEnded { ended: 1, left: 0 });
    assert_eq!(cluster.write(leader, unused, 1, 5, PATIENCE), WriteOutcome::SessionExpired);
    assert_eq!(cluster.add(leader, &mut used, 5), 10);
    cluster.agree();

    let SessionTable { sessions, sessions_max, longest_unused, .. } = node.sessions(10);
    assert_eq!((sessions, sessions_max, longest_unused.len()), (1, 100_000, 1));
    assert_eq!((longest_unused[0].session, longest_unused[0].outcomes), (used.id, 2));
    let end = |session| {
        let node = node.clone();
        cluster.run(async move { node.end_session(session, deadline).await.unwrap() })
    };
    assert_eq!(end(unused), SessionsEnded::default());
    assert_eq!(end(used.id), SessionsEnded { ended: 1, left: 0 });
    assert_eq!(cluster.write(leader, used.id, 3, 5, PATIENCE), WriteOutcome::SessionExpired);
}
