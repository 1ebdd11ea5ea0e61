//! `lock NAME [-- COMMAND ARGS..]`

mod once_per;

use std::ffi::OsString;
use std::future::pending;
use std::time::Duration;

use clap::Args;
use kv_client::HeldLock;
use rustix::system::uname;

pub(crate) use self::once_per::LAST_RUN_SUFFIX;
use self::once_per::Turn;
use super::guarded;
use super::hold::{self, Name, TtlFlag};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::job::CommandLine;
use crate::cli::io::job::keeper::{self, Keeper};
use crate::cli::io::signals::Signals;
use crate::cli::io::{input, reader};

/// Hold a lock, alone or while a command runs
///
/// Waits until the lock is free, unless --timeout or --no-wait is given. Without a command, it holds the lock until
/// interrupted.
///
/// The command gets the fencing token in KV_LOCK_TOKEN, the key of the lock in KV_LOCK_KEY, and the lease in
/// KV_LOCK_LEASE. As with flock(1), it can use the terminal, and the lock passes on only when all its processes have ended.
/// They are killed if the lock is lost, or if kv-client is killed. A suspended machine can prevent that, and only the token
/// protects data then.
///
/// To run a cron job on only one of several machines, give all of them the same line:
///
///   0 * * * * kv-client -q lock report --once-per 1h -- make-report
#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// Name of the lock. Its keys are `NAME/` and the id of a lease
    name: OsString,
    #[command(flatten)]
    ttl: TtlFlag,
    /// Exit with code 4 at once if another process holds the lock
    #[arg(long)]
    no_wait: bool,
    /// Run the command at most once in each period, as in 5m, 1h or 1d, across all machines. Other callers exit
    /// with code 0. Periods are aligned in UTC: one of 1h begins at the full hour
    #[arg(long, value_name = "TIME", requires = "command", value_parser = input::ttl)]
    once_per: Option<Duration>,
    /// Command to run, after `--`. kv-client exits with its code
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Lock {
    pub(crate) fn runs_command(&self) -> bool {
        !self.command.is_empty()
    }

    pub(crate) async fn run(self, context: &Context) -> Exit {
        self.hold(context).await.unwrap_or_else(|exit| exit)
    }

    async fn hold(&self, context: &Context) -> Result<Exit, Exit> {
        // Ctrl-Z stops a keeper that waits. Otherwise its command would start while the shell shows it as stopped.
        let mut signals = if self.runs_command() { Signals::catch_ends()? } else { Signals::catch()? };
        let name = Name::new(self.name.clone(), context)?;
        let Some(command) = CommandLine::new(&self.command) else {
            let held = self.acquire(&name, &mut signals, reader::end(), context).await?;
            return Ok(hold::hold(held, "locked", &name, &mut signals, context).await);
        };
        let mut keeper = Keeper::new(&mut signals, &context.runtime)?;
        if let Some(period) = self.once_per {
            return self.run_once(command, period, &name, &mut keeper, &mut signals, context).await;
        }
        // Stdout belongs to the command, which need not write anything.
        let held = self.acquire(&name, &mut signals, pending(), context).await?;
        let ran = guarded::run(command, &held, &name, &mut keeper, &mut signals, context).await;
        Ok(hold::release(held, ran.unwrap_or_else(|exit| exit), &name, context).await)
    }

    /// Runs the command with the lock, unless it has started in the present period.
    async fn run_once(
        &self,
        command: CommandLine<'_>,
        period: Duration,
        name: &Name,
        keeper: &mut Keeper,
        signals: &mut Signals,
        context: &Context,
    ) -> Result<Exit, Exit> {
        // A machine that lacks the program must not take the period from those that have it.
        command.check()?;
        let Some(mut turn) = Turn::take(name, period, &this_process(), signals, context).await? else {
            return Ok(Exit::Done);
        };
        let held = match self.acquire(name, signals, pending(), context).await {
            Ok(held) => held,
            Err(exit) => {
                turn.give_back(context).await;
                return Err(exit);
            }
        };
        let run = async {
            // Otherwise all callers that have waited for a slow run would start one after the other.
            if turn.is_over(period, context) {
                match Turn::take(name, period, &this_process(), signals, context).await? {
                    Some(present) => turn = present,
                    None => return Ok(Exit::Done),
                }
            }
            guarded::run(command, &held, name, keeper, signals, context).await
        };
        let ran = run.await;
        let exit = hold::release(held, ran.unwrap_or_else(|exit| exit), name, context).await;
        if ran.is_err() {
            turn.give_back(context).await;
        }
        Ok(exit)
    }

    async fn acquire(
        &self,
        name: &Name,
        signals: &mut Signals,
        unread: impl Future<Output = ()>,
        context: &Context,
    ) -> Result<HeldLock, Exit> {
        let lock = self.ttl.lock(name, context).value(this_process());
        if self.no_wait {
            hold::acquire_at_once(&lock, name, signals, context).await
        } else {
            hold::acquire(&lock, name, signals, unread, context).await
        }
    }
}

/// Returns the value of the lock's key: a description of this process for others that wait.
fn this_process() -> String {
    format!("process {} on {}", keeper::front_id(), uname().nodename().to_string_lossy())
}
