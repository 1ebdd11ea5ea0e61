//! Compares every signal of health with the truth, under faults that are easy to miss.

use std::time::Duration;

use jepsen_tests::plan::{Fault, FaultKind, FaultStep, Plan, Who};
use jepsen_tests::runner::Coverage;
use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;
use rpc_core::sim::sweep;

/// Applies a fault twice: to the idle cluster, and while clients write.
fn is_told_truly(nodes: u64, kind: FaultKind, fault: &Fault) {
    let end = if kind.is_of_links() { Fault::HealLinks } else { Fault::HealDisks };
    let step = |seconds, number, fault: &Fault| FaultStep {
        at: Duration::from_secs(seconds),
        number,
        kind,
        fault: fault.clone(),
    };
    let steps = vec![step(3, 1, fault), step(14, 1, &end), step(17, 2, fault), step(28, 2, &end)];
    let plan = Plan { steps, duration: Duration::from_secs(29) };
    let simulation = Simulation {
        nodes: Some(nodes),
        workload: Some(Workload::Health),
        plan: Some(plan),
        ..Simulation::new(1)
    };

    let conclusion = simulation
        .run(None)
        .run
        .expect("the run completes")
        .conclude(&Coverage { faults: 1, ..Coverage::NOTHING });
    assert!(conclusion.is_passed(), "{fault}: {conclusion}");
}

#[test]
fn a_leader_with_a_stalled_disk_fails_its_checks_and_the_others_serve() {
    is_told_truly(3, FaultKind::StalledDisk, &Fault::StallDisk(Who::Leader));
}

#[test]
fn a_single_node_with_a_stalled_disk_fails_its_checks() {
    is_told_truly(1, FaultKind::StalledDisk, &Fault::StallDisk(Who::All));
}

#[test]
fn a_majority_of_stalled_disks_is_no_quorum() {
    for stalled in sweep::cases([[1, 2], [2, 3]]) {
        is_told_truly(3, FaultKind::StalledDisk, &Fault::StallDisk(Who::Nodes(stalled.to_vec())));
    }
}

#[test]
fn slow_disks_fail_no_check() {
    is_told_truly(3, FaultKind::SlowDisk, &Fault::SlowDisk(Who::All, 400));
}

#[test]
fn a_full_disk_degrades_the_cluster() {
    is_told_truly(3, FaultKind::DiskFull, &Fault::FillDisk(Who::Leader));
}

#[test]
fn the_follower_of_a_leader_without_a_quorum_is_not_ready() {
    is_told_truly(4, FaultKind::Partition, &Fault::Partition(vec![vec![1, 2], vec![3, 4]]));
}

#[test]
fn followers_that_cannot_reach_each_other_degrade_the_cluster() {
    // In one of them, the leader is in the middle.
    for order in [[2, 1, 3], [1, 2, 3], [1, 3, 2]] {
        is_told_truly(3, FaultKind::Bridge, &Fault::Bridge(order.to_vec()));
    }
}
