//! Implementation for Linux.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::process::{Pid, Signal, getpid, set_child_subreaper};
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

use super::family::{Group, Listed, Process, descendants_of, has_children};

/// Syncs all files in a folder at once. A sync for each one would take hours for a million keys.
pub(crate) fn sync_files(_path: &Path, folder: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(folder)?)
}

/// Waits until the other end of a pipe is closed.
pub(crate) async fn reader_closed(pipe: &Sender) -> io::Result<()> {
    pipe.ready(Interest::ERROR).await.map(drop)
}

/// True if [`adopt_orphans`] has an effect.
pub(crate) const ADOPTS_ORPHANS: bool = true;

/// Makes this process the parent of each descendant whose own parent ends.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Sets the name by which `ps` and `killall` know this process.
pub(crate) fn name_process(name: &str) {
    let _ = fs::write("/proc/self/comm", name);
}

/// Returns whether the terminal has sent a signal with this `si_code`, and so to a whole process group.
///
/// After a hangup, the kernel sends SIGHUP to the leader of the session alone. A timer has the same code.
pub(crate) fn is_from_terminal(signal: Signal, code: i32) -> bool {
    const SI_KERNEL: i32 = 0x80;
    code == SI_KERNEL && matches!(signal, Signal::INT | Signal::QUIT | Signal::WINCH)
}

/// Returns the process group of this process.
pub(crate) fn own_group() -> Group {
    Status::read(Path::new("/proc/self")).map(|own| own.group).unwrap_or_default()
}

/// Returns the descendants of this process, parents first. Without [`ADOPTS_ORPHANS`], the members of `group` count too.
pub(crate) fn descendants(_group: Option<Pid>) -> Vec<Process> {
    if !has_children() {
        return Vec::new();
    }
    let Some(own) = Status::read(Path::new("/proc/self")) else { return Vec::new() };
    // `/proc` may belong to an outer PID namespace, in which the processes have other ids.
    let depth = own.ids.len() - 1;
    let listed = fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|entry| {
        let number = entry.file_name().to_str()?.parse().ok()?;
        let status = Status::read(&entry.path())?;
        let id = Pid::from_raw(*status.ids.get(depth)?)?;
        Some(Listed { number, parent: status.parent, id, group: status.group })
    });
    descendants_of(own.ids[0], listed)
}

/// Fields of `/proc/PID/status`.
struct Status {
    parent: i32,
    group: Group,
    /// Id in each PID namespace, from that of `/proc` inwards. There is at least one.
    ids: Vec<i32>,
}

impl Status {
    fn read(process: &Path) -> Option<Self> {
        // The name of a process can have any bytes.
        let status = fs::read(process.join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let numbers = |name: &str| -> Option<Vec<i32>> {
            let field = status.lines().find_map(|line| line.strip_prefix(name))?;
            field.split('\t').skip(1).map(|number| number.parse().ok()).collect()
        };
        // A kernel without PID namespaces lacks the first field.
        let ids = numbers("NSpid:").or_else(|| numbers("Pid:")).filter(|ids| !ids.is_empty())?;
        let group = numbers("NSpgid:").and_then(|groups| groups.first().copied()).map(Group);
        Some(Self { parent: *numbers("PPid:")?.first()?, group: group.unwrap_or_default(), ids })
    }
}
