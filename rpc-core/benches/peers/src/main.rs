//! Compares rpc-core with tarpc, quinn, tonic and a minimal TCP protocol. One driver controls a server
//! process and a client process per contestant, on different cores, interleaved over several rounds.
//!
//! `cargo run --release -- compare --help` lists the options. The other commands are used by the driver for
//! its child processes.

mod bars;
mod circumstances;
mod compare;
mod contestant;
mod contract;
mod link;
mod load;
mod median;
mod process;
mod report;
mod samples;
mod scene;

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, Subcommand};

use crate::contestant::Contestant;

#[derive(Parser)]
#[command(about)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Measures all contestants in one run and prints their ratios.
    Compare(compare::Options),
    /// Echoes for one contestant until stdin closes.
    #[command(hide = true)]
    Serve {
        contestant: Contestant,
        #[arg(long)]
        address: SocketAddr,
        #[command(flatten)]
        affinity: Affinity,
    },
    /// Makes one measurement for each line on stdin.
    #[command(hide = true)]
    Call {
        contestant: Contestant,
        #[arg(long)]
        server: SocketAddr,
        #[arg(long)]
        secret: String,
        #[arg(long)]
        server_pid: u32,
        #[command(flatten)]
        affinity: Affinity,
    },
    /// Connects two network namespaces by a link that loses, delays and limits packets, until stdin closes.
    #[command(hide = true)]
    Link(link::Properties),
}

/// Core and namespace of a child process.
#[derive(clap::Args)]
struct Affinity {
    /// Core to which the process is pinned.
    #[arg(long)]
    core: usize,
    /// Network namespace of the process, instead of the driver's.
    #[arg(long)]
    namespace: Option<PathBuf>,
}

fn main() -> Result<()> {
    match Arguments::parse().command {
        Command::Compare(options) => compare::run(&options),
        Command::Serve { contestant, address, affinity } => {
            process::settle(affinity.core, affinity.namespace.as_deref())?;
            process::exit_with_parent();
            process::runtime()?.block_on(contestant.serve(address))
        }
        Command::Call { contestant, server, secret, server_pid, affinity } => {
            process::settle(affinity.core, affinity.namespace.as_deref())?;
            let orders = process::exit_with_parent();
            process::runtime()?.block_on(contestant.call(server, &secret, server_pid, orders))
        }
        Command::Link(properties) => {
            process::exit_with_parent();
            link::run(&properties)
        }
    }
}
