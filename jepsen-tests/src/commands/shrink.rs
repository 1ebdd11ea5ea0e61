//! `jepsen-tests shrink`: finds the smallest plan with which a seed still fails.

use std::path::PathBuf;

use jepsen_tests::runner::Conclusion;
use jepsen_tests::simulation::{Regression, Simulation, shrink};

use super::Exit;
use super::chosen::Chosen;

/// Find the smallest fault plan with which a seed still fails.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Seed that fails
    #[arg(long)]
    seed: u64,
    #[command(flatten)]
    chosen: Chosen,
    /// File to write for `sim --replay` and jepsen-tests/regressions
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> Exit {
    let simulation = args.chosen.simulation(args.seed);
    if let Some(workload) = simulation.workload.filter(|workload| workload.has_own_machines()) {
        return Exit::Usage
            .because(format_args!("the workload `{workload}` has no plan of faults that could be shrunk"));
    }
    let (nodes, whole) = simulation.draw();
    let Some((plan, why)) = shrink(&simulation, |text| eprintln!("{text}")) else {
        println!("seed {} does not fail", args.seed);
        return Exit::Inconclusive;
    };
    println!("{plan}");
    println!("{} of {} faults are enough", plan.numbers().len(), whole.numbers().len());
    println!("{}", Conclusion::Failed(why.clone()));
    if let Some(path) = &args.out {
        let found = why.lines().next().unwrap_or_default().to_owned();
        let Simulation { seed, kinds: faults, workload, lease_reads, .. } = simulation;
        let regression = Regression { seed, nodes, faults, workload, lease_reads, plan, found };
        if let Err(error) = regression.write(path) {
            return Exit::Inconclusive.because(format_args!("cannot write {}: {error}", path.display()));
        }
    }
    Exit::Violation
}
