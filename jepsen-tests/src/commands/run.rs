//! `jepsen-tests run`: runs faults against real processes or containers, and prints a verdict.

use std::ffi::OsString;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use jepsen_tests::cluster::compose::ComposeCluster;
use jepsen_tests::cluster::processes::{self, ProcessCluster};
use jepsen_tests::cluster::remote::RemoteCluster;
use jepsen_tests::cluster::{Cluster, ClusterError};
use jepsen_tests::history::History;
use jepsen_tests::mounts;
use jepsen_tests::plan::{FaultKind, Plan};
use jepsen_tests::runner::{self, Conclusion, Coverage, Run, RunOptions};
use jepsen_tests::workload::{Recorder, Workload};
use kv_client::shell::quote;
use kv_client::{Endpoint, KeySource};
use rpc_core::driver::system;
use rpc_core::random::SeededRandom;
use rpc_core::runtime::Runtime;
use rpc_core::security::Security;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use self::progress::Progress;
use super::folder::Folder;
use super::summary::{RunVerdict, Setup, Summary};
use super::time::Time;
use super::{Exit, binary};

mod keys;
mod progress;

/// Run clients and faults against real nodes, and check that all answers are linearizable and all nodes
/// recover
///
/// The seed decides the faults and their times. Their effect differs from run to run.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Environment in which the nodes run
    #[arg(long, value_enum, default_value_t = ClusterKind::Processes)]
    cluster: ClusterKind,
    /// Test the running cluster at these addresses, whose nodes must allow faults
    ///
    /// Its clients notice the faults. The run uses keys below jepsen-tests/, and removes them.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', conflicts_with_all = ["cluster", "nodes"])]
    endpoints: Vec<Endpoint>,
    /// Key file for --endpoints
    #[arg(long, value_name = "FILE", env = "KV_KEY_FILE", hide_env_values = true)]
    #[arg(value_parser = clap::builder::OsStringValueParser::new())]
    key_file: Option<OsString>,
    /// Nodes of the cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=7))]
    nodes: u64,
    /// Faults to inject: partition, isolate, one-way, bridge, ring, flap, loss, duplicate, reorder, delay,
    /// slow-node, corrupt, truncate, replay, kill, pause, rolling, transfer, members, flip; disk-full and
    /// power-loss on Linux for root; or all [default: partition,kill; with --endpoints: partition]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    faults: Vec<FaultChoice>,
    /// Duration of the faults, for example 30s or 2m; at least 5s
    #[arg(long, default_value = "30s")]
    time: Time,
    /// Number of concurrent clients
    #[arg(long, default_value_t = CLIENTS_DEFAULT, value_parser = clap::value_parser!(u64).range(1..=50))]
    clients: u64,
    /// Workload of every client [default: a mix drawn from the seed]
    #[arg(long)]
    workload: Option<Workload>,
    /// Seed of the faults [default: random; printed at the end]
    #[arg(long)]
    seed: Option<u64>,
    /// Folder for history.jsonl, plan.json, summary.json, report.html and the nodes' logs; existing files are
    /// overwritten [default: jepsen-run-SEED]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t = Output::Simple)]
    output: Output,
}

const CLIENTS_DEFAULT: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ClusterKind {
    /// The cluster at --endpoints.
    #[value(skip)]
    Endpoints,
    /// Processes on this machine, started by this command.
    Processes,
    /// Containers of the Compose project in this folder, which must be up.
    Compose,
}

impl Args {
    fn cluster(&self) -> ClusterKind {
        if self.endpoints.is_empty() { self.cluster } else { ClusterKind::Endpoints }
    }
}

impl ClusterKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Endpoints => "endpoints",
            Self::Processes => "processes",
            Self::Compose => "compose",
        }
    }
}

/// Cluster of a run, as far as it is known before the plan.
enum Target {
    /// Processes of this program.
    Processes(PathBuf),
    Compose,
    Endpoints(RemoteCluster),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Text.
    Simple,
    /// One JSON object, the same as in summary.json.
    Json,
}

/// Upper limit of random seeds, which keeps them short enough to read aloud.
const SEED_MAX: u64 = 1_000_000_000;
/// Minimum number of answered operations in a valid run.
const ANSWERS_MIN: u64 = 150;

/// Returns the options of the workload.
fn options(args: &Args) -> RunOptions {
    RunOptions {
        clients: args.clients,
        pause: Duration::from_millis(20),
        timeout: Duration::from_secs(1),
        recovery_max: Duration::from_secs(30),
        workload: args.workload,
        is_paced: true,
        faults_min: 0,
        answers_min: ANSWERS_MIN,
    }
}

