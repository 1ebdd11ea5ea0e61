//! Processes of a job.

use rustix::process::{Pid, Signal, WaitStatus, kill_process};

use crate::cli::Exit;
use crate::cli::io::platform::{self, Group, Process};

/// The descendants of this process that belong to one job.
#[derive(Debug)]
pub(super) struct Processes {
    /// Children from before the job, such as a server that an earlier command of `watch` has started.
    earlier: Vec<Pid>,
    /// Process group of the job, if it has its own.
    pub(super) group: Option<Pid>,
}

impl Processes {
    /// Returns the set of all processes that are started from now on.
    pub(super) fn from_now_on() -> Self {
        let children = platform::descendants(None).into_iter().filter(|process| process.id == process.root);
        Self { earlier: children.map(|child| child.id).collect(), group: None }
    }

    pub(super) fn have_ended(&self) -> bool {
        // This is also right about processes that the list does not show, as those of root may be.
        if platform::ADOPTS_ORPHANS && self.earlier.is_empty() {
            return !platform::has_children();
        }
        self.list().next().is_none()
    }

    /// Sends a signal to each process, parents first. One may have ended meanwhile, or belong to another user.
    pub(super) fn send(&self, signal: Signal) {
        for process in self.list() {
            let _ = kill_process(process.id, signal);
        }
    }

    /// As [`Processes::send`], without the members of a process group.
    pub(super) fn send_outside(&self, group: Group, signal: Signal) {
        for process in self.list().filter(|process| process.group != group) {
            let _ = kill_process(process.id, signal);
        }
    }

    fn list(&self) -> impl Iterator<Item = Process> {
        platform::descendants(self.group).into_iter().filter(|process| !self.earlier.contains(&process.root))
    }
}

/// Returns the exit code of a process that has ended, as shells do: 128 and the number of the signal that ended it.
pub(super) fn exit_of(status: WaitStatus) -> Exit {
    Exit::Command(status.exit_status().unwrap_or_else(|| 128 + status.terminating_signal().unwrap_or(0)))
}
