//! `jepsen-tests explore`: all short sequences of an operator's steps.

use jepsen_tests::search::{self, Counterexample, Scope, Step};

use super::Exit;

/// Try every short sequence of an operator's steps on simulated nodes.
///
/// No node may serve an older state than it has seen without an order, and the advice of the nodes must always lead to a
/// serving cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Where the sequences begin, and which steps they have
    scope: Scope,
    /// Run only this sequence, as a search has printed it
    steps: Vec<Step>,
    /// Most steps in a sequence
    #[arg(long, default_value_t = 2, conflicts_with = "steps")]
    depth: usize,
}

pub(crate) fn run(Args { scope, steps, depth }: &Args) -> Exit {
    if !steps.is_empty() {
        let Err(counterexample) = search::replay(*scope, steps) else {
            println!("passed");
            return Exit::Linearizable;
        };
        println!("{}", counterexample.story.join("\n"));
        print(&counterexample);
        return Exit::Violation;
    }

    let found = search::explore(*scope, *depth);
    for counterexample in &found.counterexamples {
        print(counterexample);
    }
    let failed_count = found.counterexamples.len();
    println!(
        "depth {depth}: {} sequences, {} states, {failed_count} failed",
        found.sequence_count, found.state_count
    );
    if failed_count == 0 { Exit::Linearizable } else { Exit::Violation }
}

fn print(Counterexample { steps, violation, .. }: &Counterexample) {
    let steps: Vec<String> = steps.iter().map(Step::to_string).collect();
    println!("FAILED {}: {violation}", steps.join(" "));
}
