//! Counts what one request costs the nodes and the client. Unlike rates, these counts repeat closely enough to show a small change.
//!
//! README.md describes the method.

mod callgrind;
mod client;
mod doors;
mod floor;
mod nodes;
mod table;
mod turns;

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Result, bail, ensure};
use clap::{Parser, ValueEnum};
use kv_bench::processes;

use crate::callgrind::Work;
use crate::doors::{Callers, Door, Request, Timing};
use crate::nodes::{Nodes, Receiver, Tool};
use crate::table::{Cost, Load, Row};
use crate::turns::Turns;

/// Number of rounds for a cluster in which a row seems to have grown. Their median decides.
const ROUNDS_MAX: usize = 3;
/// Number of attempts to count a row without an election.
const ATTEMPTS_MAX: usize = 5;

/// Counts the instructions, allocations, system calls and wake-ups of a request
#[derive(Debug, Parser)]
struct Options {
    /// Nodes that receive the requests.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Receiver::value_variants().to_vec())]
    at: Vec<Receiver>,
    /// Protocols.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Door::value_variants().to_vec())]
    doors: Vec<Door>,
    /// Kinds of requests.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Request::value_variants().to_vec())]
    requests: Vec<Request>,
    /// Numbers of callers.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64], value_parser = clap::value_parser!(u32).range(1..=1_000))]
    callers: Vec<u32>,
    /// Our server, with its symbols; the default is the release build of this checkout.
    #[arg(long, value_name = "PROGRAM", default_value = "../../../target/release/kv-server")]
    kv_server: PathBuf,
    /// Also count this server, and fail if a row takes over 3 % more instructions than with it.
    #[arg(long, value_name = "PROGRAM", requires = "baseline_client")]
    baseline: Option<PathBuf>,
    /// This program, built with the client library that belongs to the baseline.
    #[arg(long, value_name = "PROGRAM", requires = "baseline")]
    baseline_client: Option<PathBuf>,
    /// Keep the profile of each row and node in this folder, for callgrind_annotate.
    #[arg(long, value_name = "FOLDER")]
    profiles: Option<PathBuf>,
    /// Folder on a disk. The data of all nodes is in a temporary folder below it.
    #[arg(long, default_value_os_t = env::temp_dir())]
    folder: PathBuf,
    /// First of twelve ports on 127.0.0.1.
    #[arg(long, default_value_t = 22_100)]
    port: u16,
    /// Be the server of the floor at this address.
    #[arg(long, hide = true)]
    serve_floor: Option<String>,
    /// Be the client of the node at this address.
    #[arg(long, hide = true)]
    call: Option<String>,
    /// End that client after its warm-up.
    #[arg(long, hide = true)]
    only_warm_up: bool,
}

impl Options {
    /// Returns the loads of one cluster. Each door has its own, whose journal therefore never fills: a checkpoint would
    /// count for the row in which it happens to begin.
    fn loads(&self, receiver: Receiver, door: Door) -> Vec<Load> {
        let mut loads = Vec::new();
        for &request in &self.requests {
            let is_possible = match receiver {
                Receiver::Floor => (door, request) == (Door::Grpc, Request::Get),
                // Our client moves to the leader.
                Receiver::Follower => door != Door::Udp,
                Receiver::Client => door == Door::Udp,
                Receiver::Single | Receiver::Leader => true,
            };
            if is_possible {
                loads.extend(self.callers.iter().map(|&callers| Load { receiver, door, request, callers }));
            }
        }
        loads
    }

    fn measured(&self) -> Result<Side> {
        Ok(Side {
            server: self.kv_server.clone(),
            client: env::current_exe()?,
            port: self.port,
            profiles: self.profiles.clone(),
        })
    }

    fn baseline(&self) -> Option<Side> {
        let server = self.baseline.clone()?;
        let client = self.baseline_client.clone()?;
        Some(Side { server, client, port: self.port + nodes::PORT_COUNT, profiles: None })
    }
}

/// Programs of one version.
struct Side {
    server: PathBuf,
    client: PathBuf,
    /// First port of its nodes.
    port: u16,
    /// Folder in which its profiles are kept.
    profiles: Option<PathBuf>,
}

impl Side {
    fn start(&self, receiver: Receiver, tool: Tool, folder: &Path) -> Result<Nodes> {
        Nodes::start(receiver, tool, &self.server, folder, self.port)
    }
}

fn main() -> Result<()> {
    let options = Options::parse();
    // The processes die with the thread that started them, which must be this one.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if let Some(address) = options.call.clone() {
        let load = options.loads(Receiver::Client, Door::Udp)[0];
        return runtime.block_on(client::call(address, load, options.only_warm_up));
    }
    match &options.serve_floor {
        Some(address) => runtime.block_on(floor::serve(address)),
        None => runtime.block_on(measure(options)),
    }
}

async fn measure(options: Options) -> Result<()> {
    processes::end_on_signals()?;
    let folder = processes::folder(&options.folder)?;

    println!("{}", table::HEAD);
    let mut grown = Vec::new();
    for &receiver in &options.at {
        for &door in &options.doors {
            for row in compare(&options, &options.loads(receiver, door), folder.path()).await? {
                println!("{row}");
                grown.extend(row.has_grown().then(|| row.load.words().join(" ")));
            }
        }
    }
    ensure!(
        grown.is_empty(),
        "over {} times the baseline's instructions: {}",
        table::GROWTH_MAX,
        grown.join("; ")
    );
    Ok(())
}

