//! Tests of linearizable reads, and of stale ones with their age.

use std::time::Duration;

use raft_node::MemberChange;
use raft_node::outcome::{Age, Consistency, NodeRefusal, ReadError};
use raft_node::status::Role;
use rpc_core::driver::fault::LinkPolicy;

use crate::support::cluster::{Cluster, PATIENCE, Session};
use crate::support::counter;
use crate::support::reads::read;

#[test]
fn a_linearizable_read_on_any_node_sees_every_answered_write() {
    let (cluster, leader) = Cluster::three(70);
    let mut session = cluster.open(leader, 7);
    for sum in 1..=20 {
        cluster.add(1 + sum % 3, &mut session, 1);
        let seen = read(&cluster, 1 + (sum + 1) % 3, Consistency::Linearizable, PATIENCE).unwrap();
        assert_eq!((seen.value, seen.age), (sum, Age::Linearizable));
    }
}

#[test]
fn a_read_is_refused_without_a_quorum_and_never_stale() {
    let (cluster, leader) = Cluster::three(71);
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 1);
    cluster.isolate(leader);
    let other = cluster.other_than(leader);
    cluster.add(other, &mut session, 1);
    let error = read(&cluster, leader, Consistency::Linearizable, Duration::from_secs(2)).unwrap_err();
    assert!(
        matches!(
            error,
            ReadError::Refused(NodeRefusal::LeaseExpired | NodeRefusal::NotLeader { .. })
                | ReadError::Deadline
        ),
        "{error:?}"
    );
    assert_eq!(read(&cluster, other, Consistency::Linearizable, PATIENCE).unwrap().value, 2);
}

/// The removed node reaches the leader, but receives no more entries from it.
#[test]
fn a_removed_node_names_the_leader_instead_of_waiting() {
    let (mut cluster, leader) = Cluster::three(76);
    let mut session = cluster.open(leader, 7);
    let removed = cluster.other_than(leader);
    cluster.change(leader, MemberChange::Remove { id: removed }, PATIENCE).unwrap();
    cluster.add(leader, &mut session, 1);
    for restarts in [false, true] {
        if restarts {
            cluster.restart(removed);
        }
        cluster.pass(Duration::from_secs(2));
        let began = cluster.world.now();
        let refused = read(&cluster, removed, Consistency::Linearizable, PATIENCE);
        let Err(ReadError::Refused(NodeRefusal::NotLeader { leader: Some(named) })) = refused else {
            panic!("{refused:?}")
        };
        assert_eq!(named.id, leader);
        assert!(cluster.world.now() - began < Duration::from_millis(100));
    }
}

/// The writes between two reads leave time for the leader to treat the follower as spare again.
#[test]
fn a_stale_read_includes_the_writes_of_its_node_without_waiting_for_a_heartbeat() {
    let (cluster, leader) = Cluster::three(77);
    let mut session = cluster.open(leader, 7);
    for follower in cluster.others::<2>(leader) {
        for _ in 0..5 {
            cluster.pass(Duration::from_millis(117));
            cluster.add(follower, &mut session, 1);
            let sum = cluster.add(follower, &mut session, 1);

            let began = cluster.world.now();
            assert_eq!(read(&cluster, follower, Consistency::Stale, PATIENCE).unwrap().value, sum);
            let waited = cluster.world.now() - began;
            assert!(waited < Duration::from_millis(20), "{waited:?}");
        }
    }
}

#[test]
fn a_node_that_is_cut_off_refuses_stale_reads_only_if_it_lacks_its_own_write() {
    let (cluster, leader) = Cluster::three(78);
    let mut session = cluster.open(leader, 7);
    let [early, late] = cluster.others(leader);
    cluster.add(early, &mut session, 1);
    cluster.agree();
    cluster.add(late, &mut session, 1);
    cluster.isolate(early);
    cluster.isolate(late);

    let began = cluster.world.now();
    assert!(read(&cluster, early, Consistency::Stale, PATIENCE).unwrap().value >= 1);
    assert_eq!(cluster.world.now(), began);
    let refused = read(&cluster, late, Consistency::Stale, PATIENCE);
    assert!(matches!(refused, Err(ReadError::Refused(NodeRefusal::NotLeader { .. }))), "{refused:?}");
    assert!(cluster.world.now() - began < Duration::from_millis(1_100));

    cluster.heal();
    cluster.agree();
    assert_eq!(read(&cluster, late, Consistency::Stale, PATIENCE).unwrap().value, 2);
}

#[test]
fn a_node_applies_its_own_writes_before_it_stops() {
    let (mut cluster, leader) = Cluster::three(79);
    let mut session = cluster.open(leader, 7);
    let follower = cluster.other_than(leader);
    cluster.add(follower, &mut session, 1);
    cluster.ask(follower, PATIENCE, async |node, _| node.shutdown(PATIENCE).await);
    cluster.isolate(follower);
    cluster.restart(follower);
    assert_eq!(read(&cluster, follower, Consistency::Stale, PATIENCE).unwrap().value, 1);
}

