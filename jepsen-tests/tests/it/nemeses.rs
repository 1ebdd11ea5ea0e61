//! Checks that every kind of fault takes effect in the simulation, and that the store survives it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jepsen_tests::cluster::sim::{self, SimCluster};
use jepsen_tests::plan::{Fault, FaultKind, FaultStep, Plan};
use jepsen_tests::runner::{self, Coverage, RunOptions};
use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Recorder;
use rpc_core::random::SeededRandom;

#[test]
fn the_history_of_a_partition_is_linearizable() {
    let step =
        |ms, fault| FaultStep { at: Duration::from_millis(ms), number: 1, kind: FaultKind::Isolate, fault };
    let steps = vec![step(200, Fault::IsolateLeader), step(1_200, Fault::HealLinks)];
    let plan = Plan { steps, duration: Duration::from_millis(1_400) };
    let options = RunOptions {
        clients: 3,
        pause: Duration::from_millis(20),
        timeout: Duration::from_secs(1),
        recovery_max: sim::RECOVERY_MAX,
        workload: None,
        is_paced: false,
        faults_min: 0,
        answers_min: 0,
    };
    let (world, random) = sim::world(1);
    let cluster = SimCluster::start(&world, 3, false);
    let recorder = Recorder::new(world.observer(), "");
    let run = world.run(runner::run(cluster, plan, options, random, recorder, |_| {})).unwrap();
    world.end();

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
