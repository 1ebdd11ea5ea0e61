//! `jepsen-tests sim`: runs seeds of the simulated cluster.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use jepsen_tests::history::History;
use jepsen_tests::plan::FaultKind;
use jepsen_tests::simulation::{self, Regression, Simulated, Simulation, Sink};

use super::Exit;
use super::chosen::Chosen;
use super::folder::{Folder, REPORT};
use super::summary::{RunVerdict, Setup, Summary};
use super::time::Time;

/// Run the real code in a simulation; one seed decides network, disks, clocks and faults.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of seeds, starting at --from
    #[arg(long, default_value_t = 64, conflicts_with = "seed")]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Run only this seed, and print its fault plan
    #[arg(long)]
    seed: Option<u64>,
    /// With --seed: print the trace on standard output, the same every time
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Run each seed in two processes and compare the traces
    #[arg(long, conflicts_with = "trace")]
    compare: bool,
    /// Stop at the first seed that fails
    #[arg(long, conflicts_with = "compare")]
    stop: bool,
    /// Seeds to run in parallel [default: one per processor]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=256))]
    jobs: Option<u64>,
    /// Start no more seeds after this time, for example 15m
    #[arg(long, conflicts_with_all = ["seed", "compare"])]
    time: Option<Time>,
    /// With --time: exit with 10 if fewer seeds ran
    #[arg(long, value_name = "N", requires = "time")]
    at_least: Option<u64>,
    /// Take one number from the system instead of the seed: --compare must then fail
    #[arg(long, hide = true)]
    plant_entropy: bool,
    #[command(flatten)]
    chosen: Chosen,
    /// Run the plan in this file, which `shrink` wrote
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "compare", "stop", "nodes", "faults", "workload", "lease_reads"])]
    replay: Option<PathBuf>,
    /// Folder for history.jsonl, plan.json, summary.json and report.html; with several seeds, one folder
    /// for each seed that did not pass
    #[arg(long, value_name = "DIR", conflicts_with = "compare")]
    out: Option<PathBuf>,
}

impl Args {
    fn simulation(&self, seed: u64) -> Simulation {
        Simulation {
            entropy: self.plant_entropy.then(|| RandomState::new().hash_one(seed)),
            ..self.chosen.simulation(seed)
        }
    }

    fn jobs(&self) -> u64 {
        let processors = || std::thread::available_parallelism().map_or(1, |count| count.get() as u64);
        self.jobs.unwrap_or_else(processors)
    }

    fn replay(&self, seed: u64) -> String {
        let words = [vec![format!("sim --seed {seed}")], self.chosen.words()].concat();
        format!("cargo run --release -p jepsen-tests -- {}", words.join(" "))
    }
}

