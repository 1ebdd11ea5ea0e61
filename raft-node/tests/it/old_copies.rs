//! Tests of members whose disks are older copies of themselves, as after a machine image was restored.

use std::time::Duration;

use raft_node::status::{Phase, StopReason};
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE, Session};
use crate::support::old_copies::fork_and_return;

/// Returns three nodes after a few writes, and a session.
fn three(seed: u64) -> (Cluster, u64, Session) {
    let (cluster, leader) = Cluster::three(seed);
    let mut session = cluster.open(leader, 7);
    for _ in 0..5 {
        cluster.add(leader, &mut session, 1);
    }
    (cluster, leader, session)
}

#[test]
fn a_follower_with_an_older_copy_catches_up() {
    for seed in sweep::cases(100..110) {
        let (mut cluster, leader, mut session) = three(seed);
        let follower = cluster.other_than(leader);
        let copy = cluster.copy_disk(follower);
        cluster.start(follower);
        cluster.agree();
        for _ in 0..20 {
            cluster.add(leader, &mut session, 1);
        }
        cluster.restart_with(follower, copy);
        cluster.until("it is a member like any other", |cluster| {
            cluster.status(follower).phase == Phase::Running
                && cluster.status(follower).applied == cluster.status(leader).applied
        });
        cluster.agree();
        // The node can vote again, so the cluster survives the loss of the leader.
        cluster.crash(leader);
        let next = cluster.leader();
        assert_eq!(cluster.add(next, &mut session, 0), 25, "seed {seed}");
    }
}

#[test]
fn a_former_leader_with_an_older_copy_catches_up() {
    for seed in sweep::cases(110..115) {
        let (mut cluster, leader, mut session) = three(seed);
        let copy = cluster.copy_disk(leader);
        cluster.leader();
        cluster.start(leader);
        cluster.agree();
        let next = cluster.leader();
        for _ in 0..20 {
            cluster.add(next, &mut session, 1);
        }
        cluster.restart_with(leader, copy);
        cluster.agree();
        assert_eq!(cluster.add(leader, &mut session, 0), 25, "seed {seed}");
    }
}

#[test]
fn an_older_copy_elects_no_leader_that_lacks_what_it_had_acknowledged() {
    for seed in sweep::cases(120..126) {
        let (mut cluster, leader) = Cluster::started(seed, 5, |_| {});
        let mut session = cluster.open(leader, 7);
        let others: [u64; 4] = cluster.others(leader);
        let copy = cluster.copy_disk(others[0]);
        cluster.start(others[0]);
        cluster.agree();
        // The leader and two followers are a quorum. One follower loses entries, and the leader is lost.
        for away in &others[2..] {
            cluster.isolate(*away);
        }
        for _ in 0..20 {
            cluster.add(leader, &mut session, 1);
        }
        // With the next heartbeat, the other follower learns which entries this one acknowledged.
        cluster.pass(Duration::from_millis(100));
        cluster.crash(leader);
        cluster.crash(others[0]);
        cluster.give_disk(others[0], copy);
        cluster.heal();
        cluster.start(others[0]);
        let next = cluster.leader();
        assert_eq!(cluster.add(next, &mut session, 0), 20, "seed {seed}: acknowledged writes are lost");
        let phase = Phase::OldCopy { missing: vec![leader] };
        cluster.until("only the lost leader is missing", |cluster| cluster.status(others[0]).phase == phase);
        cluster.start(leader);
        cluster.agree();
    }
}