#[test]
fn a_stale_read_after_a_crash_includes_the_writes_of_its_node() {
    for is_leader in [false, true] {
        let (mut cluster, leader) = Cluster::three(80);
        let mut session = cluster.open(leader, 7);
        let node = if is_leader { leader } else { cluster.other_than(leader) };
        cluster.add(node, &mut session, 1);
        cluster.restart(node);
        assert_eq!(read(&cluster, node, Consistency::Stale, PATIENCE).unwrap().value, 1);
    }
}

#[test]
fn a_stale_read_knows_its_age() {
    let (cluster, leader) = Cluster::three(72);
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 1);
    let follower = cluster.other_than(leader);
    cluster.pass(Duration::from_millis(300));
    for number in [leader, follower] {
        let seen = read(&cluster, number, Consistency::Stale, PATIENCE).unwrap();
        assert_eq!(seen.value, 1);
        assert!(matches!(seen.age, Age::AtMost(age) if age < Duration::from_millis(150)), "{:?}", seen.age);
    }
    cluster.isolate(follower);
    cluster.add(leader, &mut session, 1);
    // The time in which its machine is suspended counts, and a wall clock that is set does not.
    cluster.world.suspend(follower);
    cluster.pass(Duration::from_secs(1));
    cluster.world.wake(follower);
    cluster.world.jump_wall_clock(follower, 3_600_000);
    cluster.pass(Duration::from_secs(2));
    let seen = read(&cluster, follower, Consistency::Stale, PATIENCE).unwrap();
    assert_eq!(seen.value, 1);
    let bounds = Duration::from_secs(3)..Duration::from_millis(3_300);
    assert!(matches!(seen.age, Age::AtMost(age) if bounds.contains(&age)), "{:?}", seen.age);
}

#[test]
fn a_leader_without_a_quorum_is_not_ready() {
    let (cluster, leader) = Cluster::three(74);
    cluster.until("it serves", |cluster| cluster.status(leader).is_ready());
    for number in cluster.others::<2>(leader) {
        cluster.isolate(number);
    }
    cluster.pass(Duration::from_secs(2));
    let status = cluster.status(leader);
    assert!(status.role == Role::Leader && !status.is_ready(), "{status:?}");
    cluster.heal();
    cluster.until("it serves again", |cluster| cluster.status(cluster.leader()).is_ready());
}

#[test]
fn an_isolated_leader_says_how_long_it_has_been_alone() {
    let (cluster, leader) = Cluster::three(73);
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 1);
    cluster.isolate(leader);
    cluster.add(cluster.other_than(leader), &mut session, 1);
    cluster.pass(Duration::from_secs(2));
    let seen = read(&cluster, leader, Consistency::Stale, PATIENCE).unwrap();
    assert_eq!(seen.value, 1);
    assert!(matches!(seen.age, Age::AtMost(age) if age > Duration::from_secs(2)), "{:?}", seen.age);
}

#[test]
fn a_restarted_node_alone_cannot_tell_the_age() {
    let (mut cluster, leader) = Cluster::three(74);
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 1);
    cluster.agree();
    let follower = cluster.other_than(leader);
    cluster.crash(follower);
    cluster.isolate(follower);
    cluster.start(follower);
    let seen = read(&cluster, follower, Consistency::Stale, PATIENCE).unwrap();
    assert_eq!(seen.age, Age::Unbounded);
}

/// An answer that a member sent before the others elected a new leader confirms nothing about later times,
/// however late it arrives.
#[test]
fn a_late_answer_vouches_for_no_read() {
    let (cluster, leader) = Cluster::three(75);
    let mut session = cluster.open(leader, 7);
    assert_eq!(cluster.add(leader, &mut session, 1), 1);
    cluster.agree();
    cluster.pass(Duration::from_millis(300));
    let others: [u64; 2] = cluster.others(leader);
    for (number, delay_us) in others.iter().zip([950_000, 1_000_000]) {
        let late = LinkPolicy { delay_min_us: delay_us, delay_max_us: delay_us, ..LinkPolicy::default() };
        cluster.world.set_link(*number, leader, late);
    }
    session.sequence += 1;
    let (node, deadline) = (cluster.nodes[&leader].clone(), cluster.deadline(leader, PATIENCE));
    let Session { id, sequence } = session;
    cluster.observer.spawn("a write whose answers are late", async move {
        node.write(id, sequence, 1, counter::add("x", 1), deadline).await;
    });
    cluster.pass(Duration::from_millis(5));
    for number in &others {
        cluster.world.set_link(leader, *number, LinkPolicy { cut: true, ..LinkPolicy::default() });
    }
    let cut_at = cluster.world.now();
    assert_eq!(
        cluster.add(others[0], &mut session, 1),
        3,
        "the others have a leader, and what the old one sent"
    );
    let elected = cluster.world.now() - cut_at;
    assert!(elected < Duration::from_millis(850), "{elected:?}");
    cluster.pass(Duration::from_millis(860) - elected);
    match read(&cluster, leader, Consistency::Linearizable, Duration::from_secs(1)) {
        Ok(seen) => assert_eq!(seen.value, 3),
        Err(error) => assert!(matches!(error, ReadError::Refused(_) | ReadError::Deadline), "{error:?}"),
    }
}
