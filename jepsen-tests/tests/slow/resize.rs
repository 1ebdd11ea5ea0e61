//! Grows and shrinks a cluster in the simulation.

use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;

#[test]
fn reads_are_fresh_at_a_leader_that_has_removed_itself() {
    for seed in 0..8 {
        let simulated = Simulation { workload: Some(Workload::Resize), ..Simulation::new(seed) }.run(None);
        let conclusion = simulated.conclude();
        assert!(conclusion.is_passed(), "seed {seed}: {conclusion}");

        let mut events = simulated.history().nemeses.iter().filter_map(|event| event.value.as_deref());
        if events.any(|event| event.ends_with("has removed itself, which leaves 1")) {
            return;
        }
    }
    panic!("no handover between two voters has failed");
}
