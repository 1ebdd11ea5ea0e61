//! Clones client processes in the simulation.

use std::time::Duration;

use jepsen_tests::plan::Plan;
use jepsen_tests::runner::Coverage;
use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;
use rpc_core::sim::sweep;

#[test]
fn without_other_faults_each_copy_of_a_client_gets_its_own_answers_and_goes_on() {
    for seed in sweep::cases(0..3) {
        let plan = Some(Plan { steps: Vec::new(), duration: Duration::from_secs(8) });
        let simulation =
            Simulation { nodes: Some(3), workload: Some(Workload::Clone), plan, ..Simulation::new(seed) };
        let run = simulation.run(None).run.expect("the simulation completes");
        let conclusion = run.conclude(&Coverage::NOTHING);
        assert!(conclusion.is_passed(), "seed {seed}: {conclusion}");

        let clones = run.history.nemeses.len();
        assert!(clones >= 10, "seed {seed}: only {clones} clones");
        let unanswered: Vec<_> =
            run.history.operations.iter().filter(|it| !it.is_ok()).map(|it| (&it.key, it.call)).collect();
        assert_eq!((unanswered, run.unknown.0), (Vec::new(), 0), "seed {seed}");
    }
}