#[test]
fn an_older_copy_gives_no_early_vote_before_all_have_said_what_they_remember() {
    for seed in sweep::cases(170..182) {
        let (mut cluster, leader) = Cluster::started(seed, 5, |_| {});
        let mut session = cluster.open(leader, 7);
        let [restored, witness, one, two] = cluster.others(leader);
        let copy = cluster.copy_disk(restored);
        cluster.start(restored);
        cluster.agree();
        cluster.isolate(one);
        cluster.isolate(two);
        for _ in 0..20 {
            cluster.add(leader, &mut session, 1);
        }
        cluster.pass(Duration::from_millis(60));
        // The leader also restarts, and reports that it is no longer the leader. It had not stored all of its
        // records.
        cluster.crash(leader);
        cluster.crash(restored);
        cluster.give_disk(restored, copy);
        cluster.isolate(leader);
        cluster.isolate(witness);
        // Two nodes without the writes need one more vote. The witness knows that this node must not give it.
        cluster.link(one, two, Duration::from_micros(200));
        for other in [one, two, leader] {
            cluster.link(restored, other, Duration::from_micros(200));
        }
        cluster.link(restored, witness, Duration::from_millis(30));
        cluster.start(leader);
        cluster.start(restored);
        cluster.pass(Duration::from_secs(2));
        cluster.heal();
        let next = cluster.leader();
        assert_eq!(cluster.add(next, &mut session, 0), 20, "seed {seed}: acknowledged writes are lost");
    }
}

#[test]
fn an_older_copy_takes_no_part_while_a_member_is_missing_that_may_know_more() {
    let (mut cluster, leader, mut session) = three(140);
    let [follower, missing] = cluster.others(leader);
    let copy = cluster.copy_disk(follower);
    cluster.start(follower);
    cluster.agree();
    for _ in 0..5 {
        cluster.add(leader, &mut session, 1);
    }
    cluster.pass(Duration::from_millis(100));
    cluster.crash(missing);
    cluster.restart_with(follower, copy);
    cluster.pass(Duration::from_secs(10));
    assert_eq!(cluster.status(follower).phase, Phase::OldCopy { missing: vec![missing] });
    assert!(cluster.status(follower).applied < cluster.status(leader).applied);
    cluster.start(missing);
    cluster.agree();
    cluster.until("it is a full member", |cluster| cluster.status(follower).phase == Phase::Running);
}

#[test]
fn members_that_were_all_restored_start_with_the_newest_copy() {
    for seed in sweep::cases(150..154) {
        let (mut cluster, leader, mut session) = three(seed);
        // Each image is slightly newer than the previous one. None includes the last writes.
        let mut copies = Vec::new();
        for number in cluster.numbers() {
            copies.push((number, cluster.copy_disk(number)));
            cluster.start(number);
            cluster.agree();
            cluster.add(number, &mut session, 1);
            cluster.agree();
            // The other members learn which entries it acknowledged.
            cluster.pass(Duration::from_secs(2));
        }
        cluster.add(leader, &mut session, 100);
        for (number, copy) in copies {
            cluster.crash(number);
            cluster.give_disk(number, copy);
        }
        cluster.start_all();
        let next = cluster.leader();
        // The session is as old as the images, so its later writes are unknown.
        let mut session = cluster.open(next, 8);
        assert_eq!(cluster.add(next, &mut session, 0), 7, "seed {seed}");
        cluster.agree();
        cluster.until("all are full members", |cluster| {
            cluster.nodes.values().all(|node| node.status().phase == Phase::Running)
        });
    }
}

#[test]
fn data_from_before_a_replacement_is_refused() {
    let (mut cluster, leader, _) = three(160);
    let lost = cluster.other_than(leader);
    let copy = cluster.copy_disk(lost);
    cluster.restart_empty(lost);
    cluster.pass(Duration::from_secs(2));
    let new = cluster.replace(leader, lost, PATIENCE).expect("the lost member is replaced");
    cluster.agree();
    cluster.restart_with(lost, copy);
    cluster.until("it is refused", |cluster| {
        let named = format!("replaced by node {new}");
        matches!(&cluster.status(lost).phase, Phase::Stopped(StopReason::Foreign(why)) if why.contains(&named))
    });
}

#[test]
fn a_member_keeps_the_writes_that_a_majority_of_older_copies_lacks() {
    // The copies write less, as much or more, under the same leader and term or under others.
    for seed in 170..sweep::pick(173, 179) {
        let (cluster, ..) = three(seed);
        fork_and_return(cluster, 4, 1 + seed % 3 * 3);
    }
}