pub(crate) fn run(args: &Args) -> Exit {
    if let Some(why) = args.chosen.conflict() {
        return Exit::Usage.because(why);
    }
    if args.compare {
        return compare(args);
    }
    if let Some(path) = &args.replay {
        return match Regression::read(path) {
            Ok(regression) => {
                one(&regression.simulation(), args, &format!("sim --replay {}", path.display()))
            }
            Err(error) => Exit::Usage.because(format_args!("{}: {error}", path.display())),
        };
    }
    if let Some(seed) = args.seed {
        return one(&args.simulation(seed), args, &args.replay(seed));
    }
    let (mut worst, mut seeds, mut operations, mut virtual_time) =
        (Exit::Linearizable, 0u64, 0, Duration::ZERO);
    // Measures real time for the user. The simulation has its own clock.
    #[expect(clippy::disallowed_methods, reason = "tells the user how fast the simulation is")]
    let started = Instant::now();
    let is_over = || args.time.as_ref().is_some_and(|time| started.elapsed() >= time.duration);
    sweep(args, is_over, |seed, simulated| {
        let (exit, text) = judge(&simulated);
        print_line(&format!("seed {seed} {simulated}: {text}"));
        if exit != Exit::Linearizable {
            print_line(&format!("  replay: {}", args.replay(seed)));
            if let Some(out) = &args.out {
                let folder = out.join(format!("seed-{seed}"));
                worst = worst.max(keep(&folder, &args.simulation(seed), &simulated, &args.replay(seed)));
            }
        }
        worst = worst.max(exit);
        seeds += 1;
        if let Ok(run) = simulated.run {
            operations += run.history.operations.len();
            virtual_time += run.duration;
        }
        if args.stop && exit == Exit::Violation { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    let took = started.elapsed().as_secs_f64();
    if seeds < args.seeds && is_over() {
        eprintln!("the time was up after {seeds} of {} seeds", args.seeds);
    }
    let least = args.at_least.unwrap_or_default();
    if seeds < least && worst != Exit::Violation {
        eprintln!(
            "jepsen-tests: {seeds} of {} seeds prove nothing: at least {least} were asked for",
            args.seeds
        );
        worst = worst.max(Exit::Inconclusive);
    }
    eprintln!(
        "{seeds} of {} seeds, {operations} operations, {:.0} virtual seconds in {took:.1} s: {:.1} seeds/s, {:.0}x real time",
        args.seeds,
        virtual_time.as_secs_f64(),
        seeds as f64 / took,
        virtual_time.as_secs_f64() / took
    );
    worst
}

/// Runs the seeds in parallel, and passes the results to `tell` in the order of the seeds. Stops when
/// `is_over` returns true or `tell` breaks. The simulations share no state.
fn sweep(
    args: &Args,
    is_over: impl Fn() -> bool + Sync,
    mut tell: impl FnMut(u64, Simulated) -> ControlFlow<()>,
) {
    let (next, end) = (AtomicU64::new(args.from), args.from + args.seeds);
    let (sender, simulated) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..args.jobs().min(args.seeds) {
            let (sender, next, is_over) = (sender.clone(), &next, &is_over);
            scope.spawn(move || {
                while !is_over() {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    // The receiver is gone if `tell` ended the sweep.
                    if seed >= end || sender.send((seed, args.simulation(seed).run(None))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let (mut due, mut early) = (args.from, BTreeMap::new());
        for (seed, simulated) in simulated {
            early.insert(seed, simulated);
            while let Some(simulated) = early.remove(&due) {
                if tell(due, simulated).is_break() {
                    next.store(end, Ordering::Relaxed);
                    return;
                }
                due += 1;
            }
        }
    });
}

/// Runs one seed, and prints its plan or its trace.
fn one(simulation: &Simulation, args: &Args, replay: &str) -> Exit {
    let simulated = simulation.run(args.trace.then(|| Box::new(print_line) as Sink));
    let (mut exit, text) = judge(&simulated);
    let summary = format!("seed {} {simulated}: {text}", simulation.seed);
    if args.trace {
        eprintln!("{summary}");
    } else {
        if simulation.workload.is_some_and(|workload| workload.has_own_machines()) {
            print_events(simulated.history());
        } else {
            println!("{}", simulated.plan);
        }
        println!("{summary}");
        if let Ok(run) = &simulated.run {
            let recovery = match run.recovery {
                Some(time) => format!("every node served again after {} ms", time.as_millis()),
                None => "not every node served again".to_owned(),
            };
            println!(
                "{} faults took effect, {} of {} operations answered, {} unknown ({} unresolved), {recovery}",
                run.faults.values().sum::<u64>(),
                run.acknowledged,
                run.history.operations.len(),
                run.unknown.0,
                run.unknown.1,
            );
        }
    }
    if exit != Exit::Linearizable {
        eprintln!("replay: {replay}");
    }
    if let Some(out) = &args.out {
        exit = exit.max(keep(out, simulation, &simulated, replay));
    }
    exit
}

/// Prints the faults and the operator's steps of a simulation without a plan.
fn print_events(history: &History) {
    let seconds = |ns: u64| Duration::from_nanos(ns).as_secs_f64();
    for event in &history.nemeses {
        let end =
            event.ret.filter(|ret| *ret > event.call).map(|ret| format!(" until {:.3} s", seconds(ret)));
        let details = event.value.as_deref().unwrap_or_default();
        println!("{:>8.3} s  {}: {details}{}", seconds(event.call), event.f, end.unwrap_or_default());
    }
}

/// Writes the files of a seed into a folder, as `run` does.
fn keep(path: &Path, simulation: &Simulation, simulated: &Simulated, replay: &str) -> Exit {
    let write = || -> anyhow::Result<Folder> {
        let folder = Folder::new(path)?;
        let setup = Setup {
            cluster: "simulation".to_owned(),
            nodes: simulated.nodes,
            clients: simulation::CLIENTS,
            seed: simulation.seed,
            asked: simulated.plan.kinds().iter().map(FaultKind::to_string).collect(),
            time_ms: simulation::FAULTS_TIME.as_millis() as u64,
            history: folder.history(),
            data: None,
            repeat: replay.to_owned(),
        };
        let verdict = RunVerdict::Concluded(simulated.conclude());
        folder.write_plan(&simulated.plan)?;
        folder.write_history(simulated.history())?;
        folder.write_summary(&Summary::new(
            setup,
            &verdict,
            simulated.history(),
            simulated.run.as_ref().ok(),
        ))?;
        folder.write_report(simulated.history())?;
        Ok(folder)
    };
    match write() {
        Ok(folder) => {
            eprintln!("report: {}", folder.path().join(REPORT).display());
            Exit::Linearizable
        }
        Err(error) => Exit::Inconclusive.because(error),
    }
}

/// Runs the same seeds in two processes and compares their output, which must be equal.
fn compare(args: &Args) -> Exit {
    let process = || {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["sim", "--seeds", &args.seeds.to_string(), "--from", &args.from.to_string()]);
        command.args(["--jobs", &args.jobs().div_ceil(2).to_string()]);
        command.args(args.chosen.words()).args(args.plant_entropy.then_some("--plant-entropy"));
        command.stdout(Stdio::piped()).spawn()
    };
    let outputs = || -> io::Result<_> {
        let (first, second) = (process()?, process()?);
        Ok((first.wait_with_output()?, second.wait_with_output()?))
    };
    let (first, second) = match outputs() {
        Ok(outputs) => outputs,
        Err(error) => {
            return Exit::Inconclusive.because(format_args!("the two processes did not run: {error}"));
        }
    };
    print!("{}", String::from_utf8_lossy(&first.stdout));
    if first.stdout != second.stdout {
        let (first, second) =
            (String::from_utf8_lossy(&first.stdout), String::from_utf8_lossy(&second.stdout));
        for (one, other) in first.lines().zip(second.lines()).filter(|(one, other)| one != other) {
            println!("NOT DETERMINISTIC:\n  {one}\n  {other}");
        }
        return Exit::Violation;
    }
    println!("{} seeds gave the same trace in two processes", args.seeds);
    match first.status.code() {
        Some(0) => Exit::Linearizable,
        Some(9) => Exit::Violation,
        _ => Exit::Inconclusive,
    }
}

fn judge(simulated: &Simulated) -> (Exit, String) {
    let verdict = RunVerdict::Concluded(simulated.conclude());
    (verdict.exit(), verdict.to_string())
}

fn print_line(line: &str) {
    // Exit quietly if the pipe is closed, for example by `| head`.
    if writeln!(io::stdout(), "{line}").is_err() {
        std::process::exit(0);
    }
}
