//! Compares the gRPC port of our store with etcd and with an earlier version: the same client on clusters of three
//! nodes each, in turn.
//!
//! `cargo run --release --no-default-features --bin grpc -- --help` lists the options; README.md describes the
//! method.

mod cluster;
mod fan_out;
mod handshakes;
mod keys;
mod load;
mod report;
mod requests;
mod rows;
mod watches;

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use kv_bench::processes;

use crate::cluster::{Cluster, Server, Setup};
use crate::report::{Figure, Sample};
use crate::requests::Request;
use crate::rows::{Loads, Row};

/// Compares the gRPC port of our store with etcd
#[derive(Debug, Parser)]
struct Options {
    /// Rows to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Row::value_variants().to_vec())]
    rows: Vec<Row>,
    /// Kinds of requests in the row `requests`.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Request::value_variants().to_vec())]
    requests: Vec<Request>,
    /// Numbers of callers in the row `requests`.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64])]
    callers: Vec<u64>,
    /// Number of threads for requests in our server and in etcd. Without it, they follow the machine.
    #[arg(long)]
    threads: Option<usize>,
    /// Servers to measure. The baseline needs `--baseline`.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Server::value_variants().to_vec())]
    only: Vec<Server>,
    /// Number of rounds. Each begins with another server.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Duration of each load.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Number of other objects beside those that heartbeats renew.
    #[arg(long, default_value_t = 1_000_000)]
    others: u64,
    /// Our server; the default is the release build of this checkout.
    #[arg(long, value_name = "PROGRAM", default_value = "../../../target/release/kv-server")]
    kv_server: PathBuf,
    /// Earlier version of our server.
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// etcd. A name without a folder is searched in PATH.
    #[arg(long, value_name = "PROGRAM", default_value = "etcd")]
    etcd: PathBuf,
    /// Folder on a disk. The data of all nodes is in a temporary folder below it.
    #[arg(long, default_value_os_t = env::temp_dir())]
    folder: PathBuf,
    /// First of six ports on 127.0.0.1, below the range from which the kernel assigns ports.
    #[arg(long, default_value_t = 22_000)]
    port: u16,
    /// Stop the nodes with SIGTERM instead of killing them, so that an instrumented program writes its profile.
    #[arg(long)]
    graceful: bool,
    /// File for all measurements.
    #[arg(long, default_value = "target/grpc.json")]
    json: PathBuf,
}

impl Options {
    /// Returns the servers to measure, with their programs.
    fn contestants(&self) -> Result<Vec<(Server, PathBuf)>> {
        let mut contestants = Vec::new();
        for &server in &self.only {
            let program = match (server, &self.baseline) {
                (Server::Ours, _) => &self.kv_server,
                (Server::Baseline, Some(baseline)) => baseline,
                (Server::Baseline, None) => continue,
                (Server::Etcd, _) => &self.etcd,
            };
            // The nodes run in folders of their own.
            let program = if program.components().count() > 1 {
                fs::canonicalize(program).with_context(|| program.display().to_string())?
            } else {
                program.clone()
            };
            contestants.push((server, program));
        }
        Ok(contestants)
    }
}

fn main() -> Result<()> {
    let options = Options::parse();
    let contestants = options.contestants()?;
    processes::end_on_signals()?;
    let folder = processes::folder(&options.folder)?;
    let mut samples = Vec::new();
    let mut failures = 0;
    for round in 0..options.rounds {
        for &row in &options.rows {
            for (server, program) in contestants.iter().cycle().skip(round).take(contestants.len()) {
                let server = *server;
                eprintln!("{server:?}, {row:?}, round {round}");
                match measure(row, server, program, &folder.path().join("cluster"), &options) {
                    Ok(figures) => {
                        samples.extend(figures.into_iter().map(|figure| Sample { server, round, figure }));
                    }
                    Err(error) => {
                        eprintln!("  FAILED: {error:#}");
                        failures += 1;
                    }
                }
            }
        }
    }
    if let Some(parent) = options.json.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::write(&options.json, serde_json::to_vec_pretty(&samples)?)?;
    println!("{}", report::table(&samples));
    ensure!(failures == 0, "{failures} measurements failed, and are missing from the table");
    Ok(())
}

/// Measures a row on a new cluster in `folder`.
fn measure(
    row: Row,
    server: Server,
    program: &Path,
    folder: &Path,
    options: &Options,
) -> Result<Vec<Figure>> {
    let loads = Loads {
        time: Duration::from_secs(options.seconds),
        others: options.others,
        requests: &options.requests,
        callers: &options.callers,
    };
    // The processes die with the thread that started them, which must be this one.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let setup = Setup { port: options.port, threads: options.threads, has_tls: row == Row::Handshakes };
        let mut cluster = Cluster::start(server, program, folder, setup).await?;
        let figures = row.measure(&cluster, loads).await;
        cluster.nodes.check()?;
        if options.graceful {
            cluster.nodes.stop_all()?;
        }
        figures
    })
}
