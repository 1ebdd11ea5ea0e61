//! Tests with failing disks.

use std::time::Duration;

use raft_node::outcome::{Consistency, NodeRefusal, WriteOutcome};
use raft_node::status::{Phase, Role, StopReason};
use raft_node::{NodeConfig, StartError};

use crate::support::cluster::{Cluster, PATIENCE};
use crate::support::counter;
use crate::support::reads::read;

#[test]
fn a_node_whose_disk_fails_stops_with_the_reason_and_the_others_go_on() {
    let (mut cluster, leader) = Cluster::three(95);
    let mut session = cluster.open(leader, 7);
    cluster.fail_disk(leader);
    let other = cluster.other_than(leader);
    assert_eq!(cluster.add(other, &mut session, 1), 1);
    cluster.until("the node stopped", |cluster| {
        matches!(cluster.status(leader).phase, Phase::Stopped(StopReason::Fatal(_)))
    });
    let node = cluster.nodes[&leader].clone();
    let StopReason::Fatal(reason) = cluster.run(async move { node.stopped().await }) else { unreachable!() };
    assert!(reason.contains("sync") || reason.contains("disk"), "{reason}");
    cluster.restart(leader);
    cluster.agree();
    cluster.pass(Duration::from_millis(10));
}

/// They cannot vote any more, so there would never be a leader whose entries show them the failure.
#[test]
fn nodes_whose_disks_fail_during_an_election_stop() {
    let (mut cluster, leader) = Cluster::three(95);
    cluster.agree();
    cluster.pass(Duration::from_secs(2));
    cluster.crash(leader);
    let others = cluster.others::<2>(leader);
    cluster.pass(Duration::from_millis(50));
    others.into_iter().for_each(|number| cluster.fail_disk(number));
    let has_stopped = |cluster: &Cluster, number: &u64| {
        matches!(cluster.status(*number).phase, Phase::Stopped(StopReason::Fatal(_)))
    };
    cluster.until("a node stopped", |cluster| others.iter().any(|number| has_stopped(cluster, number)));
}

/// Free space below any reserve, but not zero.
const LITTLE: u64 = 1 << 20;

#[test]
fn a_leader_whose_disk_is_full_lets_another_lead_and_writes_go_on() {
    let (mut cluster, leader) = Cluster::three(96);
    let mut session = cluster.open(leader, 7);
    cluster.set_free(leader, LITTLE);
    cluster.until("another one leads", |cluster| cluster.status(leader).role != Role::Leader);
    let next = cluster.leader();
    assert_ne!(next, leader);
    // The node with the full disk forwards writes, and still stores them.
    assert_eq!(cluster.add(leader, &mut session, 3), 3);
    cluster.agree();
    cluster.restart(leader);
    cluster.agree();
}

#[test]
fn the_only_member_with_space_takes_the_lead() {
    for roomy in 1..=3 {
        let (cluster, leader) = Cluster::three(94);
        let mut session = cluster.open(leader, 7);
        cluster.others::<2>(roomy).into_iter().for_each(|number| cluster.set_free(number, LITTLE));
        cluster.until("it leads", |cluster| cluster.status(roomy).role == Role::Leader);
        assert_eq!(cluster.add(leader, &mut session, 3), 3);
    }
}

