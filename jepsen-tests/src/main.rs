//! Command line of the fault tests.

mod commands;

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Parser, Subcommand};

/// The servers use the same allocator, and a simulation allocates a lot.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Tests of the key-value store under faults.
///
/// Exit codes: 0 linearizable, 9 a violation was found, 10 inconclusive (or a history that cannot be read), 2
/// usage, 129, 130 and 143 interrupted.
#[derive(Debug, Parser)]
#[command(name = "jepsen-tests", version = rpc_core::plant::version(env!("CARGO_PKG_VERSION")))]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Explore(commands::explore::Args),
    Plant(commands::plant::Args),
    #[cfg(feature = "power")]
    Power(commands::power::Args),
    #[cfg(feature = "power")]
    #[command(hide = true)]
    PowerWorker(commands::power::WorkerArgs),
    Report(commands::report::Args),
    Run(commands::run::Args),
    Shrink(commands::shrink::Args),
    Sim(commands::sim::Args),
    Verdict(commands::verdict::Args),
}

fn main() -> ExitCode {
    let cli = Cli::try_parse().unwrap_or_else(|mut error| {
        // An endpoint may be a URL with a password.
        if error.kind() == ErrorKind::ValueValidation {
            error.insert(ContextKind::InvalidValue, ContextValue::String("...".to_owned()));
        }
        error.exit()
    });
    let command = cli.command;
    // Simulated nodes fail by plan, thousands of times: their error lines are noise.
    let usual = match command {
        Command::Explore(_) | Command::Plant(_) | Command::Shrink(_) | Command::Sim(_) => "jepsen_tests=info",
        _ => "jepsen_tests=info,error",
    };
    let filter = tracing_subscriber::EnvFilter::try_from_env("KV_LOG").unwrap_or_else(|_| usual.into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    match command {
        Command::Explore(args) => commands::explore::run(&args).into(),
        Command::Plant(args) => commands::plant::run(&args).into(),
        #[cfg(feature = "power")]
        Command::Power(args) => commands::power::run(&args).into(),
        #[cfg(feature = "power")]
        Command::PowerWorker(args) => commands::power::work(&args).into(),
        Command::Report(args) => commands::report::run(&args).into(),
        Command::Run(args) => commands::run::run(&args).into(),
        Command::Shrink(args) => commands::shrink::run(&args).into(),
        Command::Sim(args) => commands::sim::run(&args).into(),
        Command::Verdict(args) => commands::verdict::run(&args).into(),
    }
}
