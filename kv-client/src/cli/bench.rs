//! `bench`: its arguments, and the order of a run.

mod connections;
mod load;
mod report;
mod run;
mod tally;
mod unknown;
mod usage;
mod watch_latency;

use std::io::{self, IsTerminal as _};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use kv_client::api::{CHANGED_KEYS_MAX, KeyRange, Operation, Transaction, VALUE_SIZE_MAX};
use kv_client::{CommitOutcome, size};

use self::connections::Connections;
use self::load::{Load, Pace};
use self::report::{Measured, Report, Settings};
use self::run::Run;
use self::watch_latency::WatchLatency;
use super::common::context::Context;
use super::io::input;
use super::io::output::{note, print_json, print_line};
use super::io::signals::{self, Signals};
use super::{Exit, Format};

/// Measure throughput and latency: a closed loop of puts, gets or both
///
/// Each client sends its next request when it has the answer to the last one. The report also shows the
/// resources that the nodes and this command used. Writes of unknown outcome are resolved at the end. Ctrl-C
/// ends it early, with the report. It writes below a new prefix in bench/, and removes those keys at the end.
#[derive(Debug, Args)]
pub(crate) struct Bench {
    /// Number of clients, each with one request in flight
    #[arg(long, default_value_t = 1, value_parser = input::number(1..=CLIENTS_MAX))]
    clients: u32,
    /// Number of connections that clients and watches share evenly, each with a socket and a session of its
    /// own. If there are several, all connect at once and send one request before the load begins, and all
    /// stay open
    #[arg(long, default_value_t = 1, value_parser = input::number(1..=CONNECTIONS_MAX))]
    connections: u32,
    /// Duration in seconds, or with a unit, as in 2m
    #[arg(long, default_value = "10", value_parser = input::duration)]
    seconds: Duration,
    /// Only puts (default)
    #[arg(long, conflicts_with_all = ["gets", "mix"])]
    puts: bool,
    /// Only gets
    #[arg(long, conflicts_with = "mix")]
    gets: bool,
    /// Mix gets and puts; PERCENT are gets
    #[arg(long, value_name = "PERCENT", value_parser = input::number(0..=100_u8))]
    mix: Option<u8>,
    /// Requests per second of all clients together [default: as many as are answered]. One that begins late,
    /// because all clients were waiting for answers, counts from the time at which it was due
    #[arg(long, value_name = "PER_SECOND", value_parser = input::number(1..=1_000_000_u32))]
    rate: Option<u32>,
    /// Size of each value in bytes, or with a unit, as in 4KiB
    #[arg(long, default_value = "100", value_parser = value_size)]
    value_size: u32,
    /// Number of different keys
    #[arg(long, default_value_t = 1_000, value_parser = input::number(1..=10_000_000_u64))]
    keys: u64,
    /// Number of watches, each on one of the keys. Measures the time from the answer to a put until a watch
    /// reports it
    #[arg(long, default_value_t = 0, conflicts_with = "gets", value_parser = input::number(0..=WATCHES_MAX))]
    watches: u32,
    /// Write the keys bench/00000000, bench/00000001 and so on, even if they exist, and leave them in the store
    #[arg(long)]
    keep: bool,
}

