//! All pairs and triples of reports. Each node has a list of the changes that it really has, which the decision never sees.

use std::collections::BTreeSet;

use itertools::Itertools;
use raft_types::Tip;

use super::*;
use crate::storage::identity::Home;

/// Change that a client has made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    /// Write of the leader under which the snapshot was taken, by its revision.
    Key(u64),
    /// Write to which a later leader has given revision 6.
    OtherKey,
    User,
    Lease,
    /// Write to the cluster with this id, which has begun later.
    Own(u128),
}

/// State of one cluster, which all its nodes share.
#[derive(Clone, Debug)]
struct Cluster {
    id: u128,
    /// Changes that it began with, and the number of uncommitted ones among them.
    source: Option<(Vec<Change>, u64)>,
    changes: Vec<Change>,
    /// Number of voters beside the nodes that run.
    absent_count: u64,
    serves: bool,
}

#[derive(Clone, Debug)]
struct Node {
    report: Report,
    changes: BTreeSet<Change>,
}

fn revision_of(changes: &[Change]) -> u64 {
    let revision = |change: &Change| match change {
        Change::Key(revision) => *revision,
        Change::OtherKey => 6,
        Change::Own(_) => 1_000,
        Change::User | Change::Lease => 1,
    };
    changes.iter().map(revision).max().unwrap_or(1)
}

fn contents_of(changes: &[Change]) -> Contents {
    let has = |change| u64::from(changes.contains(&change));
    let last_write = Tip { index: revision_of(changes), digest: has(Change::OtherKey) };
    Contents { digest: has(Change::User) + 2 * has(Change::Lease), last_write: Some(last_write) }
}

/// Returns the states of the original cluster: at the snapshot, and after each kind of change.
fn originals() -> Vec<Cluster> {
    let later = [None, Some(Change::Key(6)), Some(Change::OtherKey), Some(Change::User), Some(Change::Lease)];
    let cluster = |(later, serves): (Option<Change>, bool)| Cluster {
        id: OLD,
        source: None,
        changes: [Change::Key(5)].into_iter().chain(later).collect(),
        absent_count: 0,
        serves,
    };
    later.into_iter().cartesian_product([true, false]).map(cluster).collect()
}

/// Returns the states of a cluster that has begun later: empty or restored, with a write or without, and alone or grown.
fn newcomers(id: u128) -> Vec<Cluster> {
    let sources = [
        None,
        Some((vec![Change::Key(5)], 0)),
        Some((vec![Change::Key(5), Change::User], 0)),
        Some((vec![Change::Key(5), Change::Key(6)], 1)),
    ];
    let mut all = Vec::new();
    for ((source, is_written), absent_count) in
        sources.into_iter().cartesian_product([false, true]).cartesian_product([0, 2])
    {
        let mut changes = source.clone().map(|(changes, _)| changes).unwrap_or_default();
        changes.extend(is_written.then_some(Change::Own(id)));
        all.push(Cluster { id, source, changes, absent_count, serves: true });
    }
    all
}

impl Cluster {
    /// Returns its nodes on the machines `numbers`.
    fn nodes(&self, numbers: &[u64]) -> Vec<Node> {
        let absent = (0..self.absent_count).map(|position| self.id as u64 * 10 + position);
        let voters: Vec<u64> =
            if self.id == OLD { ALL.to_vec() } else { numbers.iter().copied().chain(absent).collect() };
        let node = |number: &u64| {
            let mut report = empty(*number, ALL).of(self.id, &voters);
            let mut began_with: &[Change] = &[];
            if let Some((changes, uncommitted_count)) = &self.source {
                began_with = changes;
                report = report.restored_at(revision_of(changes));
                let ancestry = report.info.ancestry.as_mut().unwrap();
                ancestry.source.as_mut().unwrap().digest = contents_of(changes).digest.into();
                ancestry.inherited =
                    Some(Inherited { contents: contents_of(changes), uncommitted_count: *uncommitted_count });
            }
            let info = &mut report.info;
            info.serves = self.serves;
            info.has_writes = self.changes != began_with;
            info.revision = revision_of(&self.changes);
            info.contents = Some(contents_of(&self.changes));
            Node { report, changes: self.changes.iter().copied().collect() }
        };
        numbers.iter().map(node).collect()
    }
}

