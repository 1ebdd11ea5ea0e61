//! Command that runs while a lock is held.

use std::ffi::OsStr;
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;
use std::process::Stdio;

use kv_client::HeldLock;
use rustix::process::Signal;
use tokio::process::Command;
use tokio::select;

use super::hold::{self, Name};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::child::{self, CommandLine};
use crate::cli::io::lease_id::LeaseId;
use crate::cli::io::signals::Signals;

/// Runs a command and returns its exit code. Passes signals on to its process group. If the lock is lost,
/// ends the whole group before the lease can end.
///
/// # Errors
/// Fails if the command has not started.
pub(super) async fn run(
    command: CommandLine<'_>,
    held: &HeldLock,
    name: &Name,
    signals: &mut Signals,
    context: &Context,
) -> Result<Exit, Exit> {
    // A signal may have arrived while the lock was acquired.
    signals.until(async {}).await?;
    let (mut child, group) = command.start(|command| prepare(command, held))?;
    loop {
        select! {
            biased;
            status = child.wait() => return Ok(child::exit_of(status)),
            () = held.lease().lost() => break,
            signal = signals.next() => group.send(signal),
        }
    }
    // Also with `--output json`: stdout belongs to the command.
    let exit = Exit::Lost.because(hold::lost(name));
    group.send(Signal::TERM);
    // Half of the time that is left is for the command, and the other half is a reserve. Other processes of
    // the group may still run after the first one has ended.
    let _ = context.runtime.timeout(held.lease().left() / 2, child.wait()).await;
    group.send(Signal::KILL);
    let _ = child.wait().await;
    Ok(exit)
}

fn prepare(command: &mut Command, held: &HeldLock) {
    command
        .env("KV_LOCK_KEY", OsStr::from_bytes(held.key()))
        .env("KV_LOCK_TOKEN", held.fencing_token().to_string())
        .env("KV_LOCK_LEASE", LeaseId(held.lease().id()).to_string());
    if io::stdin().is_terminal() {
        // Only the group in the foreground may read from a terminal. Others are stopped.
        command.stdin(Stdio::null());
    }
}
