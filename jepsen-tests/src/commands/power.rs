//! `jepsen-tests power`: power cuts on a disk that loses unsynced data.

use std::io::Write;
use std::path::PathBuf;
use std::time::Instant;

use clap::ValueEnum;
use jepsen_tests::mounts;
use jepsen_tests::power::operations::{self, Left, OperatorCommand};
use jepsen_tests::power::saves::{self, SaveFault};
use jepsen_tests::power::{load, rig};

use super::{Exit, binary};

/// Cut the power of a node's storage repeatedly, on a real file system. No acknowledged write and no vote may
/// be lost, and no write may be half done.
///
/// Needs Linux, root, /dev/fuse and loop devices. If one is missing, the command reports it and exits with 0,
/// or with 10 if the variable CI is `true`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of power cuts
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    cuts: u64,
    /// Seed of the moments, of the data that survives, and of the load
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Cut the power during these operator commands instead, each this often. Their result must be complete,
    /// unchanged, or refused with a helpful error
    #[arg(long, value_name = "LIST", value_delimiter = ',', conflicts_with = "plant")]
    during: Vec<OperatorCommand>,
    /// Work during which the power is cut
    #[arg(long, value_enum, default_value_t = Load::Node, conflicts_with = "during")]
    load: Load,
    /// Bug to insert into the storage; requires the feature rpc-core/plant
    #[arg(long, value_name = "BUG")]
    plant: Option<String>,
    /// Print each cut
    #[arg(long, short)]
    verbose: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Load {
    /// Votes, log entries and snapshots of a node with a small state
    Node,
    /// Saves that span several segments of sled
    Large,
    /// As `large`, with a failed sync of sled and a restart before each cut
    FailedSync,
}

/// Arguments of the process that writes to the disk.
#[derive(Debug, clap::Args)]
pub(crate) struct WorkerArgs {
    #[arg(long)]
    folder: PathBuf,
    /// Run the load with large saves, which needs no seed and no life
    #[arg(long)]
    large: bool,
    #[arg(long, default_value_t = 0)]
    seed: u64,
    #[arg(long = "life", default_value_t = 0)]
    boot: u64,
}

pub(crate) fn run(args: &Args) -> Exit {
    if let Some(what) = rig::missing() {
        let must = std::env::var_os("CI").is_some_and(|value| value == "true");
        eprintln!("SKIPPED: no power was cut, and nothing is known about durability: {what}");
        return if must { Exit::Inconclusive } else { Exit::Linearizable };
    }
    if !mounts::are_own() {
        let Err(error) = mounts::enter_namespace();
        return Exit::Inconclusive.because(format_args!("no mount namespace: {error}"));
    }
    let cut = if args.during.is_empty() { cut(args) } else { cut_operations(args) };
    cut.unwrap_or_else(|error| Exit::Inconclusive.because(error))
}

fn cut(args: &Args) -> anyhow::Result<Exit> {
    let program = std::env::current_exe()?.display().to_string();
    let mut worker = vec![program, "power-worker".to_owned()];
    if args.load != Load::Node {
        worker.push("--large".to_owned());
    }
    let options = rig::Options { cuts: args.cuts, seed: args.seed, worker, plant: args.plant.clone() };
    #[expect(clippy::disallowed_methods, reason = "tells how many cuts a minute this machine makes")]
    let started = Instant::now();
    let tell = |line: &str| {
        if args.verbose {
            eprintln!("{line}");
        }
    };
    let outcome = match args.load {
        Load::Node => rig::run(&options, tell)?,
        Load::Large => saves::run(&options, SaveFault::PowerCut, tell)?,
        Load::FailedSync => saves::run(&options, SaveFault::FailedSync, tell)?,
    };
    let seconds = started.elapsed().as_secs_f64();
    let line = format!(
        "{} cuts ({} while opening) in {seconds:.0} s, {:.0} a minute; {} acknowledgements, {} flushes",
        outcome.cuts,
        outcome.cuts_opening,
        outcome.cuts as f64 * 60.0 / seconds,
        outcome.acknowledged,
        outcome.flushes
    );
    let mut output = std::io::stdout();
    match outcome.violation {
        None => {
            writeln!(output, "{line}: nothing lost, nothing half there")?;
            Ok(Exit::Linearizable)
        }
        Some((cut, what)) => {
            writeln!(output, "{line}\nVIOLATION after cut {cut} of seed {}: {what}", args.seed)?;
            Ok(Exit::Violation)
        }
    }
}

fn cut_operations(args: &Args) -> anyhow::Result<Exit> {
    let server = binary::kv_server()?;
    let (mut output, mut worst) = (std::io::stdout(), Exit::Linearizable);
    for operation in args.during.iter().copied() {
        let options =
            operations::Options { server: server.clone(), operation, cuts: args.cuts, seed: args.seed };
        let left = operations::run(&options, |line| {
            if args.verbose {
                eprintln!("{operation}: {line}");
            }
        })?;
        let Left { untouched, unfinished, finished, violation } = &left;
        writeln!(
            output,
            "{operation}: {} cuts left {untouched} folders as they were, {unfinished} unfinished, {finished} finished",
            left.cuts()
        )?;
        if let Some((cut, what)) = violation {
            writeln!(output, "VIOLATION after cut {cut} of seed {}: {what}", args.seed)?;
            worst = worst.max(Exit::Violation);
        } else if *unfinished == 0 {
            writeln!(output, "none fell into the work: this proves nothing")?;
            worst = worst.max(Exit::Inconclusive);
        }
    }
    Ok(worst)
}

pub(crate) fn work(args: &WorkerArgs) -> Exit {
    let worked = if args.large {
        saves::worker::work(&args.folder).map_err(|error| error.to_string())
    } else {
        load::work(&args.folder, args.seed, args.boot)
    };
    match worked {
        Ok(()) => Exit::Linearizable,
        Err(what) => {
            eprintln!("{what}");
            Exit::Inconclusive
        }
    }
}