/// Returns the minimum requirements for a valid run.
fn coverage(args: &Args, kinds: &[FaultKind]) -> Coverage {
    Coverage {
        duration: args.time.duration,
        faults: kinds.len() as u64,
        kinds: kinds.to_vec(),
        acknowledged: ANSWERS_MIN,
    }
}

enum RunEnd {
    Done(Box<Run>),
    /// Nodes ended on their own, which ended the run.
    Fell(Vec<String>),
    /// The harness failed.
    Broken(ClusterError),
    /// Ended by a signal, with the exit code that a shell reports for it.
    Interrupted(u8),
}

impl RunEnd {
    /// Returns the verdict, and the run if it was complete. A signal ends the checkers.
    async fn conclude(
        self,
        coverage: Coverage,
        runtime: &Runtime,
        signals: &mut Signals,
        progress: &Progress,
    ) -> (RunVerdict, Option<Arc<Run>>) {
        let conclusion = match self {
            Self::Done(run) => {
                progress.event("judging the history");
                let run = Arc::new(*run);
                let verdict = tokio::select! {
                    biased;
                    code = signals.next() => RunVerdict::Interrupted(code),
                    conclusion = judge(runtime, Arc::clone(&run), coverage) => RunVerdict::Concluded(conclusion),
                };
                return (verdict, Some(run));
            }
            Self::Fell(nodes) => {
                Conclusion::Failed(format!("nodes ended on their own: {}", nodes.join("; ")))
            }
            Self::Broken(error) => Conclusion::Void(error.to_string()),
            Self::Interrupted(code) => return (RunVerdict::Interrupted(code), None),
        };
        (RunVerdict::Concluded(conclusion), None)
    }
}

pub(crate) fn run(args: &Args) -> Exit {
    let exit = start(args).unwrap_or_else(|exit| exit);
    kv_client::ownership::hand_over_files();
    exit
}

/// Starts a runtime for the run. An error is the exit status of a request that was not carried out.
fn start(args: &Args) -> Result<Exit, Exit> {
    // The size of a running cluster is not known yet, so its kinds are checked again.
    let kinds = kinds(args, if args.endpoints.is_empty() { args.nodes } else { u64::MAX })?;
    if let Some(workload) = args.workload.filter(|workload| workload.needs_simulation()) {
        return Err(
            Exit::Usage.because(format_args!("the workload `{workload}` needs machines that only `sim` has"))
        );
    }
    if let Some(workload) = args
        .workload
        .filter(|it| (it.needs_ports() || it.needs_own_cluster()) && args.cluster() != ClusterKind::Processes)
    {
        return Err(Exit::Usage.because(format_args!("the workload `{workload}` needs --cluster processes")));
    }
    if kinds.iter().any(|kind| kind.is_of_disks()) && !mounts::are_own() {
        let Err(error) = mounts::enter_namespace();
        return Err(void(format_args!("no mount namespace: {error}")));
    }
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(void)?;
    let mut signals = tokio.block_on(async { Signals::new() }).map_err(void)?;
    let runtime = system::runtime(tokio.handle().clone());
    let exit = tokio.block_on(runtime.enter(conduct(args, kinds, &runtime, &mut signals)));
    // Checkers may still run after an interrupt; their result is not needed.
    tokio.shutdown_background();
    exit
}

/// Prints why a valid request could not be carried out.
fn void(why: impl fmt::Display) -> Exit {
    Exit::Inconclusive.because(why)
}

/// SIGHUP, SIGINT and SIGTERM, received from the creation of this value on.
struct Signals {
    hangup: Signal,
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            hangup: signal(SignalKind::hangup())?,
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// Waits for the next signal. Returns the exit code that a shell reports for it.
    async fn next(&mut self) -> u8 {
        tokio::select! {
            biased;
            _ = self.hangup.recv() => 129,
            _ = self.interrupt.recv() => 130,
            _ = self.terminate.recv() => 143,
        }
    }

    /// Waits for a signal that is no echo of the last one. One Ctrl-C reaches a container several times, since both `docker` and
    /// its Compose plugin pass it on.
    async fn next_after_echoes(&mut self, runtime: &Runtime) {
        let echoes = async {
            loop {
                self.next().await;
            }
        };
        let _ = runtime.timeout(ECHO, echoes).await;
        self.next().await;
    }
}

