//! Helpers of the tests in `health`.

use std::time::Duration;

use jepsen_tests::plan::{Fault, FaultKind, FaultStep, Plan};
use jepsen_tests::runner::Coverage;
use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;

/// Applies a fault twice: to the idle cluster, and while clients write.
pub(crate) fn is_told_truly(nodes: u64, kind: FaultKind, fault: &Fault) {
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
