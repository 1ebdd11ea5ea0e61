//! Commands of the user that `lock` and `watch` run: without a shell, each in a process group of its own.

use std::env;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::ExitStatus;

use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};

use crate::cli::Exit;

/// Program with its arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandLine<'a> {
    program: &'a OsStr,
    arguments: &'a [OsString],
}

/// Process group of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Group(Option<Pid>);

impl<'a> CommandLine<'a> {
    /// Returns the command in the words after `--`, or `None` if there are none.
    pub(crate) fn new(words: &'a [OsString]) -> Option<Self> {
        let (program, arguments) = words.split_first()?;
        Some(Self { program, arguments })
    }

    /// Checks that the program exists and may be run, so that a typing error is reported before any wait.
    pub(crate) fn check(self) -> Result<(), Exit> {
        let probe = |path: &Path| access(path, Access::EXEC_OK).map_err(io::Error::from);
        let found = match env::var_os("PATH") {
            _ if self.program.as_encoded_bytes().contains(&b'/') => probe(Path::new(self.program)),
            Some(folders) if env::split_paths(&folders).all(|it| probe(&it.join(self.program)).is_err()) => {
                Err(io::Error::new(io::ErrorKind::NotFound, "there is no such program in PATH"))
            }
            // Without the variable, the system has folders of its own.
            _ => Ok(()),
        };
        found.map_err(|error| self.cannot_run(&error))
    }

    /// Starts the command, after `prepare` has set its environment and its stdin.
    pub(crate) fn start(self, prepare: impl FnOnce(&mut Command)) -> Result<(Child, Group), Exit> {
        let mut command = Command::new(self.program);
        prepare(command.args(self.arguments).process_group(0));
        let child = command.spawn().map_err(|error| self.cannot_run(&error))?;
        // The process is its own group leader. It has no id only after it has ended.
        let group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        Ok((child, group))
    }

    fn cannot_run(self, error: &io::Error) -> Exit {
        let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
        Exit::Command(code).because(format_args!("cannot run `{}`: {error}", self.program.display()))
    }
}

impl Group {
    /// Sends a signal to all processes of the group. It is not an error if there is none left.
    pub(crate) fn send(self, signal: Signal) {
        if let Some(group) = self.0 {
            let _ = kill_process_group(group, signal);
        }
    }
}

/// Returns the exit code of a command, as shells do: 128 and the number of the signal that ended it.
pub(crate) fn exit_of(status: io::Result<ExitStatus>) -> Exit {
    match status {
        Ok(status) => Exit::Command(status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))),
        Err(error) => Exit::Failure.because(format_args!("cannot wait for the command: {error}")),
    }
}

/// Exit codes of shells for a command that cannot be run.
const NOT_FOUND: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;