/// Runs everything from the arguments to the verdict.
async fn conduct(
    args: &Args,
    kinds: Vec<FaultKind>,
    runtime: &Runtime,
    signals: &mut Signals,
) -> Result<Exit, Exit> {
    let target = tokio::select! {
        biased;
        code = signals.next() => return Ok(RunVerdict::Interrupted(code).exit()),
        target = target(args, runtime) => target?,
    };
    let (nodes, kinds) = match &target {
        Target::Endpoints(cluster) => {
            let nodes = cluster.nodes().len() as u64;
            (nodes, self::kinds(args, nodes)?)
        }
        Target::Processes(_) | Target::Compose => (args.nodes, kinds),
    };
    let seed = args.seed.unwrap_or_else(|| runtime.random_u64() % SEED_MAX);
    let mut random = SeededRandom::new(seed);
    let plan = Plan::draw(&kinds, nodes, args.time.duration, &mut random.fork());
    let out = args.out.clone().unwrap_or_else(|| PathBuf::from(format!("jepsen-run-{seed}")));
    let folder = Folder::new(&out).map_err(|why| Exit::Usage.because(why))?;
    folder.write_plan(&plan).map_err(void)?;

    let prefix = match target {
        Target::Processes(_) => String::new(),
        Target::Compose | Target::Endpoints(_) => keys::prefix(runtime, args.time.duration),
    };
    let recorder = Recorder::new(runtime.clone(), &prefix);
    let progress = Progress::start(runtime, recorder.clone(), args.time.duration);
    let scene = Scene {
        options: options(args),
        plan,
        random,
        recorder: recorder.clone(),
        progress: progress.clone(),
    };
    let mut data = None;
    let ended = match target {
        Target::Endpoints(cluster) => {
            for (number, id) in cluster.renumbered() {
                progress.event(&format!("node {id} is number {number} in this run"));
            }
            scene.play(runtime, signals, async { Ok(cluster) }).await
        }
        Target::Processes(program) => {
            let options = processes::ProcessOptions {
                program,
                nodes: args.nodes,
                data: data.insert(folder.data().map_err(void)?).path().to_owned(),
                logs: folder.path().to_owned(),
                seed,
                own_disks: kinds.iter().any(|kind| kind.is_of_disks()),
                has_ports: args.workload.is_some_and(Workload::needs_ports),
            };
            scene.play(runtime, signals, ProcessCluster::start(runtime.clone(), options)).await
        }
        Target::Compose => {
            let breaks_links = kinds.iter().any(|kind| kind.is_of_links());
            let cluster = ComposeCluster::find(runtime.clone(), args.nodes, breaks_links);
            scene.play(runtime, signals, cluster).await
        }
    };

    // Write the history to disk before it is checked.
    let history = match &ended {
        RunEnd::Done(run) => run.history.clone(),
        _ => recorder.finish(),
    };
    folder.write_history(&history).map_err(void)?;
    let (verdict, run) = ended.conclude(coverage(args, &kinds), runtime, signals, &progress).await;
    progress.finish();

    // The data of the nodes is evidence, and kept only after a failure.
    let data = match (&verdict, data) {
        (RunVerdict::Concluded(Conclusion::Failed(_) | Conclusion::Void(_)), Some(data)) => Some(data.keep()),
        _ => None,
    };
    let setup = Setup { nodes, ..setup(args, seed, &kinds, &folder, data) };
    let summary = Summary::new(setup, &verdict, &history, run.as_deref());
    report(args, &folder, &summary, &history, verdict.exit())
}

/// Finds the program of the nodes, or the running cluster.
async fn target(args: &Args, runtime: &Runtime) -> Result<Target, Exit> {
    match args.cluster() {
        ClusterKind::Processes => binary::kv_server().map(Target::Processes).map_err(void),
        ClusterKind::Compose => Ok(Target::Compose),
        ClusterKind::Endpoints => {
            let security = match args.key_file.as_deref().filter(|file| !file.is_empty()) {
                Some(file) => {
                    KeySource::open(Path::new(file)).map_err(|why| Exit::Usage.because(why))?.security()
                }
                None => Security::insecure(),
            };
            let found = RemoteCluster::find(runtime.clone(), args.endpoints.clone(), security).await;
            found.map(Target::Endpoints).map_err(void)
        }
    }
}

