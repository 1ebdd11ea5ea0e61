//! Words of a command that is run without a shell.

use std::env;
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::Path;
use std::process::{Child, Command};

use rustix::fs::{Access, access};
use rustix::io::Errno;

use crate::cli::Exit;

/// Program with its arguments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandLine<'a> {
    program: &'a OsStr,
    arguments: &'a [OsString],
}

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

    pub(super) fn spawn(self, prepare: impl Fn(&mut Command)) -> Result<Child, Exit> {
        let spawn = |command: &mut Command| {
            prepare(command.args(self.arguments));
            command.spawn()
        };
        let child = match spawn(&mut Command::new(self.program)) {
            // A script without `#!` is for the shell, as with flock(1).
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
                spawn(Command::new("/bin/sh").args(["-c", r#"exec "$0" "$@""#]).arg(self.program))
            }
            child => child,
        };
        child.map_err(|error| self.cannot_run(&error))
    }

    fn cannot_run(self, error: &io::Error) -> Exit {
        let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
        Exit::Command(code).because(format_args!("cannot run `{}`: {error}", self.program.display()))
    }
}

/// Exit codes of shells for a command that cannot be run.
const NOT_FOUND: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;
