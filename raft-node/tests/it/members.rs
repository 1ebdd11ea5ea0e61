//! Tests of changes to the members and the leader.

use std::time::Duration;

use raft_node::status::Phase;
use raft_node::{ChangeError, MemberChange};
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE, address};

fn change(cluster: &Cluster, number: u64, change: MemberChange) -> Result<u64, ChangeError> {
    cluster.change(number, change, PATIENCE)
}

fn add(cluster: &Cluster, number: u64, new: u64) -> Result<u64, ChangeError> {
    change(cluster, number, MemberChange::Add { address: address(new).to_string() })
}

/// Returns the ids of the voters known to node `number`.
fn voters(cluster: &Cluster, number: u64) -> Vec<u64> {
    cluster.status(number).members.iter().filter(|member| member.voter).map(|member| member.id).collect()
}

/// Returns a cluster of all `count` nodes except the last one, which lists the others, and its leader.
fn and_one(seed: u64, count: u64) -> (Cluster, u64) {
    Cluster::started(seed, count, |config| {
        let last = config.members.len() as u64;
        config.joining = config.id == last;
        config.members.retain(|(id, _)| *id != last);
    })
}

#[test]
fn a_node_is_added_and_any_is_removed_even_the_leader() {
    let (mut cluster, leader) = and_one(100, 4);
    let mut session = cluster.open(leader, 7);
    cluster.add(leader, &mut session, 5);
    let follower = (1..=3).find(|number| *number != leader).unwrap();
    let new = add(&cluster, follower, 4).expect("it is taken in");
    assert_eq!(add(&cluster, leader, 4), Ok(new), "asked again, the answer is the same");
    cluster.until("it runs", |cluster| cluster.status(4).phase == Phase::Running);
    assert_eq!(voters(&cluster, leader), [1, 2, 3, new]);

    assert_eq!(change(&cluster, follower, MemberChange::Remove { id: leader }), Ok(leader));
    cluster.until("the others follow another leader", |cluster| {
        let status = cluster.status(follower);
        status.members.len() == 3 && status.leader.is_some_and(|it| it.id != leader)
    });
    cluster.crash(leader);
    assert_eq!(cluster.add(4, &mut session, 1), 6);
    assert_eq!(
        change(&cluster, 4, MemberChange::Remove { id: 99 }),
        Err(ChangeError::UnknownMember { id: 99 })
    );
}

/// Under the next leader, the removed node comes back with its data, and so with its id.
#[test]
fn a_node_that_was_added_again_is_removed_again() {
    let (cluster, leader) = Cluster::started(113, 5, |_| {});
    let removed = cluster.other_than(leader);
    assert_eq!(change(&cluster, leader, MemberChange::Remove { id: removed }), Ok(removed));
    cluster.isolate(leader);
    cluster.until("another one leads", |cluster| cluster.leader() != leader);
    cluster.heal();
    let next = cluster.leader();
    assert_eq!(add(&cluster, next, removed), Ok(removed));
    assert_eq!(change(&cluster, next, MemberChange::Lead { id: Some(leader) }), Ok(leader));
    assert_eq!(change(&cluster, leader, MemberChange::Remove { id: removed }), Ok(removed));
    assert!(!voters(&cluster, leader).contains(&removed));
}

#[test]
fn writes_go_on_while_the_leader_is_removed() {
    let (cluster, leader) = Cluster::three(114);
    let other = cluster.other_than(leader);
    let mut session = cluster.open(other, 7);
    let began = cluster.world.now();
    assert_eq!(change(&cluster, leader, MemberChange::Remove { id: leader }), Ok(leader));
    cluster.add(other, &mut session, 1);
    let took = cluster.world.now() - began;
    assert!(took < Duration::from_millis(100), "{took:?}");
    assert!(!voters(&cluster, other).contains(&leader));
}

#[test]
fn a_node_is_added_by_a_name_that_was_never_looked_up() {
    let (cluster, leader) = and_one(107, 4);
    let added = change(&cluster, leader, MemberChange::Add { address: "node4:7301".to_owned() });
    let new = added.expect("the change waits for the lookup");
    assert_eq!(voters(&cluster, leader), [1, 2, 3, new]);
}