/// Counts the loads of one cluster, with our programs and with the baseline.
async fn compare(options: &Options, loads: &[Load], folder: &Path) -> Result<Vec<Row>> {
    let mut rows: Vec<_> = loads.iter().copied().map(Row::new).collect();
    let Some(Load { receiver, .. }) = loads.first() else { return Ok(rows) };
    let mut sides = vec![options.measured()?];
    // The floor is none of our programs.
    sides.extend(options.baseline().filter(|_| *receiver != Receiver::Floor));
    for round in 1..=ROUNDS_MAX {
        let counts = match receiver {
            Receiver::Client => count_clients(&sides, loads, folder).await?,
            _ => count_nodes(&sides, loads, folder).await?,
        };
        for (row, costs) in rows.iter_mut().zip(counts) {
            row.costs.push(costs[0]);
            row.baseline.extend(costs.get(1));
        }
        if round == 1 && !rows.iter().any(Row::has_grown) {
            break;
        }
    }
    Ok(rows)
}

/// Returns, for each load, its cost to the client of each side.
async fn count_clients(sides: &[Side], loads: &[Load], folder: &Path) -> Result<Vec<Vec<Cost>>> {
    let mut counts = vec![Vec::new(); loads.len()];
    for side in sides {
        let nodes = side.start(Receiver::Client, Tool::None, folder)?;
        for (&load, costs) in loads.iter().zip(&mut counts) {
            costs.push(client::count(&side.client, &nodes, load, folder, side.profiles.as_deref()).await?);
        }
    }
    Ok(counts)
}

/// Returns, for each load, its cost to the nodes of each side.
async fn count_nodes(sides: &[Side], loads: &[Load], folder: &Path) -> Result<Vec<Vec<Cost>>> {
    let first = loads[0];
    let mut wake_ups = Vec::new();
    for side in sides {
        wake_ups.push(count_wake_ups(side.start(first.receiver, Tool::None, folder)?, loads).await?);
    }

    // Some tasks begin at a certain age of a node, such as the scrubber. They must count for the same row on all sides.
    let started = sides.iter().map(|side| side.start(first.receiver, Tool::Callgrind, folder));
    let mut clusters = started.collect::<Result<Vec<_>>>()?;
    for nodes in &clusters {
        // valgrind translates code when it first runs, which can cause an election. That must be over before a row begins.
        Callers::warm_up(first.door, first.request, 1, &nodes.wait_for_target().await?).await?;
    }
    let mut counts = Vec::new();
    for (number, &load) in loads.iter().enumerate() {
        let work = count_undisturbed(&mut clusters, load, sides[0].profiles.as_deref()).await?;
        let cost = |(work, wake_ups): (Work, &Vec<f64>)| Cost { work, wake_ups: wake_ups[number] };
        counts.push(work.into_iter().zip(&wake_ups).map(cost).collect());
    }
    Ok(counts)
}

/// Returns the wake-ups per request of each load. valgrind runs one thread at a time, so these nodes run without it.
async fn count_wake_ups(nodes: Nodes, loads: &[Load]) -> Result<Vec<f64>> {
    let mut counts = Vec::new();
    for load in loads {
        let target = nodes.wait_for_target().await?;
        let mut callers = [Callers::warm_up(load.door, load.request, load.callers, &target).await?];
        let before = nodes.wake_ups()?;
        let request_count = doors::run(&mut callers, Timing::Free).await?;
        counts.push(nodes.wake_ups()?.saturating_sub(before) as f64 / request_count);
    }
    Ok(counts)
}

/// As [`count_work`], but counts again after an election, which adds its own work and can fail a request.
async fn count_undisturbed(clusters: &mut [Nodes], load: Load, kept: Option<&Path>) -> Result<Vec<Work>> {
    let row = load.words().join(" ");
    for _ in 0..ATTEMPTS_MAX {
        let terms = nodes::terms(clusters).await?;
        let work = count_work(clusters, load, kept).await;
        if nodes::terms(clusters).await? == terms {
            return work;
        }
        eprintln!("{row}: an election has spoiled this count");
    }
    bail!("{row}: each of {ATTEMPTS_MAX} attempts had an election, so the machine is too busy")
}

/// Returns the work per request of each cluster, and keeps the profiles of the first one in `kept`.
///
/// It includes what the timers of the nodes cause meanwhile, which is more while the machine is slow. The clusters get their waves
/// in turn, so that time is the same for all of them.
async fn count_work(clusters: &mut [Nodes], load: Load, kept: Option<&Path>) -> Result<Vec<Work>> {
    let mut callers = Vec::new();
    for nodes in clusters.iter() {
        let target = nodes.wait_for_target().await?;
        callers.push(Callers::warm_up(load.door, load.request, load.callers, &target).await?);
    }
    let timing = match (load.callers, load.request, load.receiver) {
        (1, Request::Put, Receiver::Leader | Receiver::Follower) => Timing::Even,
        _ => Timing::Free,
    };

    nodes::take_profiles(clusters)?;
    let turns = Turns::begin(clusters.iter().flat_map(Nodes::process_ids))?;
    let sent = doors::run(&mut callers, timing).await;
    turns.end()?;
    let request_count = sent?;
    let profiles = nodes::take_profiles(clusters)?;

    if let Some(kept) = kept {
        fs::create_dir_all(kept)?;
        for (node, profile) in profiles[0].iter().enumerate() {
            fs::copy(profile, kept.join(format!("{}.{node}", load.words().join("-"))))?;
        }
    }
    profiles.iter().map(|profiles| Ok(callgrind::read(profiles)?.per(request_count))).collect()
}
