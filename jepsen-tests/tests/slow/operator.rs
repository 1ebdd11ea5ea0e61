//! Runs the simulated operator.

use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;
use rpc_core::sim::sweep;

/// Runs a seed, and checks that its story still has the events for which it was chosen.
fn passes_with(seed: u64, events: &[&str]) {
    let simulated = Simulation { workload: Some(Workload::Operator), ..Simulation::new(seed) }.run(None);
    let conclusion = simulated.conclude();
    assert!(conclusion.is_passed(), "seed {seed}: {conclusion}");
    let story: Vec<_> = simulated.history().nemeses.iter().filter_map(|it| it.value.as_deref()).collect();
    for event in events {
        assert!(story.iter().any(|line| line.contains(event)), "seed {seed}: no `{event}` in {story:#?}");
    }
}

/// Seeds with rare stories, and the events for which they were chosen.
const STORIES: &[(u64, &[&str])] = &[
    // A clone that starts together with its original does not stay.
    (44, &["is a copy of the folder"]),
    // Images that repeat a term are noticed by an entry that was not known to be committed.
    (191, &["older copies of folders were put back"]),
    // An interrupted replacement asks to be finished.
    (19, &["has not yet replaced node"]),
    // A replacement that ends right after the new id asks to be finished.
    (75, &["style: Sized", "has no data, and its replacement"]),
    // A node whose size is outdated finds the cluster that has begun to replace it.
    (418, &["style: Sized(1)", "has no data, and its replacement"]),
    // A superseded member that lists only itself founds nothing once it is set aside.
    (449, &["style: Grown", "a restore has replaced", "sets the folder of 0 aside"]),
    // A restore that waits for a choice reaches an emptied member before that founds.
    (2893, &["style: Grown", "restored from different states", "sets the folder of 0 aside"]),
    // An import that is interrupted after its record begins again.
    (5, &["restores member/ everywhere", r#""ETCD-TAKEOVER", "UNFINISHED""#]),
    // A set aside that is interrupted and repeated does not choose the files of etcd.
    (1669, &["swaps etcd", "recovers the folder of 1", "in a command at 1"]),
    // The retention keeps the snapshot that has replaced a damaged segment.
    (91, &["the target damages", "restores Revision"]),
    // A restore notices a clock that went back right after a snapshot.
    (1631, &["is -86400000 ms off"]),
    // Followers verify the series of the leader though an old copy has begun a newer one.
    (1970, &["an older copy that has served apart", "the target "]),
    // Both sides of a fork restore though a snapshot has overtaken the segments.
    (6, &["starts a copy of the cluster", "restores Revision"]),
];

#[test]
fn the_cluster_survives_rare_accidents_of_its_operator() {
    for (seed, events) in sweep::cases(STORIES) {
        passes_with(*seed, events);
    }
}

/// In this seed, the member without an image has followed a later leader than the others elect, and could win an election.
#[test]
fn a_member_that_outranks_a_majority_of_images_gives_way() {
    passes_with(223, &["puts images back on [1, 0]", "2: this data has committed writes"]);
}

/// In this seed, a member of the history that has ended greets a rebuilt one, which has no entry to tell the two apart.
#[test]
fn a_rebuilt_member_takes_no_records_from_a_history_that_has_ended() {
    passes_with(524, &["puts images back on [0, 3, 4]", "1: this member is rebuilt: it votes as node 1219"]);
}

/// In this seed, the leader stops after it has made the node a learner, and before it has given it its vote.
#[test]
fn a_node_that_adds_itself_completes_an_interrupted_addition() {
    passes_with(197, &["restores member/ everywhere", "has joined cluster"]);
}
