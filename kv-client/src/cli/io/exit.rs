//! Exit codes: part of the interface (docs/reference/kv-client.md).

use std::fmt;

use kv_client::api::{Denial, KvError};
use kv_client::{Reason, Refusal};

use super::output;

/// Exit code of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Done; a write was committed.
    Done,
    /// A definite failure, here or on the server.
    Failure,
    /// Wrong usage (clap uses the same code).
    Usage,
    /// No such key, member or trace.
    NotFound,
    /// The condition of a write did not hold.
    ConditionFailed,
    /// The write is certainly not applied, or the read could not be served.
    NotApplied,
    /// The outcome is unknown; the token was printed.
    Unknown,
    /// The server denies the request.
    Denied,
    /// A limit was exceeded.
    Limit,
    /// A lease, and what it protects, was lost.
    Lost,
    /// Exit code of the command that `lock` ran.
    Command(i32),
    /// Ended by SIGHUP.
    HungUp,
    /// The reader of stdout ended before there was anything to read.
    Unread,
    /// Ended by SIGINT.
    Interrupted,
    /// Ended by SIGTERM.
    Terminated,
}

impl Exit {
    /// Returns the number.
    pub(crate) fn code(self) -> i32 {
        match self {
            Self::Done => 0,
            Self::Failure => 1,
            Self::Usage => 2,
            Self::NotFound => 3,
            Self::ConditionFailed => 4,
            Self::NotApplied => 5,
            Self::Unknown => 6,
            Self::Denied => 7,
            Self::Limit => 8,
            Self::Lost => 9,
            Self::Command(code) => code,
            Self::HungUp => 129,
            // As for a program that SIGPIPE ended.
            Self::Unread => 141,
            Self::Interrupted => 130,
            Self::Terminated => 143,
        }
    }

    /// Returns this exit after printing a sentence to stderr.
    pub(crate) fn because(self, sentence: impl fmt::Display) -> Self {
        output::note(sentence);
        self
    }

    /// Returns the exit of a write that was not committed.
    pub(crate) fn of_reason(reason: &Reason) -> Self {
        match reason {
            Reason::ConditionFailed { .. } => Self::ConditionFailed,
            Reason::RolledBack { .. } => Self::NotApplied,
            Reason::Rejected { .. } => Self::Failure,
            Reason::Refused(refusal) => Self::of_refusal(refusal),
        }
    }

    /// Returns the exit of a request that was refused.
    pub(crate) fn of_refusal(refusal: &Refusal) -> Self {
        match refusal {
            Refusal::Node(
                KvError::TooLarge { .. }
                | KvError::TooManyKeys { .. }
                | KvError::EmptyKey
                | KvError::DiskFull { .. },
            ) => Self::Limit,
            Refusal::Node(error) if Denial::of(error) == Some(Denial::Increment) => Self::Failure,
            Refusal::Node(KvError::Denied { .. }) => Self::Denied,
            Refusal::Node(KvError::Disk { .. }) => Self::Failure,
            Refusal::Node(_) | Refusal::Unreachable { .. } => Self::NotApplied,
        }
    }
}

#[cfg(test)]
mod tests {
    use kv_client::api::Limited;

    use super::*;

    #[test]
    fn each_reason_has_its_documented_code() {
        let refused = |error| Reason::Refused(Refusal::Node(error));
        let table = [
            (Reason::ConditionFailed { revision: 1, mod_revision: None, number: None }, 4),
            (Reason::RolledBack { revision: 1 }, 5),
            (Reason::Rejected { revision: 1 }, 1),
            (Reason::Refused(Refusal::Unreachable { detail: String::new() }), 5),
            (refused(KvError::NoQuorum), 5),
            (refused(KvError::NotLeader { leader: None }), 5),
            (refused(KvError::SessionsFull), 5),
            (refused(KvError::EmptyKey), 8),
            (refused(KvError::TooManyKeys { count: 2, max: 1 }), 8),
            (refused(KvError::TooLarge { what: Limited::Value, size: 2, max: 1 }), 8),
            (refused(KvError::Denied { reason: String::new() }), 7),
            (refused(KvError::Disk { reason: String::new() }), 1),
            (refused(KvError::DiskFull { free: 1, reserve: 2 }), 8),
        ];
        for (reason, code) in table {
            assert_eq!(Exit::of_reason(&reason).code(), code, "{reason:?}");
        }
    }
}
