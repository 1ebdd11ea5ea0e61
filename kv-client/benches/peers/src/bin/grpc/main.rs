//! Compares the gRPC port of our store with etcd: the same client on clusters of three nodes each, in turn.
//!
//! `cargo run --release --no-default-features --bin grpc -- --help` lists the options; README.md describes the
//! method.

mod cluster;
mod connection;
mod keys;
mod load;
mod message;
mod report;
mod requests;
mod rows;
mod watches;

use std::env;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Parser;
use peers::processes;

use crate::cluster::{Cluster, Server};
use crate::report::Sample;
use crate::rows::{Row, Sizes};

/// Compares the gRPC port of our store with etcd
#[derive(Debug, Parser)]
struct Options {
    /// Rows to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [
        Row::Puts, Row::Gets, Row::Heartbeats, Row::List, Row::Watches, Row::Memory,
    ])]
    rows: Vec<Row>,
    /// Servers to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Server::Ours, Server::Etcd])]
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
    /// etcd. A name without a folder is searched in PATH.
    #[arg(long, value_name = "PROGRAM", default_value = "etcd")]
    etcd: PathBuf,
    /// Folder on a disk. The data of all nodes is in a temporary folder below it.
    #[arg(long, default_value_os_t = env::temp_dir())]
    folder: PathBuf,
    /// First of six ports on 127.0.0.1, below the range from which the kernel assigns ports.
    #[arg(long, default_value_t = 22_000)]
    port: u16,
    /// File for all measurements.
    #[arg(long, default_value = "target/grpc.json")]
    json: PathBuf,
}

fn main() -> Result<()> {
    let mut options = Options::parse();
    for program in [&mut options.kv_server, &mut options.etcd] {
        if program.components().count() > 1 {
            *program = fs::canonicalize(&*program).with_context(|| program.display().to_string())?;
        }
    }
    processes::end_on_signals()?;
    let folder = processes::folder(&options.folder)?;
    let sizes = Sizes { time: Duration::from_secs(options.seconds), others: options.others };
    let mut samples = Vec::new();
    for round in 0..options.rounds {
        for row in &options.rows {
            for turn in 0..options.only.len() {
                let server = options.only[(turn + round) % options.only.len()];
                eprintln!("{server:?}, {row:?}, round {round}");
                let program = if server == Server::Ours { &options.kv_server } else { &options.etcd };
                let folder = folder.path().join("cluster");
                // The processes die with the thread that started them, which must be this one.
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                let figures = runtime.block_on(async {
                    let cluster = Cluster::start(server, program, &folder, options.port).await?;
                    let figures = row.measure(&cluster, sizes).await;
                    cluster.check()?;
                    figures
                })?;
                samples.extend(figures.into_iter().map(|figure| Sample { server, round, figure }));
            }
        }
    }
    if let Some(parent) = options.json.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::write(&options.json, serde_json::to_vec_pretty(&samples)?)?;
    println!("{}", report::table(&samples));
    Ok(())
}
