//! The command `kv-server`: one node (`run`, `etcd`), a cluster on this machine (`dev`), the files for a new
//! cluster (`init`, `keygen`), and work on the data of a stopped node (`inspect`, `verify`, `restore`, `recover`).
//!
//! Exit codes: 0 done, 1 failure (taken port, unwritable or damaged data folder, failed disk, key file), 2
//! usage or configuration, 7 the data folder belongs to another node or cluster, 130 and 143 stopped at once
//! by a second signal.
//!
//! Modules, each of which uses only earlier ones:
//! - `platform`: what differs between operating systems
//! - `credentials`: files with keys, tokens and certificates
//! - `config`: flags, variables and TOML become one value
//! - `process`: threads, signals, the log and exit codes
//! - `node`: `run`, with its ports and its advice
//! - `commands`: `dev`, `init`, `keygen`, `start-over`, and the commands for stopped nodes
//! - `as_etcd`: etcd's flags, and the takeover of its folder
//! - `guesses`: tips for commands that do not exist
//! - `reference`: generates pages of the manual, in tests

#![deny(clippy::print_stderr, clippy::print_stdout)] // They panic if the stream is closed; use `output`.

#[cfg(feature = "http")]
mod as_etcd;
mod commands;
mod config;
mod credentials;
mod guesses;
mod node;
mod platform;
mod process;
#[cfg(all(test, feature = "http"))]
mod reference;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use rpc_core::plant;

use self::commands::{check, dev, init, keygen, manual, offline, start_over};
use self::node::run;
use self::process::{allocator, exit, output};

/// Replicated key-value store: runs nodes, and checks and repairs their data
#[derive(Parser)]
#[command(name = "kv-server", version = plant::version(env!("CARGO_PKG_VERSION")), after_help = EXAMPLE)]
struct Cli {
    #[command(subcommand)]
    command: Verb,
}

const EXAMPLE: &str =
    "To try it, run `kv-server dev`, and in another terminal `kv-client put greeting hello`.";

#[derive(Subcommand)]
enum Verb {
    /// Run a cluster on this machine, without configuration
    Dev(dev::DevArgs),
    /// Run one node
    #[command(after_help = config::SOURCES)]
    Run {
        #[command(flatten)]
        args: Box<config::RunArgs>,
        /// Only check the settings and the key and certificate files; open neither the data nor a port
        #[arg(long, conflicts_with = "rebuild")]
        check: bool,
    },
    /// Write the settings, keys and certificates of a secure cluster, in a directory for each machine
    Init(init::InitArgs),
    /// Run one node with the flags of etcd, as this program does under the name `etcd`
    #[cfg(feature = "http")]
    #[command(disable_help_flag = true)]
    Etcd(as_etcd::EtcdArgs),
    /// Verify a stopped node's data directory and show its contents
    Inspect(offline::InspectArgs),
    /// List or verify the backups that a cluster has made
    #[command(subcommand)]
    Backup(offline::BackupVerb),
    /// Verify a snapshot file, or the backups
    Verify(offline::VerifyArgs),
    /// Create a new cluster from a snapshot file, or from the backups at a time or revision
    Restore(offline::RestoreArgs),
    /// Create a data directory from the data of one member, after the loss of a quorum
    Recover(offline::RecoverArgs),
    /// Move the data of a stopped node into a subdirectory, so that the node starts empty
    SetAside(offline::set_aside::SetAsideArgs),
    /// Let running, empty nodes bootstrap a new cluster although an earlier one has existed
    StartOver(start_over::StartOverArgs),
    /// Let etcd start in a data directory again, without the writes since the swap
    HandBack(offline::hand_back::HandBackArgs),
    /// Create or change the key that a cluster and its clients share
    Keygen(keygen::KeygenArgs),
    /// Print completions for a shell
    Completions(manual::CompletionsArgs),
    /// Print a manual page, for `man -l -`
    Man(manual::ManArgs),
    /// Print the version
    Version,
}

/// Returns whether the program was started under this name.
#[cfg(any(feature = "client", feature = "http"))]
fn is_named(name: &str) -> bool {
    std::env::args_os().next().is_some_and(|path| std::path::Path::new(&path).ends_with(name))
}

/// Returns the command that the name of the program and its arguments ask for.
fn verb() -> Verb {
    #[cfg(feature = "http")]
    if is_named("etcd") {
        return Verb::Etcd(as_etcd::EtcdArgs { flags: std::env::args_os().skip(1).collect() });
    }
    let error = match Cli::try_parse() {
        Ok(cli) => return cli.command,
        Err(error) => error,
    };
    // A request for help is an error too, but goes to stdout.
    if error.use_stderr() {
        offline::guard::after_usage_error();
    }
    guesses::advise(error).exit()
}

fn main() -> ExitCode {
    #[cfg(feature = "client")]
    if is_named("kv-client") || is_named(kv_client::KEEPER_NAME) {
        kv_client::run_command();
    }
    let _finish = output::Finish;
    allocator::use_one_delay();
    exit::hide_panics_of_sled();
    let done = match verb() {
        Verb::Run { args, check: false } => run::run(*args),
        Verb::Run { args, check: true } => check::check(*args),
        Verb::Init(args) => init::init(args),
        Verb::Dev(args) => dev::dev(args),
        #[cfg(feature = "http")]
        Verb::Etcd(args) => as_etcd::etcd(args),
        Verb::Inspect(args) => offline::inspect(args),
        Verb::Backup(verb) => offline::backup(verb),
        Verb::Verify(args) => offline::verify(args),
        Verb::Restore(args) => offline::restore(args),
        Verb::Recover(args) => offline::recover(args),
        Verb::SetAside(args) => offline::set_aside::set_aside(&args),
        Verb::StartOver(args) => start_over::start_over(&args),
        Verb::HandBack(args) => offline::hand_back::hand_back(&args),
        Verb::Keygen(args) => keygen::keygen(args),
        Verb::Completions(args) => manual::completions(&args, Cli::command()),
        Verb::Man(args) => manual::man(&args, Cli::command()),
        Verb::Version => output::print(&format!("kv-server {}\n", plant::version(env!("CARGO_PKG_VERSION")))),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(exit) => {
            output::tell(&exit.to_string());
            ExitCode::from(exit.code())
        }
    }
}
