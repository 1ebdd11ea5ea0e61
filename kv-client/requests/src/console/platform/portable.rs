//! Implementation for macOS, Windows and other systems. `linux.rs` describes each item.

use std::process::{Command, Stdio};

/// On Windows, any user could create `\etc`.
pub(crate) const MACHINE_SETTINGS: Option<&str> = if cfg!(unix) { Some("/etc") } else { None };

pub(crate) const fn available_memory() -> Option<u64> {
    None
}

/// Reading the action of a signal needs unsafe code. But a child inherits an ignored signal, so a shell that sends SIGHUP to
/// itself survives exactly if this process ignores it.
pub(crate) fn is_hangup_ignored() -> bool {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", "kill -s HUP $$"]).env_clear();
    shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    cfg!(unix) && shell.status().is_ok_and(|status| status.success())
}
