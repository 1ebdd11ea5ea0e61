//! Command line: global flags, and one module per command, each with its arguments and `run`.
//!
//! Modules, each of which uses only earlier ones:
//! - `io`, `usage`, `common`: arguments and output, help and errors, and what commands share
//! - `keys`, `watches`, `locks`, `transfer`, `flow`: commands for applications
//! - `cluster`, `users`, `bench`: commands for operators
//! - `about`: version, manual pages and completions
//!
//! The command is compiled as a program of its own, so it sees none of the library's private parts.

mod about;
mod bench;
mod cluster;
mod common;
mod flow;
mod io;
mod keys;
mod locks;
mod transfer;
mod usage;
mod users;
mod watches;

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{EnumValueParser, PathBufValueParser};
use clap::{ArgMatches, Args, Parser, Subcommand, ValueEnum};
use kv_client::terminal;
use rpc_core::plant;
use tokio::signal::unix::{SignalKind, signal};

use self::about::{completions, man, version};
use self::cluster::{
    admin, fault, health, key, leader, load, member, snapshot, standby, status, trace, wait,
};
use self::common::context::Context;
use self::common::{environment, settings, tcp_port};
pub(crate) use self::io::exit::Exit;
use self::io::input::{Endpoints, Trimmed};
pub(crate) use self::io::job::front;
use self::io::job::keeper;
use self::io::{input, log, output};
use self::keys::{batch, cas, delete, du, get, history, incr, list, put, resolve, ttl, txn};
use self::locks::{elect, lease, lock};
use self::transfer::{copy, export, import, revert};
use self::users::{auth, role, user};
use self::watches::{audit, watch};

/// Client of the replicated key-value store
#[derive(Debug, Parser)]
#[command(
    name = "kv-client",
    version = plant::version(env!("CARGO_PKG_VERSION")),
    max_term_width = 100,
    after_help = EXIT_CODES,
    mut_subcommands = usage::hyphens::with_negative_numbers
)]
struct Arguments {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
struct Global {
    /// Nodes to ask, in this order; one reachable node is enough
    #[arg(
        long,
        global = true,
        env = "KV_ENDPOINTS",
        hide_env_values = true,
        value_name = "HOST:PORT,...",
        default_value = ENDPOINTS_DEFAULT
    )]
    endpoints: Vec<Endpoints>,
    /// File with the cluster's key, or with that of a user. Without it, traffic is not encrypted
    #[arg(
        long,
        global = true,
        env = "KV_KEY_FILE",
        hide_env_values = true,
        value_parser = Trimmed(PathBufValueParser::new()),
        value_name = "FILE"
    )]
    key_file: Option<PathBuf>,
    /// Time for the whole command, as in 500ms, 5s or 1h30m [default: 5s; snapshot 10m, key wait 5m, follow switch 2m,
    /// member and leader 60s, wait 30s, each write of cp, mv, import and revert 15s, health, admin, top, slow, key status
    /// and key update 2s, status and trace 1s; lock and elect wait without a limit]
    #[arg(
        long,
        global = true,
        env = "KV_TIMEOUT",
        hide_env_values = true,
        value_parser = Trimmed(input::duration),
        value_name = "TIME"
    )]
    timeout: Option<Duration>,
    /// Format of the results
    #[arg(
        long,
        global = true,
        env = "KV_OUTPUT",
        hide_env_values = true,
        value_parser = Trimmed(EnumValueParser::<Format>::new()),
        default_value = "simple"
    )]
    output: Format,
    /// Save the token of a write in this file before the write is sent; `resolve` reads it
    #[arg(
        long,
        global = true,
        env = "KV_TOKEN_FILE",
        hide_env_values = true,
        value_parser = Trimmed(PathBufValueParser::new()),
        value_name = "FILE"
    )]
    token_file: Option<PathBuf>,
    /// TOML file with defaults for endpoints, key_file, timeout and output; /dev/null for none [default:
    /// ~/.config/kv/client.toml, or else /etc/kv/client.toml]
    #[arg(
        long,
        global = true,
        env = kv_client::settings_file::VARIABLE,
        hide_env_values = true,
        value_parser = Trimmed(PathBufValueParser::new()),
        value_name = "FILE"
    )]
    config: Option<PathBuf>,
    #[arg(skip)]
    file_role: settings::FileRole,
    /// Print results and errors only
    #[arg(short, long, global = true)]
    quiet: bool,
    /// Log more to stderr; -vv logs even more. KV_LOG filters in detail
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    verbose: u8,
}

/// Format of the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Lines for people.
    Simple,
    /// JSON objects, as docs/reference/json.md describes them.
    Json,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Remote(Remote),
    #[command(flatten)]
    Local(Local),
}

