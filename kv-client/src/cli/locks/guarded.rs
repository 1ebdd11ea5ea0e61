//! Command that runs while a lock is held.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

use kv_client::HeldLock;
use rustix::process::Signal;
use tokio::select;

use super::hold::{self, Name};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::job::CommandLine;
use crate::cli::io::job::keeper::{Job, Keeper};
use crate::cli::io::lease_id::LeaseId;
use crate::cli::io::signals::Signals;

/// Runs a command until all its processes have ended, and returns its exit code. If the lock is lost, ends them before the
/// lease can end.
///
/// # Errors
/// Fails if the command has not started.
pub(super) async fn run(
    command: CommandLine<'_>,
    held: &HeldLock,
    name: &Name,
    keeper: &mut Keeper,
    signals: &mut Signals,
    context: &Context,
) -> Result<Exit, Exit> {
    // A signal may have arrived while the lock was acquired, or may have stopped this process since.
    signals.until(async {}).await?;
    if held.lease().is_lost() {
        return Err(Exit::Lost.because(hold::lost(name)));
    }
    let mut job = keeper.start(command, |command| prepare(command, held))?;
    job.detach_keeper();
    select! {
        biased;
        () = held.lease().lost() => {}
        exit = supervise(&mut job, signals) => return Ok(exit),
    }

    job.send(Signal::TERM);
    // Also with `--output json`: stdout belongs to the command.
    let exit = Exit::Lost.because(hold::lost(name));
    // Half of the time that is left is for the job, and the other half is a reserve.
    let _ = context.runtime.timeout(held.lease().left() / 2, job.end()).await;
    job.send(Signal::KILL);
    job.end().await;
    Ok(exit)
}

/// Passes signals on until the job has ended.
async fn supervise(job: &mut Job<'_>, signals: &mut Signals) -> Exit {
    let mut is_asked_to_end = false;
    let exit = loop {
        select! {
            biased;
            received = signals.receive() => {
                is_asked_to_end |= received.is_ending() && !received.is_from_terminal;
                job.pass_on(received);
            }
            exit = job.command_end() => break exit,
        }
    };

    // flock(1) returns here, and the processes in the background keep its lock. But a supervisor that stops a job waits for all of it.
    let is_dismissed = !is_asked_to_end && job.dismiss_front(exit);
    loop {
        select! {
            biased;
            received = signals.receive() => {
                if !(is_dismissed && received.signal == Signal::KILL) {
                    job.pass_on(received);
                }
            }
            exit = job.end() => return exit,
        }
    }
}

fn prepare(command: &mut Command, held: &HeldLock) {
    command
        .env("KV_LOCK_KEY", OsStr::from_bytes(held.key()))
        .env("KV_LOCK_TOKEN", held.fencing_token().to_string())
        .env("KV_LOCK_LEASE", LeaseId(held.lease().id()).to_string());
}
