//! Tests of members that are added before they start, of learners, and of names.

use std::time::Duration;

use raft_node::outcome::Consistency;
use raft_node::status::{Phase, Role};
use raft_node::{ChangeError, MemberChange, NodeConfig, Profile, RosterChange, RosterError, RosterMember};
use rpc_core::sim::sweep;

use crate::support::cluster::{Cluster, PATIENCE, address};

const LONG: Duration = Duration::from_secs(5);

/// Returns a running cluster of nodes 1 to 3 that know nothing of node 4, which has not started, and their leader.
fn three_of_four(seed: u64) -> (Cluster, u64) {
    let mut cluster = Cluster::with(seed, 4, |config| {
        config.joining = config.id == 4;
        config.members.retain(|(id, _)| *id != 4 || config.joining);
    });
    for number in 1..=3 {
        start(&mut cluster, number);
    }
    let leader = cluster.leader();
    cluster.until("all have published", |cluster| {
        (1..=3).all(|number| roster(cluster, number).iter().all(|member| member.name.starts_with("infra")))
    });
    (cluster, leader)
}

fn start(cluster: &mut Cluster, number: u64) {
    cluster.start(number);
    let profile =
        Profile::new(format!("infra{number}"), Vec::new(), vec![format!("https://infra{number}:2379")]);
    cluster.nodes[&number].publish(profile);
}

fn roster(cluster: &Cluster, number: u64) -> Vec<RosterMember> {
    cluster.nodes[&number].roster().members
}

fn change(cluster: &Cluster, number: u64, change: RosterChange) -> Result<u64, RosterError> {
    cluster.ask(number, PATIENCE, async move |node, deadline| node.change_roster(change, deadline).await)
}

fn url(number: u64) -> String {
    format!("https://{}", address(number))
}

fn add_fourth(cluster: &Cluster, number: u64, learner: bool) -> u64 {
    change(cluster, number, RosterChange::Add { peer_urls: vec![url(4)], learner }).expect("it is added")
}

/// Waits until node `number` lists the member `id` in a state, and returns it.
fn until_listed(cluster: &Cluster, number: u64, id: u64, is: impl Fn(&RosterMember) -> bool) -> RosterMember {
    let find =
        |cluster: &Cluster| roster(cluster, number).into_iter().find(|member| member.id == id && is(member));
    cluster.until("the member is listed so", |cluster| find(cluster).is_some());
    find(cluster).expect("just seen")
}

fn voters(cluster: &Cluster, number: u64) -> usize {
    cluster.status(number).members.iter().filter(|member| member.voter).count()
}

#[test]
fn a_member_is_added_first_and_joins_after_elections_and_restarts() {
    let (mut cluster, leader) = three_of_four(1);
    let peer_urls = vec!["https://10.0.0.77:2380/".to_owned(), url(4)];
    let adding = RosterChange::Add { peer_urls: peer_urls.clone(), learner: false };
    let id = change(&cluster, cluster.other_than(leader), adding.clone()).unwrap();
    assert_eq!(change(&cluster, leader, adding), Err(ChangeError::AlreadyMember { id }.into()));
    let unstarted = until_listed(&cluster, leader, id, |_| true);
    assert_eq!((unstarted.node, unstarted.name.as_str(), unstarted.client_urls.len()), (None, "", 0));

    cluster.crash_all();
    for number in 1..=4 {
        start(&mut cluster, number);
    }
    let joined = until_listed(&cluster, 1, id, |member| member.voter && member.name == "infra4");
    assert_eq!((joined.node, joined.number, joined.peer_urls), (Some(id), Some(4), peer_urls));
    assert_eq!(joined.client_urls, ["https://infra4:2379"]);
    cluster.agree();
}

#[test]
fn a_member_that_never_starts_costs_no_quorum_and_can_be_removed() {
    let (mut cluster, leader) = three_of_four(2);
    let id = add_fourth(&cluster, leader, false);
    cluster.crash(leader);
    let survivor = cluster.other_than(leader);
    let mut session = cluster.open(survivor, 7);
    assert_eq!(cluster.add(survivor, &mut session, 5), 5);
    assert_eq!(change(&cluster, survivor, RosterChange::Promote { id }), Err(RosterError::NotInSync { id }));
    assert_eq!(change(&cluster, survivor, RosterChange::Remove { id }), Ok(id));
    assert_eq!(
        change(&cluster, survivor, RosterChange::Remove { id }),
        Err(ChangeError::UnknownMember { id }.into())
    );
    start(&mut cluster, 4);
    cluster.pass(LONG);
    assert_eq!((cluster.status(4).phase, roster(&cluster, survivor).len()), (Phase::Joining, 3));
}

