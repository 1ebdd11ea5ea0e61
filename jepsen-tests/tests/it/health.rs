//! Compares every signal of health with the truth, under faults that are easy to miss.

use jepsen_tests::plan::{Fault, FaultKind, Who};

use crate::support::health::is_told_truly;

#[test]
fn a_single_node_with_a_stalled_disk_fails_its_checks() {
    is_told_truly(1, FaultKind::StalledDisk, &Fault::StallDisk(Who::All));
}