#[test]
fn full_disks_refuse_writes_serve_reads_and_resume_alone() {
    let (cluster, leader) = Cluster::three(97);
    let mut session = cluster.open(leader, 7);
    assert_eq!(cluster.add(leader, &mut session, 3), 3);
    cluster.numbers().into_iter().for_each(|number| cluster.set_free(number, LITTLE));
    cluster.pass(Duration::from_secs(5));
    let (number, sequence) = (cluster.leader(), session.sequence + 1);
    match cluster.write(number, session.id, sequence, 1, PATIENCE) {
        WriteOutcome::Refused(NodeRefusal::DiskFull { free, reserve }) => {
            assert_eq!(free, LITTLE);
            assert!(reserve > free);
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(read(&cluster, number, Consistency::Linearizable, PATIENCE).unwrap().value, 3);
    cluster.numbers().into_iter().for_each(|number| cluster.set_free(number, u64::MAX));
    cluster.pass(Duration::from_secs(1));
    assert_eq!(cluster.add(number, &mut session, 2), 5);
}

#[test]
fn a_follower_without_any_space_stops_and_the_others_go_on() {
    let (mut cluster, leader) = Cluster::three(98);
    let mut session = cluster.open(leader, 7);
    let follower = cluster.other_than(leader);
    cluster.set_free(follower, 0);
    assert_eq!(cluster.add(leader, &mut session, 1), 1);
    cluster.until("the follower stopped", |cluster| {
        matches!(&cluster.status(follower).phase, Phase::Stopped(StopReason::Fatal(reason)) if reason.contains("space"))
    });
    assert_eq!(cluster.add(leader, &mut session, 1), 2);
    cluster.crash(follower);
    cluster.set_free(follower, u64::MAX);
    cluster.start(follower);
    cluster.agree();
}

/// Starts three nodes, then stops one and damages a row on its disk. Returns its number. If `verifies` is
/// set, all nodes check for damaged rows at their start.
fn with_a_damaged_row(verifies: bool) -> (Cluster, u64) {
    let configure: fn(&mut NodeConfig) = if verifies {
        |config| (config.engine.unsaved_size_max, config.engine.verify) = (0, true)
    } else {
        |config| config.engine.unsaved_size_max = 0
    };
    let (mut cluster, leader) = Cluster::started(99, 3, configure);
    let mut session = cluster.open(leader, 7);
    cluster.add_row(leader, &mut session, "rare");
    // Every round is saved, so that the row is not written again when entries are applied again. A save is durable with
    // the next entry.
    for _ in 0..2 {
        cluster.agree();
        cluster.add(leader, &mut session, 1);
    }
    cluster.agree();
    let damaged = cluster.other_than(leader);
    cluster.crash(damaged);
    let store = cluster.open_disk(damaged).store;
    let trees = store.trees().expect("the disk works").into_iter().filter(|tree| tree.starts_with("sm."));
    let rows = trees.flat_map(|tree| {
        let rows = store.range(&tree, &[], None, usize::MAX).expect("the disk works");
        rows.into_iter().map(move |(key, value)| (tree.clone(), key, value))
    });
    let (tree, key, value) =
        rows.into_iter().find(|(_, key, _)| key.ends_with(b"rare")).expect("it was saved");
    let mut value = value.to_vec();
    *value.last_mut().expect("a row is not empty") ^= 1;
    store.insert(&tree, &key, &value).expect("the disk works");
    let synced = store.sync();
    cluster.run(async move { synced.await.expect("the disk works") });
    (cluster, damaged)
}

#[test]
fn a_row_is_repaired_although_its_reader_drops_the_error() {
    let (mut cluster, damaged) = with_a_damaged_row(false);
    cluster.start(damaged);
    cluster.agree();
    let read =
        |cluster: &Cluster, number| cluster.nodes[&number].look(|rows, _| counter::value(rows, "rare").ok());
    assert_eq!(read(&cluster, damaged), None);
    cluster.until("it is repaired", |cluster| cluster.nodes[&damaged].condition().repair_count == 1);
    assert_eq!(read(&cluster, damaged), read(&cluster, cluster.other_than(damaged)));
    assert_eq!(cluster.status(damaged).phase, Phase::Running);
}

#[test]
fn a_newer_row_of_a_member_is_no_copy_and_the_damage_is_not_forgotten() {
    let (mut cluster, damaged) = with_a_damaged_row(false);
    let other = cluster.other_than(damaged);
    let mut session = cluster.open(other, 8);
    cluster.add_row(other, &mut session, "rare");
    cluster.start(damaged);
    cluster
        .until("it stops", |it| matches!(it.status(damaged).phase, Phase::Stopped(StopReason::Damaged(_))));
    assert_eq!(cluster.nodes[&damaged].condition().repair_count, 0);
    cluster.crash(damaged);
    assert!(matches!(cluster.try_start(damaged), Err(StartError::Damaged(_))));
}

#[test]
fn a_start_that_verifies_finds_a_damaged_row() {
    let (mut cluster, damaged) = with_a_damaged_row(true);
    let refused = cluster.try_start(damaged).expect_err("it is damaged");
    assert!(matches!(refused, StartError::Damaged(_)), "{refused}");
}
