//! Compares every signal of health with the truth, under faults that are easy to miss.

use jepsen_tests::plan::{Fault, FaultKind, Who};
use rpc_core::sim::sweep;

use crate::support::health::is_told_truly;

#[test]
fn a_leader_with_a_stalled_disk_fails_its_checks_and_the_others_serve() {
    is_told_truly(3, FaultKind::StalledDisk, &Fault::StallDisk(Who::Leader));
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