/// Commands that send requests to nodes.
#[derive(Debug, Subcommand)]
enum Remote {
    #[command(alias = "set")]
    Put(put::Put),
    Get(get::Get),
    #[command(alias = "ls")]
    List(list::List),
    Du(du::Du),
    History(history::History),
    Audit(audit::Audit),
    Watch(Box<watch::Watch>),
    #[command(alias = "del")]
    Delete(delete::Delete),
    Cas(cas::Cas),
    Incr(incr::Incr),
    Ttl(ttl::Ttl),
    Expire(ttl::Expire),
    Persist(ttl::Persist),
    Txn(txn::Txn),
    Batch(batch::Batch),
    #[command(alias = "copy")]
    Cp(copy::Cp),
    #[command(aliases = ["move", "rename"])]
    Mv(copy::Mv),
    Import(import::Import),
    Export(export::Export),
    Revert(revert::Revert),
    Resolve(resolve::Resolve),
    Lease(lease::Lease),
    Lock(lock::Lock),
    Elect(elect::Elect),
    Flow(flow::Flow),
    Status(status::Status),
    Top(load::Top),
    Slow(load::Slow),
    Trace(trace::Trace),
    Fault(fault::Fault),
    Member(member::Member),
    Leader(leader::Leader),
    Snapshot(snapshot::Snapshot),
    Follow(standby::Follow),
    User(user::User),
    Role(role::Role),
    Auth(auth::Auth),
    Key(key::Key),
    Admin(admin::Admin),
    Health(health::Health),
    Wait(wait::Wait),
    Bench(bench::Bench),
}

impl Remote {
    /// Returns whether it runs a command of the user.
    fn runs_command(&self) -> bool {
        match self {
            Self::Lock(lock) => lock.runs_command(),
            Self::Elect(elect) => elect.runs_command(),
            Self::Watch(watch) => watch.runs_command(),
            _ => false,
        }
    }
}

/// Commands that need neither a network nor a key.
#[derive(Debug, Subcommand)]
enum Local {
    Completions(completions::Completions),
    Man(man::Man),
    Version(version::Version),
}

/// Parses the command line, runs the command, and ends the process.
pub(crate) fn main() -> ! {
    let exit = run_command();
    kv_client::ownership::hand_over_files();
    // Ends the process immediately, even if a name lookup is still running on its thread.
    let _ = std::io::Write::flush(&mut std::io::stdout());
    std::process::exit(exit.code())
}

fn run_command() -> Exit {
    let (exit, is_export_to_stdout) = match environment::parse() {
        Ok((arguments, matches)) => {
            let is_export_to_stdout = matches!(&arguments.command, Command::Remote(Remote::Export(export)) if export.is_to_stdout());
            (run_parsed(arguments, &matches), is_export_to_stdout)
        }
        Err(exit) => (exit, environment::was_meant_as("export")),
    };
    // It is done here, because an export can fail before it begins, or be ended by a signal.
    if is_export_to_stdout {
        export::mark_failure(exit);
    }
    exit
}

fn run_parsed(Arguments { mut global, command }: Arguments, matches: &ArgMatches) -> Exit {
    if let Command::Remote(command) = &command {
        // After an unset variable, `lock` would hold its lock forever.
        let may_run = matches!(command, Remote::Lock(_) | Remote::Elect(_) | Remote::Watch(_));
        if may_run && std::env::args_os().skip_while(|word| word != "--").count() == 1 {
            return Exit::Usage.because("no command follows `--`");
        }
        // The front reads no file, which may be a pipe that can be read only once.
        if command.runs_command() && !keeper::is_this_process() {
            return front::run();
        }
        if let Err(exit) = settings::apply(&mut global, matches) {
            return exit;
        }
    }
    log::start(global.quiet, global.verbose);
    match command {
        Command::Remote(command) => connect(global, command),
        Command::Local(Local::Completions(completions)) => completions.run(),
        Command::Local(Local::Man(man)) => man.run(),
        Command::Local(Local::Version(version)) => version.run(global.output),
    }
}

fn connect(global: Global, command: Remote) -> Exit {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Exit::Failure.because(format_args!("cannot start: {error}")),
    };
    let keys = match global.key_file.as_deref().map(input::key).transpose() {
        Ok(keys) => keys,
        Err(why) => return Exit::Usage.because(why),
    };
    let exit = runtime.block_on(async {
        match Context::new(global, keys) {
            Ok(context) => {
                let exit = run(command, &context).await;
                if exit == Exit::NotApplied && !context.is_answered() {
                    tcp_port::tell_if_open(&context).await;
                }
                context.leave().await;
                exit
            }
            Err(error) => Exit::Failure.because(format_args!("cannot open a UDP socket: {error}")),
        }
    });
    std::mem::forget(runtime);
    exit
}