#[test]
fn a_change_that_would_lose_the_quorum_is_refused() {
    let (mut cluster, leader) = Cluster::three(101);
    let [down, up] = cluster.others(leader);
    cluster.crash(down);
    cluster.pass(Duration::from_secs(2));
    // Two voters of which one is down: without the other, nothing could be committed.
    let refused = change(&cluster, leader, MemberChange::Remove { id: up });
    assert_eq!(refused, Err(ChangeError::QuorumAtRisk { alive: vec![leader], needed: 2 }));
    assert_eq!(change(&cluster, leader, MemberChange::Remove { id: down }), Ok(down), "the dead one can go");
    let mut session = cluster.open(up, 7);
    cluster.add(up, &mut session, 5);
    assert_eq!(change(&cluster, leader, MemberChange::Remove { id: up }), Ok(up), "one of two, both alive");
    let refused = change(&cluster, leader, MemberChange::Remove { id: leader });
    assert_eq!(refused, Err(ChangeError::QuorumAtRisk { alive: vec![], needed: 1 }), "nobody would be left");
    assert_eq!(cluster.add(leader, &mut session, 1), 6);
}

#[test]
fn only_an_empty_stranger_is_added() {
    let (mut cluster, leader) = Cluster::three(102);
    let lost = cluster.other_than(leader);
    let member = cluster.status(leader).members.iter().find(|it| it.id == lost).unwrap().clone();
    // A member that has its data is already a member. One that lost it must be replaced.
    assert_eq!(add(&cluster, leader, lost), Ok(member.id));
    cluster.restart_empty(lost);
    cluster.pass(Duration::from_secs(2));
    assert_eq!(add(&cluster, leader, lost), Err(ChangeError::AlreadyMember { id: lost }));
    let nobody = MemberChange::Add { address: address(9).to_string() };
    assert!(matches!(change(&cluster, leader, nobody), Err(ChangeError::Unreachable { .. })));
}

#[test]
fn leadership_goes_to_whom_it_is_given_if_that_one_answers() {
    let (mut cluster, leader) = Cluster::three(103);
    let [next, down] = cluster.others(leader);
    cluster.until("all follow", |cluster| cluster.status(down).is_ready());
    assert_eq!(change(&cluster, down, MemberChange::Lead { id: Some(next) }), Ok(next));
    assert_eq!(cluster.leader(), next);
    cluster.crash(down);
    cluster.pass(Duration::from_secs(2));
    let refused = change(&cluster, next, MemberChange::Lead { id: Some(down) });
    assert_eq!(refused, Err(ChangeError::Unreachable { address: address(down).to_string() }));
    assert_eq!(cluster.leader(), next, "nothing was risked for it");
    let moved = change(&cluster, next, MemberChange::Lead { id: None });
    assert_eq!(moved, Ok(leader));
}

#[test]
fn a_change_that_is_asked_for_when_the_leader_has_died_waits_for_the_next_one() {
    for seed in sweep::cases(104..108) {
        let (mut cluster, leader) = and_one(seed, 4);
        let asked = (1..=3).find(|number| *number != leader).unwrap();
        cluster.until("all follow", |cluster| (1..=3).all(|number| cluster.status(number).is_ready()));
        cluster.crash(leader);
        let began = cluster.world.now();
        let changed = match seed {
            104 => change(&cluster, asked, MemberChange::Lead { id: Some(asked) }).map(|id| id == asked),
            105 => change(&cluster, asked, MemberChange::Remove { id: leader }).map(|id| id == leader),
            106 => add(&cluster, asked, 4).map(|id| id > 999),
            _ => {
                let address = Some(address(4).to_string());
                change(&cluster, asked, MemberChange::Replace { old: leader, address }).map(|id| id > 999)
            }
        };
        assert_eq!(changed, Ok(true), "seed {seed}");
        let took = cluster.world.now() - began;
        assert!(took < Duration::from_secs(3), "seed {seed}: {took:?}");
    }
}

#[test]
fn a_replacement_whose_leader_dies_in_the_midst_is_made_with_the_next_one() {
    for moment in (0..12).step_by(sweep::pick(5, 1)) {
        let (mut cluster, leader) = and_one(110, 6);
        let [removed, asked, ..] = cluster.others::<5>(leader);
        cluster.until("all follow", |cluster| (1..=5).all(|number| cluster.status(number).is_ready()));
        cluster.crash(removed);
        let replace = MemberChange::Replace { old: removed, address: Some(address(6).to_string()) };
        // A member at another address counts as alive for a short time after its last answer.
        cluster.pass(Duration::from_millis(400));
        let (node, deadline) = (cluster.nodes[&asked].clone(), cluster.deadline(asked, PATIENCE));
        let changing = cluster.observer.spawn("replace", async move { node.change(replace, deadline).await });
        cluster.pass(Duration::from_micros(moment * 1_000));
        cluster.crash(leader);
        let new = cluster.run(changing).expect("it ends");
        assert!(new.as_ref().is_ok_and(|id| *id > 999), "{moment} ms: {new:?}");
        let voters = voters(&cluster, asked);
        assert!(voters.len() == 5 && !voters.contains(&removed), "{moment} ms: {voters:?}");
    }
}
