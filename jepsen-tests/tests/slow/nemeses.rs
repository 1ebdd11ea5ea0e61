//! Checks that every kind of fault takes effect in the simulation, and that the store survives it.

use std::time::Duration;

use jepsen_tests::plan::{FaultKind, Plan};
use jepsen_tests::runner::Coverage;
use jepsen_tests::simulation::Simulation;
use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

/// Runs plans with faults of `kinds` only, until each kind has taken effect.
fn happen(kinds: &[FaultKind]) {
    let nodes = kinds.iter().map(|kind| kind.nodes_min()).fold(3, u64::max);
    let mut missing = kinds.to_vec();
    let mut tried = Vec::new();
    // Some kinds need several seeds: nodes may not reach the point of a cut in time, and few nodes install a
    // snapshot.
    for seed in 0..SEEDS_MAX {
        let plan = Plan::draw(&missing, nodes, Duration::from_secs(6), &mut SeededRandom::new(seed));
        let simulation = Simulation { nodes: Some(nodes), plan: Some(plan.clone()), ..Simulation::new(seed) };
        let run =
            simulation.run(None).run.unwrap_or_else(|why| panic!("{missing:?}, seed {seed}: {why}\n{plan}"));
        // This short plan has too few operations for the usual requirements.
        let conclusion = run.conclude(&Coverage::NOTHING);
        assert!(conclusion.is_passed(), "{missing:?}, seed {seed}: {conclusion}\n{plan}");
        missing.retain(|kind| run.faults.get(kind).is_none_or(|count| *count == 0));
        if missing.is_empty() {
            return;
        }
        tried.push(plan.to_string());
    }
    panic!("{missing:?} never took effect:\n{}", tried.join("\n\n"));
}

const SEEDS_MAX: u64 = 40;

macro_rules! nemeses {
    ($($name:ident: $kinds:expr;)*) => {
        $(#[test]
        fn $name() {
            // The full sweep also shows that each kind takes effect alone.
            for kinds in $kinds.chunks(sweep::pick(usize::MAX, 1)) {
                happen(kinds);
            }
        })*

        #[test]
        fn every_kind_has_its_test() {
            let tested: Vec<FaultKind> = [$(&$kinds[..]),*].concat();
            let missing = FaultKind::ALL.iter().find(|(kind, _)| kind.is_simulated() && !tested.contains(kind));
            assert_eq!(missing, None);
        }
    };
}

nemeses! {
    links_are_cut: [FaultKind::Partition, FaultKind::Isolate, FaultKind::OneWay, FaultKind::Flap];
    majorities_overlap: [FaultKind::Bridge, FaultKind::Ring];
    datagrams_are_lost_and_come_again: [FaultKind::Loss, FaultKind::Duplicate, FaultKind::Replay];
    datagrams_are_late: [FaultKind::Reorder, FaultKind::Delay, FaultKind::SlowNode, FaultKind::Narrow];
    datagrams_are_damaged: [FaultKind::Corrupt, FaultKind::Truncate];
    middleboxes_interfere: [FaultKind::SendErrors, FaultKind::LostBatches, FaultKind::StaleNat];
    nodes_end: [FaultKind::Kill, FaultKind::Cut, FaultKind::Install, FaultKind::Rolling];
    nodes_stand_still: [FaultKind::Pause, FaultKind::Suspend, FaultKind::Transfer];
    disks_fail: [FaultKind::Disk, FaultKind::DiskFull, FaultKind::SlowDisk, FaultKind::StalledDisk];
    members_come_and_go: [FaultKind::Members, FaultKind::Flip];
    clocks_are_wrong: [FaultKind::ClockRate, FaultKind::ClockJump];
}
