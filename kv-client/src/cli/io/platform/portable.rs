//! Implementation for macOS and other Unix systems. `linux.rs` describes each item.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, getpgrp, getpid, test_kill_process_group};
use rustix::termios::tcgetpgrp;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use super::family::{Group, Listed, Process, descendants_of, has_children};

/// `sync` may return before the writes are done, and reports no error. So each file is passed to the disk by itself, and
/// one `F_FULLFSYNC` at the end flushes the cache of the disk for all of them.
#[expect(clippy::disallowed_methods, reason = "the last sync makes the plain ones durable")]
pub(crate) fn sync_files(path: &Path, folder: &File) -> io::Result<()> {
    let mut unsynced = vec![path.to_owned()];
    while let Some(path) = unsynced.pop() {
        let file = File::open(&path)?;
        rustix::fs::fsync(&file)?;
        if file.metadata()?.is_dir() {
            for entry in fs::read_dir(&path)? {
                unsynced.push(entry?.path());
            }
        }
    }
    folder.sync_all()
}

/// kqueue reports that as a change of the readiness for writing, and not as an error.
pub(crate) async fn reader_closed(pipe: &Sender) -> io::Result<()> {
    while !pipe.ready(Interest::WRITABLE).await?.is_write_closed() {
        // Clears the readiness, so that the next call waits for a change.
        let _ = pipe.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
    }
    Ok(())
}

pub(crate) const ADOPTS_ORPHANS: bool = false;

pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

pub(crate) fn name_process(_name: &str) {}

/// macOS has no code for that, so these signals count as the terminal's while this process is in its foreground.
pub(crate) fn is_from_terminal(signal: Signal, _code: i32) -> bool {
    matches!(signal, Signal::INT | Signal::QUIT | Signal::WINCH) && tcgetpgrp(io::stdin()) == Ok(getpgrp())
}

pub(crate) fn own_group() -> Group {
    Group(getpgrp().as_raw_pid())
}

pub(crate) fn descendants(group: Option<Pid>) -> Vec<Process> {
    if !has_children() && group.is_none_or(|group| test_kill_process_group(group).is_err()) {
        return Vec::new();
    }
    let mut ps = Command::new("ps");
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid="]).stdout(Stdio::piped());
    let Ok(ps) = ps.spawn() else { return Vec::new() };
    let ps_id = Pid::from_child(&ps);
    let Ok(output) = ps.wait_with_output() else { return Vec::new() };

    let own = getpid().as_raw_pid();
    let text = String::from_utf8_lossy(&output.stdout);
    let listed = text.lines().filter_map(|line| {
        let numbers: Vec<i32> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        let [number, parent, its_group] = numbers[..] else { return None };
        // The group is all that still connects an orphan with its job.
        let parent = if group.is_some_and(|group| group.as_raw_pid() == its_group) { own } else { parent };
        let id = Pid::from_raw(number).filter(|id| *id != ps_id)?;
        Some(Listed { number, parent, id, group: Group(its_group) })
    });
    descendants_of(own, listed)
}
