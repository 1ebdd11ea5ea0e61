//! Runs the simulated operator.

use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;

/// Runs a seed, and checks that its story still has the events for which it was chosen.
fn passes_with(seed: u64, events: &[&str]) {
    let simulated = Simulation { workload: Some(Workload::Operator), ..Simulation::new(seed) }.run(None);
    let conclusion = simulated.conclude();
    assert!(conclusion.is_passed(), "{conclusion}");
    let story: Vec<_> = simulated.history().nemeses.iter().filter_map(|it| it.value.as_deref()).collect();
    for event in events {
        assert!(story.iter().any(|line| line.contains(event)), "no `{event}` in {story:#?}");
    }
}

#[test]
fn a_clone_that_starts_together_with_its_original_does_not_stay() {
    passes_with(44, &["is a copy of the folder"]);
}
