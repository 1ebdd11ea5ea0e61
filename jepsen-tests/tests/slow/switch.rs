//! Runs two simulated clusters through a switch.

use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;

/// Seed with a forced switch. Few operations are answered during its outage, so it takes the least time.
const SEED: u64 = 2;

#[test]
fn a_standby_takes_over_from_a_lost_source_and_the_old_site_follows_it() {
    let simulated = Simulation { workload: Some(Workload::Switch), ..Simulation::new(SEED) }.run(None);
    let conclusion = simulated.conclude();
    assert!(conclusion.is_passed(), "{conclusion}");
    let steps: Vec<_> = simulated.history().nemeses.iter().filter_map(|it| it.value.as_deref()).collect();
    for step in ["force the switch", "start, and replace the keys"] {
        assert!(steps.contains(&step), "{steps:?}");
    }
}
