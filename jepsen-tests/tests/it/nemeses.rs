//! Checks that every kind of fault takes effect in the simulation, and that the store survives it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jepsen_tests::plan::{Fault, FaultKind, FaultStep, Plan};
use jepsen_tests::runner::Coverage;
use jepsen_tests::simulation::Simulation;
use rpc_core::random::SeededRandom;

#[test]
fn the_history_of_a_partition_is_linearizable() {
    let step =
        |ms, fault| FaultStep { at: Duration::from_millis(ms), number: 1, kind: FaultKind::Isolate, fault };
    let steps = vec![step(200, Fault::IsolateLeader), step(1_200, Fault::HealLinks)];
    let plan = Plan { steps, duration: Duration::from_millis(1_400) };
    let run = Simulation { nodes: Some(3), plan: Some(plan), ..Simulation::new(0) }.run(None).run.unwrap();

    let conclusion = run.conclude(&Coverage { faults: 1, acknowledged: 50, ..Coverage::NOTHING });
    assert!(conclusion.is_passed(), "{conclusion}");
}

/// The seeds of the other tests are mostly among those that have a map as their store.
#[test]
fn nodes_with_the_real_journal_save_often_and_survive_power_cuts() {
    let (seed, kinds) = (3, [FaultKind::Kill, FaultKind::Cut]);
    let plan = Plan::draw(&kinds, 3, Duration::from_secs(8), &mut SeededRandom::new(seed));
    let saves = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&saves);
    let sink = move |line: &str| {
        counted.fetch_add(u64::from(line.contains("disk saved")), Ordering::Relaxed);
    };
    let simulation = Simulation { nodes: Some(3), plan: Some(plan), ..Simulation::new(seed) };
    let run = simulation.run(Some(Box::new(sink))).run.unwrap();
    let conclusion = run.conclude(&Coverage::NOTHING);
    assert!(conclusion.is_passed(), "{conclusion}");
    assert!(run.faults.values().any(|count| *count > 0));
    assert!(saves.load(Ordering::Relaxed) >= 10, "only {saves:?} saves");
}