/// Returns all ways in which two or three machines can have nodes of different clusters.
fn meetings() -> Vec<Vec<Node>> {
    let mut all = Vec::new();
    let firsts = [originals(), newcomers(NEW + 1)].concat();
    for (first, second) in firsts.iter().cartesian_product(&newcomers(NEW)) {
        let last = second.nodes(&[3]);
        all.push([first.nodes(&[1]), last.clone()].concat());
        all.push([first.nodes(&[1, 2]), last].concat());
    }
    for (first, (second, third)) in
        originals().iter().cartesian_product(newcomers(NEW + 1).iter().cartesian_product(&newcomers(NEW)))
    {
        let nodes = [(first, 1), (second, 2), (third, 3)].map(|(it, number)| it.nodes(&[number]));
        all.push(nodes.concat());
    }
    all
}

/// Returns the decision of each node, which hears all others.
fn decisions(nodes: &[Node]) -> Vec<Decision> {
    let reports: Vec<Report> = nodes.iter().map(|node| node.report.clone()).collect();
    reports.iter().map(|own| decision(own, &reports)).collect()
}

fn describe(nodes: &[Node], decisions: &[Decision]) -> String {
    let line = |(node, decision): (&Node, &Decision)| {
        let Report { number, cluster, info, .. } = &node.report;
        let voter_count = node.report.voters().count();
        format!(
            "n{number} of {cluster:?}: {:?}, {voter_count} voters, serves: {} -> {decision:?}",
            node.changes, info.serves
        )
    };
    nodes.iter().zip(decisions).map(line).join("\n")
}

/// Returns the nodes that answer clients after their decisions.
fn serving<'n>(nodes: &'n [Node], decisions: &[Decision]) -> Vec<&'n Node> {
    let goes_on =
        |(node, decision): &(&Node, &Decision)| node.report.info.serves && **decision == Decision::Resume;
    nodes.iter().zip(decisions).filter(goes_on).map(|(node, _)| node).collect()
}

#[test]
fn in_every_meeting_one_cluster_goes_on_and_the_others_have_a_way_out() {
    for nodes in meetings() {
        let decisions = decisions(&nodes);
        let case = || describe(&nodes, &decisions);
        let serving = serving(&nodes, &decisions);
        let clusters: BTreeSet<_> = serving.iter().map(|node| node.report.cluster).collect();
        assert!(clusters.len() <= 1, "two clusters serve:\n{}", case());

        let is_pair = nodes.iter().map(|node| node.report.cluster).unique().count() == 2;
        let have_quorums = nodes.iter().all(|node| node.report.info.serves);
        assert!(!(is_pair && have_quorums) || clusters.len() == 1, "no cluster serves:\n{}", case());
        let Some(survivor) = serving.first() else { continue };
        let mut mates = nodes.iter().filter(|node| node.report.cluster == survivor.report.cluster);
        assert_eq!(mates.by_ref().count(), serving.len(), "the members decide differently:\n{}", case());

        for (node, decision) in nodes.iter().zip(&decisions) {
            if node.report.cluster != survivor.report.cluster {
                check_loser(node, decision, survivor, &case);
            }
        }
    }
}