#[test]
fn a_learner_stays_one_until_it_is_promoted() {
    let (mut cluster, leader) = three_of_four(3);
    let id = add_fourth(&cluster, leader, true);
    start(&mut cluster, 4);
    until_listed(&cluster, leader, id, |member| member.name == "infra4");
    let old_way = MemberChange::Add { address: address(4).to_string() };
    assert_eq!(cluster.change(leader, old_way, PATIENCE), Err(ChangeError::AlreadyMember { id }));

    // It outlasts elections, restarts, the replacement of a voter, and its own.
    cluster.crash_all();
    for number in 1..=4 {
        start(&mut cluster, number);
    }
    cluster.leader();
    cluster.restart_empty(2);
    cluster.replace(1, 2, PATIENCE).unwrap();
    cluster.restart_empty(4);
    let node = cluster.replace(1, id, PATIENCE).unwrap();
    cluster.pass(LONG);
    let learner = until_listed(&cluster, 1, id, |member| member.node == Some(node));
    assert!(learner.learner && !learner.voter && learner.name == "infra4", "{learner:?}");
    assert_eq!((cluster.status(4).role, cluster.status(4).is_ready()), (Role::Learner, true));
    cluster.ask(4, PATIENCE, async |node, deadline| {
        node.read(Consistency::Linearizable, deadline, |_| Ok(())).await.unwrap();
        node.backup(deadline).await.unwrap();
    });

    // With the learner, one of the three voters may fail too.
    cluster.crash(4);
    cluster.crash(3);
    let mut session = cluster.open(1, 7);
    assert_eq!(cluster.add(1, &mut session, 5), 5);
    assert_eq!(change(&cluster, 1, RosterChange::Promote { id }), Err(RosterError::NotInSync { id }));
    start(&mut cluster, 3);
    start(&mut cluster, 4);
    cluster.agree();
    assert_eq!(change(&cluster, 4, RosterChange::Promote { id }), Ok(id));
    assert!(!until_listed(&cluster, 1, id, |member| member.voter).learner);
    assert_eq!(change(&cluster, 1, RosterChange::Promote { id }), Err(RosterError::NotLearner { id }));
}

#[test]
fn a_member_keeps_its_name_number_and_id_while_it_is_down_and_when_it_is_replaced() {
    let (mut cluster, _) = three_of_four(4);
    for _ in 0..2 {
        let old = cluster.status(3).id;
        cluster.restart_empty(3);
        assert_eq!(cluster.nodes[&1].roster().find("infra3").unwrap().node, Some(old));
        let new = cluster.replace(1, old, PATIENCE).unwrap();
        until_listed(&cluster, 1, 3, |member| member.node == Some(new));
        let roster = cluster.nodes[&1].roster();
        assert_eq!((roster.members.len(), cluster.nodes[&1].member_id(new)), (3, 3));
        for text in ["infra3", "3", &new.to_string()] {
            assert_eq!(roster.find(text).unwrap().node, Some(new), "{text}");
        }
    }
    assert_eq!(change(&cluster, 1, RosterChange::Remove { id: 3 }), Ok(3));
    cluster.until("it is gone", |cluster| roster(cluster, 1).len() == 2);
}

#[test]
fn a_leader_may_fail_at_any_moment_while_a_member_joins() {
    for seed in 0..sweep::pick(3, 6) {
        let (mut cluster, leader) = three_of_four(100 + seed);
        let id = add_fourth(&cluster, leader, false);
        start(&mut cluster, 4);
        let moment: fn(&Cluster) -> bool = match seed % 3 {
            0 => |cluster| roster(cluster, 1).iter().any(|member| member.node.is_none()),
            1 => |cluster| cluster.status(4).cluster.is_some(),
            _ => |cluster| cluster.status(4).applied.is_some(),
        };
        while !moment(&cluster) {
            cluster.pass(Duration::from_micros(500));
        }
        cluster.pass(Duration::from_millis(seed / 3 * 3));
        cluster.crash(leader);
        until_listed(&cluster, 4, id, |member| member.voter);
        start(&mut cluster, leader);
        cluster.agree();
        assert_eq!((roster(&cluster, leader).len(), voters(&cluster, leader)), (4, 4), "seed {seed}");
    }
}

/// Operators of etcd remove a member, add it again, and only then delete its data.
#[test]
fn a_removed_node_joins_again_only_when_it_is_empty() {
    let (mut cluster, leader) = three_of_four(8);
    let removed = cluster.other_than(leader);
    change(&cluster, leader, RosterChange::Remove { id: removed }).unwrap();
    let id = change(&cluster, leader, RosterChange::Add { peer_urls: vec![url(removed)], learner: false })
        .unwrap();
    cluster.pass(LONG);
    assert_eq!(cluster.status(leader).members.len(), 2);
    cluster.wipe(removed);
    start(&mut cluster, removed);
    let name = format!("infra{removed}");
    assert_eq!(
        until_listed(&cluster, leader, id, |member| member.voter && member.name == name).number,
        Some(removed)
    );
}

/// With etcd's command line, each node derives the numbers from its own list of names.
#[test]
fn a_node_joins_with_the_number_of_another_member() {
    let (mut cluster, leader) = three_of_four(5);
    let id = add_fourth(&cluster, leader, false);
    cluster.start_with(4, |config| {
        let members = [(1, 4), (7, 2)].map(|(number, place)| (number, address(place).to_string()));
        *config = NodeConfig { joining: true, ..NodeConfig::new(1, members.to_vec()) };
    });
    cluster.until("it votes", |cluster| {
        assert!(!matches!(cluster.status(4).phase, Phase::Replaced { .. }));
        voters(cluster, 4) == 4
    });
    assert_eq!(cluster.status(4).id, id);
}

#[test]
fn updated_peer_urls_are_listed_at_once_and_used_when_they_work() {
    let (mut cluster, leader) = three_of_four(6);
    let id = cluster.other_than(leader);
    let update = |url: String| RosterChange::Update { id, peer_urls: vec![url] };
    assert_eq!(
        change(&cluster, leader, update(url(leader))),
        Err(ChangeError::AlreadyMember { id: leader }.into())
    );
    let new = format!("10.0.0.{id}:8301");
    assert_eq!(change(&cluster, leader, update(format!("https://{new}"))), Ok(id));
    cluster.pass(LONG);
    assert_eq!(until_listed(&cluster, leader, id, |_| true).address, address(id).to_string());

    cluster.crash(id);
    cluster.moved.insert(id);
    start(&mut cluster, id);
    let moved = until_listed(&cluster, leader, id, |member| member.address == new);
    assert_eq!(moved.peer_urls, [format!("https://{new}")]);
}
