//! Tests of members that receive a state which takes long to send or to install.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use raft_node::{ChangeError, MemberChange};
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE, Session};

/// Creates three nodes that keep a short log. Their state cannot be compressed, and is larger than a window
/// of parts.
fn with_state(seed: u64) -> (Cluster, u64, Session) {
    let (cluster, leader) = Cluster::started(seed, 3, |config| {
        config.log.entries_max = 100;
        config.log.entries = 10;
    });
    let mut session = cluster.open(leader, 7);
    write(&cluster, leader, &mut session, 600);
    (cluster, leader, session)
}

/// Writes `count` rows of about a kilobyte.
fn write(cluster: &Cluster, number: u64, session: &mut Session, count: u64) {
    for _ in 0..count {
        let mut random = session.sequence;
        let name = (0..60).map(|_| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            format!("{random:016x}")
        });
        cluster.add_row(number, session, &name.collect::<String>());
    }
}

/// Restarts node `lost` with an empty disk. Messages between this node and the others take `time` in each
/// direction.
fn lose(cluster: &mut Cluster, lost: u64, time: Duration) {
    for other in cluster.others::<2>(lost) {
        cluster.link(other, lost, time);
    }
    cluster.restart_empty(lost);
    cluster.pass(Duration::from_secs(1));
}

#[test]
fn a_member_that_installs_a_snapshot_for_long_is_waited_for() {
    let (mut cluster, leader, session) = with_state(300);
    // While a session is open, the leader writes an entry every second, which the slow disk cannot follow.
    cluster.ask(leader, PATIENCE, async move |node, at| node.close_session(session.id, at).await);
    let lost = cluster.other_than(leader);
    lose(&mut cluster, lost, Duration::from_micros(500));
    // The snapshot is synced more than once. In the meantime, the node follows no leader.
    cluster.slow_disk(lost, Duration::from_secs(8));
    let new = cluster.replace(leader, lost, ENOUGH).expect("it is waited for");
    assert_eq!(cluster.status(lost).id, new);
    cluster.slow_disk(lost, Duration::from_millis(1));
    cluster.agree();
    let mut session = cluster.open(leader, 8);
    cluster.add(leader, &mut session, 1);
}

/// Starts to replace `lost`. The result is set when the cluster has answered.
fn begin(cluster: &Cluster, through: u64, lost: u64) -> Arc<OnceLock<Result<u64, ChangeError>>> {
    let (node, deadline) = (cluster.nodes[&through].clone(), cluster.deadline(through, ENOUGH));
    let answer = Arc::new(OnceLock::new());
    let given = Arc::clone(&answer);
    cluster.observer.spawn("replace", async move {
        let changed = node.change(MemberChange::Replace { old: lost, address: None }, deadline).await;
        given.set(changed).expect("it is answered once");
    });
    answer
}

#[test]
fn a_member_is_taken_in_although_newer_snapshots_come_faster_than_one_is_sent() {
    let (mut cluster, leader, mut session) = with_state(310);
    let lost = cluster.other_than(leader);
    lose(&mut cluster, lost, FAR);
    let (answer, mut backups) = (begin(&cluster, leader, lost), 0);
    while answer.get().is_none() {
        cluster.add(leader, &mut session, 1);
        cluster.ask(leader, PATIENCE, async |node, at| node.backup(at).await).expect("a snapshot is written");
        backups += 1;
        cluster.pass(Duration::from_millis(200));
    }
    assert!(answer.get().is_some_and(Result::is_ok), "{answer:?}");
    assert!(backups > 4, "the snapshot was sent before {backups} newer ones came");
}

#[test]
fn a_member_is_taken_in_although_the_log_outgrows_its_limit_while_a_snapshot_is_sent() {
    let (mut cluster, leader, mut session) = with_state(320);
    let lost = cluster.other_than(leader);
    lose(&mut cluster, lost, FAR);
    let (answer, mut writes) = (begin(&cluster, leader, lost), 0);
    while answer.get().is_none() {
        write(&cluster, leader, &mut session, 1);
        writes += 1;
        cluster.pass(Duration::from_millis(sweep::pick(10, 0)));
    }
    assert!(answer.get().is_some_and(Result::is_ok), "{answer:?}");
    assert!(writes > 200, "the log kept all {writes} writes anyway");
    cluster.link(leader, lost, Duration::from_micros(500));
    cluster.agree();
    // The log is purged again once no member needs it.
    write(&cluster, leader, &mut session, 200);
    let status = cluster.status(leader);
    let purged = status.purged.map_or(0, |place| place.index);
    assert!(status.last_log_index.is_some_and(|last| last < purged + 200), "{status:?}");
}

#[test]
fn a_change_that_ended_early_goes_on_under_another_leader() {
    let (mut cluster, leader, mut session) = with_state(330);
    write(&cluster, leader, &mut session, 600);
    let lost = cluster.other_than(leader);
    let other = *cluster.nodes.keys().find(|number| ![leader, lost].contains(*number)).expect("three nodes");
    lose(&mut cluster, lost, FAR);
    // At this distance, the node may not even answer in time.
    let ended = loop {
        let ended = cluster.replace(leader, lost, Duration::from_secs(1)).expect_err("it takes longer");
        if !matches!(ended, ChangeError::Unreachable { .. }) {
            break ended;
        }
    };
    assert!(
        matches!(&ended, ChangeError::Unfinished { step } if step.contains("sending the state")),
        "{ended}"
    );

    // Any node reports the progress.
    let received = |through: u64| {
        let learners = cluster.ask(through, PATIENCE, async |node, at| node.learners(at).await);
        let learners = learners.expect("a leader answers");
        let learner = learners.into_iter().find(|learner| !learner.voter).expect("a member without a vote");
        assert!(learner.answers && learner.id == cluster.status(lost).id, "{learner:?}");
        // There is no snapshot until the leader knows that the log is not sufficient.
        let Some(snapshot) = learner.snapshot else { return 0 };
        assert!(snapshot.size.is_none_or(|size| snapshot.received < size), "{snapshot:?}");
        snapshot.received
    };
    while received(other) == 0 {
        cluster.pass(Duration::from_millis(50));
    }
    assert!(received(leader) > 0);

    assert_eq!(cluster.change(leader, MemberChange::Lead { id: Some(other) }, PATIENCE), Ok(other));
    let id = cluster.status(lost).id;
    assert_eq!(cluster.replace(leader, lost, ENOUGH), Ok(id), "it keeps the id that it got first");
    write(&cluster, other, &mut session, 1);
    cluster.agree();
}

/// Time of a message to a distant node, in each direction.
const FAR: Duration = Duration::from_millis(80);

/// Longer than any change takes, in virtual time.
const ENOUGH: Duration = Duration::from_secs(300);
