//! The runner repeats faults until a run proves enough.

use std::time::Duration;

use jepsen_tests::cluster::sim::{self, SimCluster};
use jepsen_tests::plan::{Fault, FaultKind, FaultStep, Plan};
use jepsen_tests::runner::{self, Effects, Run, RunOptions};
use jepsen_tests::workload::Recorder;

/// Runs a plan that isolates the leader for no time at all, and that lasts for two seconds.
fn run(change: impl FnOnce(&mut RunOptions)) -> Run {
    let (world, random) = sim::world(7);
    let cluster = SimCluster::start(&world, 3, false);
    let mut options = RunOptions {
        clients: 3,
        pause: Duration::from_millis(50),
        timeout: Duration::from_secs(1),
        recovery_max: sim::RECOVERY_MAX,
        workload: None,
        is_paced: false,
        faults_min: 0,
        answers_min: 0,
    };
    change(&mut options);
    let recorder = Recorder::new(world.observer(), "");
    let step = |fault| FaultStep { at: Duration::from_secs(1), number: 1, kind: FaultKind::Isolate, fault };
    let steps = vec![step(Fault::IsolateLeader), step(Fault::HealLinks)];
    let plan = Plan { steps, duration: Duration::from_secs(2) };
    let run =
        world.run(runner::run(cluster, plan, options, random, recorder, |_| {})).expect("the run completes");
    world.end();
    run
}

#[test]
fn a_fault_without_effect_comes_again() {
    assert_eq!(run(|_| ()).faults, Effects::new());
    assert_eq!(run(|options| options.is_paced = true).faults, Effects::from([(FaultKind::Isolate, 1)]));
}

#[test]
fn a_run_that_proves_too_little_goes_on() {
    let answered = run(|_| ()).acknowledged;
    assert!(answered < 200, "{answered}");
    let longer = run(|options| (options.faults_min, options.answers_min) = (3, 400));
    assert_eq!(longer.faults, Effects::from([(FaultKind::Isolate, 3)]));
    assert!(longer.acknowledged >= 400, "{}", longer.acknowledged);
}
