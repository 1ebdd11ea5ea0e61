//! Runs the clients of the gRPC ports against simulated nodes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use jepsen_tests::plan::{FaultKind, Plan};
use jepsen_tests::runner::Coverage;
use jepsen_tests::simulation::Simulation;
use jepsen_tests::workload::Workload;
use rpc_core::random::SeededRandom;

/// Runs a short plan, which must pass. Returns the lines of the trace that are about gRPC, and the hash of all.
fn passes(seed: u64, kinds: &[FaultKind]) -> (Vec<String>, (u64, u64)) {
    let plan = Plan::draw(kinds, 3, Duration::from_secs(6), &mut SeededRandom::new(seed));
    let workload = Some(Workload::Grpc);
    let simulation = Simulation { nodes: Some(3), workload, plan: Some(plan), ..Simulation::new(seed) };
    let lines = Arc::new(Mutex::new(Vec::new()));
    let kept = Arc::clone(&lines);
    let sink = move |line: &str| {
        kept.lock().expect("no panic").extend(line.contains(": grpc ").then(|| line.to_owned()))
    };
    let simulated = simulation.run(Some(Box::new(sink)));
    let conclusion = simulated.run.expect("the simulation completes").conclude(&Coverage::NOTHING);
    assert!(conclusion.is_passed(), "seed {seed}: {conclusion}");
    (lines.lock().expect("no panic").clone(), simulated.trace)
}

#[test]
fn the_port_answers_as_etcd_while_nodes_crash_and_one_seed_gives_one_trace() {
    let kinds = [FaultKind::Kill, FaultKind::Isolate, FaultKind::Rolling];
    let (lines, trace) = passes(0, &kinds);
    // A port that refuses everything would not break a promise.
    for seen in
        ["answered `then [", "answered `else [", "answered `deleted", " not done", "is renewed", "watch -1"]
    {
        assert!(lines.iter().any(|line| line.contains(seen)), "no line of the trace has `{seen}`");
    }
    assert_eq!(passes(0, &kinds).1, trace);
}

#[test]
fn the_port_answers_as_etcd_with_a_small_history() {
    passes(2, &[FaultKind::Pause, FaultKind::Partition]);
}