/// Writes the results into the folder and prints them. Returns `exit`, unless that failed.
fn report(
    args: &Args,
    folder: &Folder,
    summary: &Summary,
    history: &History,
    exit: Exit,
) -> Result<Exit, Exit> {
    folder.write_summary(summary).map_err(void)?;
    folder.write_report(history).map_err(void)?;
    let printed = match args.output {
        Output::Simple => summary.print(&mut io::stdout()),
        Output::Json => summary.print_json(&mut io::stdout()),
    };
    // Without output there is no verdict.
    Ok(if printed.is_err() { exit.max(Exit::Inconclusive) } else { exit })
}

/// Returns the settings of the run for its summary. `data` is the path of the nodes' data.
fn setup(args: &Args, seed: u64, kinds: &[FaultKind], folder: &Folder, data: Option<PathBuf>) -> Setup {
    Setup {
        cluster: args.cluster().name().to_owned(),
        nodes: args.nodes,
        clients: args.clients,
        seed,
        asked: kinds.iter().map(FaultKind::to_string).collect(),
        time_ms: args.time.duration.as_millis() as u64,
        history: folder.history(),
        data,
        repeat: repeat(args, seed, kinds),
    }
}

/// Value of `--faults`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultChoice {
    /// Every kind that this cluster supports with this number of nodes.
    All,
    Kind(FaultKind),
}

impl FromStr for FaultChoice {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> anyhow::Result<Self> {
        if name == "all" { Ok(Self::All) } else { name.parse().map(Self::Kind).map_err(anyhow::Error::msg) }
    }
}

/// Returns the requested kinds of faults, without duplicates.
fn kinds(args: &Args, nodes: u64) -> Result<Vec<FaultKind>, Exit> {
    let [partition, kill] = [FaultKind::Partition, FaultKind::Kill].map(FaultChoice::Kind);
    let choices = match args.cluster() {
        _ if !args.faults.is_empty() => args.faults.clone(),
        ClusterKind::Endpoints => vec![partition],
        ClusterKind::Processes | ClusterKind::Compose => vec![partition, kill],
    };
    let mut kinds = Vec::new();
    for asked in &choices {
        match asked {
            FaultChoice::All => {
                let all = FaultKind::ALL.iter().map(|(kind, _)| *kind);
                kinds.extend(all.filter(|kind| obstacle(args.cluster(), nodes, *kind).is_none()));
            }
            FaultChoice::Kind(kind) => match obstacle(args.cluster(), nodes, *kind) {
                Some(why) => return Err(Exit::Usage.because(why)),
                None => kinds.push(*kind),
            },
        }
    }
    kinds.sort_unstable();
    kinds.dedup();
    if let Some(kind) = kinds.iter().find(|kind| kind.is_of_disks())
        && !mounts::are_own()
        && let Some(what) = mounts::missing()
    {
        let why = format!("the fault `{kind}` needs a disk for each node, not to be had here: {what}");
        let is_named = args.faults.contains(&FaultChoice::Kind(*kind));
        if is_named || std::env::var_os("CI").is_some_and(|value| value == "true") {
            return Err(Exit::Usage.because(why));
        }
        eprintln!("SKIPPED: {why}");
        kinds.retain(|kind| !kind.is_of_disks());
    }
    Ok(kinds)
}

/// Returns the reason why a kind of fault is impossible in this cluster; `None` if it is possible.
fn obstacle(cluster: ClusterKind, nodes: u64, kind: FaultKind) -> Option<String> {
    let is_known = match cluster {
        ClusterKind::Endpoints if !kind.is_of_remotes() => {
            let known = FaultKind::ALL.iter().filter(|(kind, _)| kind.is_of_remotes());
            let known: Vec<&str> = known.map(|(_, name)| *name).collect();
            return Some(format!(
                "the fault `{kind}` cannot be injected through --endpoints, only {}",
                known.join(", ")
            ));
        }
        ClusterKind::Endpoints => true,
        ClusterKind::Processes => kind.is_of_processes(),
        ClusterKind::Compose => kind.is_of_containers(),
    };
    if !is_known {
        return Some(format!("--cluster {} has no fault `{kind}`", cluster.name()));
    }
    let least = kind.nodes_min();
    (nodes < least).then(|| format!("the fault `{kind}` needs {least} nodes"))
}