fn check_loser(node: &Node, decided: &Decision, survivor: &Node, case: &dyn Fn() -> String) {
    let has_more = !node.changes.is_subset(&survivor.changes);

    // Members that have joined a restore show that an operator means it.
    let is_quorum = node.report.cluster == Some(OLD) && node.report.info.serves;
    if is_quorum && survivor.report.is_sole_voter() {
        assert!(!has_more, "a quorum yields to a node that lacks its changes:\n{}", case());
    }
    if let Decision::Leave(departure) = decided {
        let is_only_copy = node.report.info.has_writes && has_more;
        assert!(departure.has_writes || !is_only_copy, "writes are set aside unasked:\n{}", case());
    }

    // An operator sets the data aside, which names the other cluster.
    let home = Home { cluster: survivor.report.cluster.unwrap(), addresses: Vec::new(), is_newcomer: false };
    let emptied = empty(node.report.number, ALL).with(|info| info.has_set_aside = true);
    let rejoining = Transit::Rejoining(home.clone());
    let reports = [survivor.report.clone()];
    decision_with(&emptied, &reports, |facts| {
        let decided = decide(&Facts { own: emptied.clone(), transit: Some(&rejoining), ..*facts });
        let joins = matches!(&decided, Decision::Join(join) if join.home.cluster == home.cluster);
        assert!(joins, "no way out, but {decided:?}:\n{}", case());
    });
}

#[test]
fn in_no_meeting_an_older_state_serves_beside_a_newer_one_that_serves() {
    for nodes in &meetings() {
        let decisions = decisions(nodes);
        for node in serving(nodes, &decisions) {
            // A restore that further members have joined is an order to go back.
            let is_grown_restore = node.report.source().is_some() && !node.report.is_sole_voter();
            let is_given_up = |other: &Node| is_grown_restore && other.report.cluster == Some(OLD);
            let mut others = nodes.iter().filter(|other| other.report.info.serves && !is_given_up(other));
            let newer = others.find(|other| is_visibly_newer(other, node));
            assert!(newer.is_none(), "n{} is older:\n{}", node.report.number, describe(nodes, &decisions));
        }
    }
}

/// Returns whether `node` has all changes of `other` and more. A further user does not count: `other` may have deleted it.
fn is_visibly_newer(node: &Node, other: &Node) -> bool {
    let mut further = node.changes.difference(&other.changes).peekable();
    node.changes.is_superset(&other.changes)
        && further.peek().is_some()
        && further.all(|change| !matches!(change, Change::User | Change::Lease))
}

fn trial_beside_quorum(later: Change) -> Vec<Node> {
    let quorum = Cluster { changes: vec![Change::Key(5), later], ..originals().remove(0) };
    let source = Some((vec![Change::Key(5)], 0));
    let changes = vec![Change::Key(5), Change::Own(NEW)];
    let trial = Cluster { id: NEW, source, changes, absent_count: 0, serves: true };
    [quorum.nodes(&[1, 2]), trial.nodes(&[3])].concat()
}

#[test]
fn a_restored_node_does_not_give_way_before_it_knows_the_contents() {
    let mut nodes = trial_beside_quorum(Change::User);
    assert!(leaves_with_writes(decisions(&nodes).remove(2)));
    nodes[0].report.info.contents = None;
    nodes[1].report.info.contents = None;
    assert_eq!(decisions(&nodes)[2], Decision::Resume);
}

#[test]
fn members_that_are_back_from_a_pause_look_for_each_other_before_they_yield() {
    let [one, two, trial] = [0, 1, 2].map(|at| trial_beside_quorum(Change::Key(6)).remove(at).report);
    let after = |seconds, mate: Option<&Report>| {
        let heard = Instant::default() + Duration::from_secs(seconds);
        let paused = |node: &Report| Report { heard, ..node.clone().with(|info| info.serves = false) };
        let reports: Vec<Report> =
            [Report { heard, ..trial.clone() }].into_iter().chain(mate.map(paused)).collect();
        decision_with(&paused(&one), &reports, |facts| facts.raft.as_mut().unwrap().has_served = true)
    };
    assert!(matches!(after(0, None), Decision::Wait(Wait::Disputed { .. })));
    assert!(matches!(after(9, Some(&two)), Decision::Wait(Wait::Disputed { .. })));
    assert!(matches!(after(9, None), Decision::Refuse(Refusal::Superseded { .. })));
}