/// Runs a command until it is done or a signal ends it. The command is polled first, so that a known outcome
/// takes priority over a signal, and a command that reads its value from stdin does so before the signals are
/// caught.
async fn run(command: Remote, context: &Context) -> Exit {
    // These commands handle signals themselves: they release the lock, end the command that they run, or remove their keys.
    let handles_signals =
        command.runs_command() || matches!(command, Remote::Lock(_) | Remote::Elect(_) | Remote::Bench(_));
    let interrupted = async {
        if handles_signals || tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let terminated = async {
        match signal(SignalKind::terminate()) {
            Ok(mut terminate) if !handles_signals => {
                terminate.recv().await;
            }
            _ => std::future::pending().await,
        }
    };
    let hung_up = async {
        let handler = if handles_signals || terminal::is_hangup_ignored() {
            None
        } else {
            signal(SignalKind::hangup()).ok()
        };
        match handler {
            Some(mut hangup) => {
                hangup.recv().await;
            }
            None => std::future::pending().await,
        }
    };
    // These commands ask each node once, and report the nodes that do not answer.
    let is_brief = matches!(
        command,
        Remote::Status(_)
            | Remote::Top(_)
            | Remote::Slow(_)
            | Remote::Fault(_)
            | Remote::Trace(_)
            | Remote::Health(_)
            | Remote::Admin(_)
    );
    tokio::select! {
        biased;
        exit = dispatch(command, context) => exit,
        () = interrupted => context.tell_interrupted(Exit::Interrupted),
        () = terminated => context.tell_interrupted(Exit::Terminated),
        () = hung_up => context.tell_interrupted(Exit::HungUp),
        never = tell_silence(context), if !is_brief => match never {},
    }
}

/// Prints once that no node answers yet, so that a command that keeps trying is not silent. Never completes.
async fn tell_silence(context: &Context) -> Infallible {
    if !context.quiet {
        context.runtime.sleep(SILENCE).await;
        if !context.is_answered() {
            output::note(format_args!("no node answers yet, still trying ({})", context.endpoints()));
        }
    }
    std::future::pending().await
}

async fn dispatch(command: Remote, context: &Context) -> Exit {
    match command {
        Remote::Put(put) => put.run(context).await,
        Remote::Get(get) => get.run(context).await,
        Remote::List(list) => list.run(context).await,
        Remote::Du(du) => du.run(context).await,
        Remote::History(history) => history.run(context).await,
        Remote::Audit(audit) => audit.run(context).await,
        Remote::Watch(watch) => watch.run(context).await,
        Remote::Delete(delete) => delete.run(context).await,
        Remote::Cas(cas) => cas.run(context).await,
        Remote::Incr(incr) => incr.run(context).await,
        Remote::Ttl(ttl) => ttl.run(context).await,
        Remote::Expire(expire) => expire.run(context).await,
        Remote::Persist(persist) => persist.run(context).await,
        Remote::Txn(txn) => txn.run(context).await,
        Remote::Batch(batch) => batch.run(context).await,
        Remote::Cp(cp) => cp.run(context).await,
        Remote::Mv(mv) => mv.run(context).await,
        Remote::Import(import) => import.run(context).await,
        Remote::Export(export) => export.run(context).await,
        Remote::Revert(revert) => revert.run(context).await,
        Remote::Resolve(resolve) => resolve.run(context).await,
        Remote::Lease(lease) => lease.run(context).await,
        Remote::Lock(lock) => lock.run(context).await,
        Remote::Elect(elect) => elect.run(context).await,
        Remote::Flow(flow) => flow.run(context).await,
        Remote::Status(status) => status.run(context).await,
        Remote::Top(top) => top.run(context).await,
        Remote::Slow(slow) => slow.run(context).await,
        Remote::Trace(trace) => trace.run(context).await,
        Remote::Fault(fault) => fault.run(context).await,
        Remote::Member(member) => member.run(context).await,
        Remote::Leader(leader) => leader.run(context).await,
        Remote::Snapshot(snapshot) => snapshot.run(context).await,
        Remote::Follow(follow) => follow.run(context).await,
        Remote::User(user) => user.run(context).await,
        Remote::Role(role) => role.run(context).await,
        Remote::Key(key) => key.run(context).await,
        Remote::Auth(auth) => auth.run(context).await,
        Remote::Admin(admin) => admin.run(context).await,
        Remote::Health(health) => health.run(context).await,
        Remote::Wait(wait) => wait.run(context).await,
        Remote::Bench(bench) => bench.run(context).await,
    }
}

/// Addresses on which `kv-server dev` listens.
const ENDPOINTS_DEFAULT: &str = kv_client::settings_file::ENDPOINTS_DEFAULT;
/// Time without an answer from any node after which the user is told.
const SILENCE: Duration = Duration::from_millis(500);
const EXIT_CODES: &str = "\
Exit codes:
  0  done; a write: committed
  1  failed
  2  wrong usage
  3  not found
  4  the condition did not hold
  5  certainly not applied; or a read could not be served
  6  outcome unknown; the token is printed, `resolve` settles it
  7  denied for a missing right, or refused for the reason that is printed
  8  over a limit
  9  a lock, an election or a lease was lost
  129, 130, 141, 143  interrupted";
