//! One module per subcommand, with its arguments and `run`. They use the library, and do not depend on each
//! other.

mod binary;
mod chosen;
pub(crate) mod explore;
mod folder;
pub(crate) mod plant;
#[cfg(feature = "power")]
pub(crate) mod power;
pub(crate) mod report;
pub(crate) mod run;
pub(crate) mod shrink;
pub(crate) mod sim;
mod summary;
mod time;
pub(crate) mod verdict;

use std::fmt;
use std::process::ExitCode;

/// Exit status of a command, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exit {
    /// All histories are linearizable.
    Linearizable,
    /// No verdict: undecided, unreadable, or the output failed.
    Inconclusive,
    /// A violation was found.
    Violation,
    /// Wrong usage.
    Usage,
    /// Ended by a signal, with the exit code that a shell reports for it.
    Interrupted(u8),
}

impl Exit {
    /// Prints the reason for this status with its causes, and returns the status.
    fn because(self, why: impl fmt::Display) -> Self {
        eprintln!("jepsen-tests: {why:#}");
        self
    }
}

impl From<Exit> for ExitCode {
    /// Converts to the exit codes in docs/guides/partition-tests.md, which are part of the interface.
    fn from(exit: Exit) -> Self {
        Self::from(match exit {
            Exit::Linearizable => 0,
            Exit::Violation => 9,
            Exit::Inconclusive => 10,
            Exit::Usage => 2,
            Exit::Interrupted(code) => code,
        })
    }
}
