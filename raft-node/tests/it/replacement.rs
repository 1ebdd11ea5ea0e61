//! Tests of members that lost their data, and of their replacements.

use std::time::Duration;

use raft_node::status::{Phase, Role};
use raft_node::{ChangeError, MemberChange};

use crate::support::cluster::{Cluster, PATIENCE, address};

#[test]
fn a_wiped_node_neither_votes_nor_appends_until_it_is_replaced() {
    let (mut cluster, leader) = Cluster::three(80);
    let mut session = cluster.open(leader, 7);
    for amount in 1..=10 {
        cluster.add(leader, &mut session, amount);
    }
    let lost = cluster.other_than(leader);
    cluster.restart_empty(lost);
    cluster.pass(Duration::from_secs(5));
    let status = cluster.status(lost);
    assert_eq!((status.phase, status.cluster, status.vote.term), (Phase::Replaced { id: lost }, None, 0));
    // The cluster continues in the meantime.
    cluster.add(leader, &mut session, 1);

    let through = *cluster.nodes.keys().find(|number| **number != leader && **number != lost).unwrap();
    let new = cluster.replace(through, lost, PATIENCE).expect("the lost member is replaced");
    assert!(new > 999, "a new id: {new}");
    cluster.until("the new member runs", |cluster| cluster.status(lost).phase == Phase::Running);
    assert_eq!(cluster.status(lost).id, new);
    cluster.agree();
    let voters: Vec<u64> =
        cluster.status(leader).members.iter().filter(|member| member.voter).map(|member| member.id).collect();
    assert!(voters.contains(&new) && !voters.contains(&lost) && voters.len() == 3, "{voters:?}");

    // The new member can vote: the cluster survives the loss of another node.
    cluster.crash(leader);
    let next = cluster.leader();
    assert_eq!(cluster.add(next, &mut session, 0), 56);
    // After a restart with the same command line, it has the same id.
    cluster.restart(lost);
    cluster.leader();
    assert_eq!(cluster.status(lost).id, new);
    assert_eq!(cluster.add(lost, &mut session, 0), 56);
}

#[test]
fn a_member_that_was_replaced_and_lost_again_is_named_by_its_new_id() {
    let (mut cluster, leader) = Cluster::three(81);
    let lost = cluster.other_than(leader);
    for round in 0..2 {
        let before = if round == 0 { lost } else { cluster.status(lost).id };
        cluster.restart_empty(lost);
        assert_eq!(cluster.status(lost).phase, Phase::Replaced { id: before });
        cluster.replace(leader, before, PATIENCE).expect("the lost member is replaced");
        cluster.until("it runs", |cluster| cluster.status(lost).phase == Phase::Running);
    }
    cluster.agree();
}

#[test]
fn a_replacement_that_is_asked_for_by_several_ways_at_once_happens_once() {
    let (mut cluster, leader) = Cluster::three(84);
    let lost = cluster.other_than(leader);
    cluster.restart_empty(lost);
    cluster.pass(Duration::from_secs(2));
    let asks = cluster.others::<2>(lost).map(|number| {
        let (node, deadline) = (cluster.nodes[&number].clone(), cluster.deadline(number, PATIENCE));
        async move { node.change(MemberChange::Replace { old: lost, address: None }, deadline).await }
    });
    let answers = cluster.run(futures_util::future::join_all(asks));
    let [Ok(one), Ok(two)] = answers[..] else { panic!("{answers:?}") };
    assert_eq!(one, two);
    cluster.agree();
    assert_eq!(cluster.status(leader).members.len(), 3);
    // A repeated request returns the same answer.
    assert_eq!(cluster.replace(leader, lost, PATIENCE), Ok(one));
}

/// Wipes the disk of node `lost`, starts a replacement on the leader, and returns as soon as `is_there`
/// returns true.
fn replace_until(cluster: &mut Cluster, leader: u64, lost: u64, is_there: impl Fn(&Cluster) -> bool) {
    cluster.restart_empty(lost);
    // Wait until the leader has noticed that its connection belongs to an earlier process.
    cluster.pass(Duration::from_secs(1));
    let (node, deadline) = (cluster.nodes[&leader].clone(), cluster.deadline(leader, Duration::from_secs(1)));
    cluster.observer.spawn("replace", async move {
        // The answer does not matter, since the change is interrupted.
        let _ = node.change(MemberChange::Replace { old: lost, address: None }, deadline).await;
    });
    let end = cluster.world.now() + PATIENCE;
    while !is_there(cluster) {
        assert!(cluster.world.now() < end, "the replacement never came so far");
        cluster.pass(Duration::from_micros(100));
    }
}