/// Returns the command that runs the same plan again.
fn repeat(args: &Args, seed: u64, kinds: &[FaultKind]) -> String {
    let program = std::env::args().next().unwrap_or_else(|| "jepsen-tests".to_owned());
    let kinds: Vec<String> = kinds.iter().map(FaultKind::to_string).collect();
    let mut words = vec![program, "run".to_owned()];
    if args.cluster == ClusterKind::Compose {
        words.extend(["--cluster".to_owned(), "compose".to_owned()]);
    }
    if args.cluster() == ClusterKind::Endpoints {
        let endpoints: Vec<&str> = args.endpoints.iter().map(Endpoint::as_str).collect();
        words.extend(["--endpoints".to_owned(), endpoints.join(",")]);
        if let Some(file) = args.key_file.as_deref().filter(|file| !file.is_empty()) {
            words.extend(["--key-file".to_owned(), file.display().to_string()]);
        }
    } else {
        words.extend(["--nodes".to_owned(), args.nodes.to_string()]);
    }
    words.extend(["--faults".to_owned(), kinds.join(",")]);
    words.extend(["--time".to_owned(), args.time.text.clone()]);
    if args.clients != CLIENTS_DEFAULT {
        words.extend(["--clients".to_owned(), args.clients.to_string()]);
    }
    if let Some(workload) = args.workload {
        words.extend(["--workload".to_owned(), workload.to_string()]);
    }
    words.extend(["--seed".to_owned(), seed.to_string()]);
    if let Some(out) = &args.out {
        words.extend(["--out".to_owned(), out.display().to_string()]);
    }
    words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ")
}

/// Runs the checkers on a separate thread, so that signals are still handled.
async fn judge(runtime: &Runtime, run: Arc<Run>, coverage: Coverage) -> Conclusion {
    let (sender, concluded) = oneshot::channel();
    runtime.spawn_thread("judge", async move {
        let _ = sender.send(run.conclude(&coverage));
    });
    concluded.await.unwrap_or_else(|_| Conclusion::Void("the checkers gave up".to_owned()))
}

/// Parts of a run other than its cluster.
struct Scene {
    options: RunOptions,
    plan: Plan,
    random: SeededRandom,
    recorder: Recorder,
    progress: Progress,
}

impl Scene {
    /// Starts the cluster, runs the plan against it, and cleans up. A signal ends the run, and a second
    /// signal ends the cleanup.
    async fn play<C: Cluster>(
        self,
        runtime: &Runtime,
        signals: &mut Signals,
        start: impl Future<Output = Result<C, ClusterError>>,
    ) -> RunEnd {
        let Self { options, plan, random, recorder, progress } = self;
        progress.event("starting");
        let cluster = tokio::select! {
            biased;
            code = signals.next() => return RunEnd::Interrupted(code),
            started = start => match started {
                Ok(cluster) => cluster,
                Err(error) => return RunEnd::Broken(error),
            },
        };
        let prefix = recorder.key("");
        let reporter = progress.clone();
        let run = runner::run(cluster.clone(), plan, options, random, recorder, move |event: &str| {
            reporter.event(event)
        });
        let ended = tokio::select! {
            biased;
            code = signals.next() => RunEnd::Interrupted(code),
            run = run => match run {
                Ok(run) => RunEnd::Done(Box::new(run)),
                Err(error) => {
                    // Nodes that ended on their own explain the failure of the harness.
                    let failures = cluster.failures().await;
                    if failures.is_empty() { RunEnd::Broken(error) } else { RunEnd::Fell(failures) }
                }
            },
        };
        progress.event("ending");
        let release = async {
            let released = cluster.release().await;
            if cluster.is_shared() {
                keys::remove(&cluster, &prefix, matches!(ended, RunEnd::Done(_))).await?;
            }
            released
        };
        let released = tokio::select! {
            biased;
            () = signals.next_after_echoes(runtime) => Err(ClusterError("a second signal ended the cleaning up".to_owned())),
            released = runtime.timeout(RELEASE, release) => {
                released.unwrap_or_else(|_| Err(ClusterError(format!("not done in {RELEASE:?}"))))
            }
        };
        if let Err(error) = released {
            progress.event(&format!("not everything was put back: {error}"));
        }
        ended
    }
}

/// Time in which further signals count as the same one.
const ECHO: Duration = Duration::from_secs(1);
/// Time limit for the cleanup.
const RELEASE: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_units_and_limits() {
        let seconds = |text: &str| text.parse::<Time>().map(|time| time.duration.as_secs());
        assert_eq!(seconds("30s").unwrap(), 30);
        assert_eq!(seconds("2m").unwrap(), 120);
        assert_eq!(seconds("1h").unwrap(), 3_600);
        for wrong in ["", "30", "s", "1.5m", "-3s", "30 s", "30sec", "4s", "25h", "99999999999999999999h"] {
            assert!(seconds(wrong).is_err(), "{wrong}");
        }
    }
}
