//! Command that `watch` runs for each change. Keys and values reach it in its environment and on its stdin, never in
//! its arguments, so no shell can take them for code.

use std::ffi::OsStr;
use std::future::{pending, poll_fn};
use std::os::unix::ffi::OsStrExt as _;
use std::pin::{Pin, pin};
use std::process::{Command, Stdio};
use std::time::Duration;

use kv_client::api::{Change, Item};
use kv_client::{Refusal, terminal};
use tokio::io::AsyncWrite as _;
use tokio::process::ChildStdin;
use tokio::select;

use super::burst;
use super::event::Event;
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::job::CommandLine;
use crate::cli::io::job::keeper::Keeper;
use crate::cli::io::output::{base64, note};
use crate::cli::io::signals::{self, Signals};
use crate::cli::watches::follow::{Feed, Following};

/// Runner of a command for each change.
pub(super) struct Hook<'a> {
    command: CommandLine<'a>,
    /// Pause that ends a burst, if the command runs only for the last change of each.
    debounce: Option<Duration>,
    keeper: Keeper,
    signals: Signals,
}

impl<'a> Hook<'a> {
    /// Checks the command, and catches signals from now on.
    pub(super) fn new(
        command: CommandLine<'a>,
        debounce: Option<Duration>,
        context: &Context,
    ) -> Result<Self, Exit> {
        command.check()?;
        let mut signals = Signals::catch_ends()?;
        let keeper = Keeper::new(&mut signals, &context.runtime)?;
        Ok(Self { command, debounce, keeper, signals })
    }

    /// Returns the output of `work`, unless a signal comes first.
    pub(super) async fn until_signal<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Exit> {
        select! {
            biased;
            output = self.signals.until(work) => output,
            never = self.keeper.reap() => match never {},
        }
    }

    /// Runs the command for one change after the other, until `--limit` or a signal. The changes follow the
    /// revision `begin`, and if `has_initial`, the keys at that revision come first. Returns the exit code of the last command that failed, if any did.
    pub(super) async fn run(
        mut self,
        mut changes: Following<impl Feed<Change = Event>>,
        begin: u64,
        has_initial: bool,
        context: &Context,
    ) -> Result<Exit, Refusal> {
        let mut exit = Exit::Done;
        let mut after = (!has_initial).then_some(begin);
        let ended = 'watch: loop {
            let next = match self.debounce {
                Some(pause) => self.until_signal(burst::last_of_next(&mut changes, pause, context)).await,
                None => self.until_signal(changes.next(context)).await,
            };
            let next = match next {
                Ok(Ok(Some(next))) => next,
                Ok(Ok(None)) => return Ok(exit),
                Ok(Err(refusal)) => return Err(refusal),
                Err(ended) => break ended,
            };
            // A revision is done only with its last change.
            for revision in next.chunk_by(|one, other| one.change.revision == other.change.revision) {
                for event in revision {
                    match self.run_once(event).await {
                        Ok(ran) if ran.code() == 0 => {}
                        Ok(failed) => exit = tell_failed(failed, &event.change),
                        Err(ended) => break 'watch ended,
                    }
                }
                if revision[0].change.revision > begin {
                    after = Some(revision[0].change.revision);
                }
            }
        };
        if !context.quiet {
            let option = after.map_or_else(|| "--initial".to_owned(), |after| format!("--after {after}"));
            note(format_args!("to continue without missing a change, use {option}"));
        }
        Ok(ended)
    }

    /// Runs the command for a change, and returns its exit code.
    ///
    /// # Errors
    /// Fails if the command cannot be started, or after a signal. That is passed on, and all processes of the command
    /// are awaited.
    async fn run_once(&mut self, event: &Event) -> Result<Exit, Exit> {
        self.signals.until(async {}).await?;
        let mut job = self.keeper.start(self.command, |command| prepare(command, event))?;
        let stdin = job.stdin.take().and_then(|stdin| ChildStdin::from_std(stdin).ok());
        let mut feeding = pin!(async {
            feed(stdin, value(event.change.item.as_ref()).unwrap_or_default()).await;
            pending::<()>().await;
        });
        let mut ending = None;
        let exit = loop {
            let is_ending = ending.is_some();
            // Otherwise the processes in the background run on, because a command may start a server.
            let end = async { if is_ending { job.end().await } else { job.command_end().await } };
            select! {
                biased;
                received = self.signals.receive() => {
                    job.pass_on(received);
                    if received.is_ending() {
                        ending = Some(received.signal);
                    }
                }
                exit = end => break exit,
                () = &mut feeding => {}
            }
        };
        match ending {
            Some(signal) => Err(signals::interrupted(signal)),
            None => Ok(exit),
        }
    }
}

fn prepare(command: &mut Command, Event { change, expired }: &Event) {
    let event = if change.item.is_some() { "put" } else { "delete" };
    command
        .stdin(Stdio::piped())
        .env("KV_WATCH_EVENT", event)
        .env("KV_WATCH_REV", change.revision.to_string());
    let key_base64 = base64(&change.key);
    let expired = expired.map(|expired| expired.to_string());
    for (name, bytes) in [
        ("KV_WATCH_EXPIRED", expired.as_deref().map(str::as_bytes)),
        ("KV_WATCH_KEY", Some(&change.key[..])),
        ("KV_WATCH_KEY_B64", Some(key_base64.as_bytes())),
        ("KV_WATCH_VALUE", value(change.item.as_ref())),
        ("KV_WATCH_PREVIOUS", value(change.previous.as_ref())),
    ] {
        // A variable cannot hold a zero byte. One that is not set must not be inherited from an outer watch.
        match bytes.filter(|bytes| bytes.len() <= VARIABLE_SIZE_MAX && !bytes.contains(&0)) {
            Some(bytes) => command.env(name, OsStr::from_bytes(bytes)),
            None => command.env_remove(name),
        };
    }
}

fn value(item: Option<&Item>) -> Option<&[u8]> {
    item?.value.as_deref()
}

/// Writes a value to the stdin of a command, and closes it. The command need not read it.
async fn feed(stdin: Option<ChildStdin>, mut value: &[u8]) {
    let Some(mut stdin) = stdin else { return };
    while !value.is_empty() {
        match poll_fn(|cx| Pin::new(&mut stdin).poll_write(cx, value)).await {
            Ok(written @ 1..) => value = &value[written..],
            Ok(0) | Err(_) => return,
        }
    }
}

fn tell_failed(exit: Exit, Change { key, revision, .. }: &Change) -> Exit {
    let code = exit.code();
    let key = terminal::field(key);
    exit.because(format_args!("the command failed with exit code {code} for {key} at revision {revision}"))
}

/// Maximum size of a variable in bytes. Linux starts no program with one of 128 KiB.
const VARIABLE_SIZE_MAX: usize = 64 << 10;