impl Bench {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let connections_min = (self.clients + self.watches).div_ceil(REQUESTS_MAX);
        if self.watches > 0 && self.connections < connections_min {
            let message = format!(
                "--watches {} with --clients {} needs --connections {connections_min} or more: one connection carries \
                 {REQUESTS_MAX} of them",
                self.watches, self.clients
            );
            return context.fail(Exit::Usage, "usage", message);
        }
        let signals = match Signals::catch_ends() {
            Ok(signals) => signals,
            Err(exit) => return exit,
        };
        let connections = match Connections::open(context, self.connections) {
            Ok(connections) => connections,
            Err(error) => return context.fail(Exit::Failure, "no_socket", error.to_string()),
        };
        let run = Arc::new(Run::new(context.runtime.clone(), self.keys, self.keep));
        stop_on_signals(&run, signals);
        let exit = self.measure(context, &run, &connections).await;
        if !self.keep && run.has_written() {
            clean(context, &run).await;
        }
        connections.close(&context.runtime).await;
        if cfg!(debug_assertions) && exit == Exit::Done && !context.quiet {
            note(
                "this build is not optimized; for real figures, build both programs with `cargo build --release`",
            );
        }
        exit
    }

    async fn measure(&self, context: &Context, run: &Arc<Run>, connections: &Connections) -> Exit {
        let runtime = &context.runtime;
        let gets_percent = if self.gets { 100 } else { self.mix.unwrap_or(0) };
        let load = Arc::new(Load::new(run, gets_percent, self.value_size));
        if gets_percent > 0 {
            if context.format == Format::Simple && !context.quiet {
                note(format_args!("writing {} keys below {} for the gets", run.keys, run.prefix));
            }
            if let Err(why) = load.fill(&context.client, self.clients).await {
                let message = format!("cannot write the keys to read: {}", context.explain_reason(&why));
                return context.fail(Exit::NotApplied, why.code(), message);
            }
        }
        let first = if self.connections > 1 {
            let mut first = load.send_first(connections).await;
            let resolved = unknown::settle(context, run, std::mem::take(&mut first.unknown), None).await;
            if !context.quiet {
                let (open, served) = (self.connections, first.served());
                note(format_args!("{open} connections are open; {served} first requests were answered"));
            }
            Some((first, resolved))
        } else {
            None
        };
        connections.keep_open(run, self.clients.max(self.watches));
        let watch_latency = match WatchLatency::start(run, connections, self.watches).await {
            Ok(watch_latency) => watch_latency,
            Err(refusal) => return context.refused("cannot watch", &refusal),
        };

        let before = usage::now(context).await;
        let bar = progress_bar(context, self.seconds);
        let begun = runtime.now();
        let pace = self.rate.map(|rate| Pace::new(begun, rate));
        let end = begun + self.seconds;
        let mut tally = load.send(connections, self.clients, end, pace, watch_latency.clone(), &bar).await;
        let elapsed = runtime.now() - begun;
        bar.finish_and_clear();
        let used = before.until(&usage::now(context).await);

        let resolved =
            unknown::settle(context, run, std::mem::take(&mut tally.unknown), watch_latency.as_deref()).await;
        let watched = match watch_latency {
            Some(watch_latency) => Some(watch_latency.finish(runtime).await),
            None => None,
        };
        let last_failure = [
            tally.failure.as_ref(),
            watched.as_ref().and_then(|watched| watched.failure.as_ref()),
            first.as_ref().and_then(|(first, _)| first.failure.as_ref()),
        ];
        let last_failure = last_failure.into_iter().flatten().next();
        let failure = last_failure.map(|reason| context.explain_reason(reason));
        let settings = Settings {
            clients: self.clients,
            connections: self.connections,
            rate: self.rate,
            value_size: self.value_size,
            keys: self.keys,
        };
        let report =
            Report::new(Measured { settings, elapsed, tally, resolved, first, watched, used, failure });
        let printed = match context.format {
            Format::Json => print_json(&report),
            Format::Simple => print_line(&report.text()),
        };
        if context.format == Format::Simple {
            report.notes().into_iter().for_each(note);
        }
        let exit = if let Some(signal) = run.signal() {
            signals::interrupted(signal)
        } else if report.is_unresolved() {
            Exit::Unknown
        } else if !report.is_served() {
            Exit::NotApplied
        } else {
            Exit::Done
        };
        printed.err().unwrap_or(exit)
    }
}

/// Removes the keys of the run. If that fails, says how to do it.
async fn clean(context: &Context, run: &Run) {
    let client = context.client.with_timeout(CLEANED_TIME_MAX);
    let mut from = 0;
    while from < run.keys {
        let to = run.keys.min(from + CLEANED_KEYS);
        let part = KeyRange { from: run.key(from), to: Some(run.key(to)) };
        let delete = Transaction::default().then(Operation::Delete { keys: part });
        if !matches!(run.unless_hurried(client.commit(delete)).await, Some(CommitOutcome::Committed(_))) {
            note(format_args!(
                "keys are left. To remove them:\n  {}",
                context.line(&format!("delete --prefix {}", run.prefix))
            ));
            return;
        }
        from = to;
    }
}

fn value_size(text: &str) -> anyhow::Result<u32> {
    let size = size::parse(text).and_then(|size| u32::try_from(size).ok());
    let size = size.filter(|size| *size as usize <= VALUE_SIZE_MAX);
    size.context("must be a size of at most 2MiB, as in 100 or 4KiB")
}

fn stop_on_signals(run: &Arc<Run>, mut signals: Signals) {
    let stopped = Arc::clone(run);
    run.runtime.spawn("bench signals", async move {
        loop {
            stopped.stop(signals.next().await);
        }
    });
}

/// Returns a progress bar, hidden unless stderr is a terminal.
fn progress_bar(context: &Context, duration: Duration) -> ProgressBar {
    if context.quiet || context.format == Format::Json || !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{bar:40} {elapsed} {msg}")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(input::milliseconds(duration)).with_style(style)
}

/// Number of keys that one transaction removes.
const CLEANED_KEYS: u64 = CHANGED_KEYS_MAX as u64;
/// Timeout of such a transaction.
const CLEANED_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum number of clients. Their writes fit into the windows of a few sessions.
const CLIENTS_MAX: u32 = 4_096;
/// Maximum number of connections: twice the default limit of a node.
const CONNECTIONS_MAX: u32 = 20_000;
/// Maximum number of watches: one per connection.
const WATCHES_MAX: u32 = CONNECTIONS_MAX;
/// Maximum number of requests in flight on one connection. A node accepts 1,024, and the rest is for requests
/// for its status.
const REQUESTS_MAX: u32 = 1_000;