/// Returns the members known to node `number`: id, address, and whether they vote.
fn members(cluster: &Cluster, number: u64) -> Vec<(u64, String, bool)> {
    let members = cluster.status(number).members.into_iter();
    members.map(|member| (member.id, member.address, member.voter)).collect()
}

#[test]
fn a_replacement_whose_leader_goes_half_way_is_ended_by_the_next_one() {
    for removes in [false, true] {
        let (mut cluster, leader) = Cluster::three(85);
        let lost = cluster.other_than(leader);
        let other = *cluster.nodes.keys().find(|number| ![leader, lost].contains(*number)).unwrap();
        // The joint configuration has both sets of voters: the old one with the lost node, and the new one.
        let votes = |cluster: &Cluster| members(cluster, other).iter().filter(|(.., votes)| *votes).count();
        replace_until(&mut cluster, leader, lost, |cluster| votes(cluster) == 4);
        let new = cluster.status(lost).id;
        cluster.restart(leader);
        let next = cluster.leader();
        let mut left = vec![leader, other, new];
        if removes {
            // Sent before anything else completes the replacement: this change must not bring the lost node
            // back.
            let gone = leader.min(other);
            cluster.change(next, MemberChange::Remove { id: gone }, PATIENCE).unwrap();
            left.retain(|id| *id != gone);
        }
        left.sort_unstable();
        cluster.until("the lost one is no member any more", |cluster| {
            let members = members(cluster, lost);
            members.iter().all(|(.., votes)| *votes) && members.iter().map(|(id, ..)| *id).eq(left.clone())
        });
    }
}

#[test]
fn nobody_is_called_at_the_address_of_a_successor_but_the_successor() {
    let (mut cluster, leader) = Cluster::three(86);
    let lost = cluster.other_than(leader);
    // The replacement is lost again before it could vote: two members used this address, and neither will
    // return.
    replace_until(&mut cluster, leader, lost, |cluster| members(cluster, leader).len() == 4);
    cluster.restart_empty(lost);
    cluster.pass(Duration::from_secs(2));
    let new = cluster.replace(leader, lost, PATIENCE).expect("the lost member is replaced");
    cluster.agree();
    let at =
        |number| members(&cluster, number).into_iter().filter(|(_, at, _)| *at == address(lost).to_string());
    assert_eq!(at(leader).collect::<Vec<_>>(), [(new, address(lost).to_string(), true)]);
    assert_eq!(members(&cluster, leader).len(), 3);
}

#[test]
fn a_member_that_is_alive_is_not_replaced() {
    let (cluster, leader) = Cluster::three(82);
    let other = cluster.other_than(leader);
    assert_eq!(cluster.replace(leader, other, PATIENCE), Err(ChangeError::StillAlive { id: other }));
    assert_eq!(cluster.replace(leader, 9, PATIENCE), Err(ChangeError::UnknownMember { id: 9 }));
    assert_eq!(cluster.status(leader).role, Role::Leader);
}

#[test]
fn a_replacement_that_would_cost_the_quorum_is_refused() {
    let (mut cluster, leader) = Cluster::started(83, 5, |_| {});
    let others: [u64; 4] = cluster.others(leader);
    cluster.wipe(others[0]);
    cluster.crash(others[1]);
    cluster.start(others[0]);
    cluster.pass(Duration::from_secs(2));
    let new = cluster.replace(leader, others[0], PATIENCE).expect("three of five are enough");
    assert!(new > 999);
    cluster.crash(others[2]);
    cluster.wipe(others[3]);
    cluster.start(others[3]);
    cluster.pass(Duration::from_millis(1_000));
    let refused =
        cluster.replace(leader, others[3], Duration::from_secs(3)).expect_err("two of five are too few");
    assert!(matches!(refused, ChangeError::QuorumAtRisk { .. } | ChangeError::Refused(_)), "{refused}");
}
