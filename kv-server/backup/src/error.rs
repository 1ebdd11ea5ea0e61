//! Errors of reading backups.

use std::fmt;
use std::io;

/// Reason why a backup cannot be read.
#[derive(Debug)]
pub enum Error {
    /// The target failed. Another attempt may succeed.
    Target(io::Error),
    /// The target answers, but not with this object. That may pass, or be a bad sector or an archived object.
    Unreadable {
        /// Name of the object.
        object: String,
        /// Answer of the target.
        error: io::Error,
    },
    /// An object is missing, or does not hold what was uploaded.
    Damaged {
        /// Name of the object.
        object: String,
        /// End of a sentence that begins with that name.
        reason: String,
    },
    /// The backups do not have the requested state in a format that this version reads. The text says why.
    Unreachable(String),
}

impl Error {
    pub(crate) fn damaged(object: &str, reason: impl Into<String>) -> Self {
        Self::Damaged { object: object.to_owned(), reason: reason.into() }
    }

    /// Returns the error for an intact object of a newer format. It must not be reported as damaged, and then replaced.
    pub(crate) fn newer(object: &str, unknown: &str) -> Self {
        Self::Unreachable(format!(
            "{object} has a newer format ({unknown}), and needs a newer version of this program: at least the one \
             that wrote it"
        ))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Target(error) => error.fmt(f),
            Self::Unreadable { object, error } => write!(f, "{object} cannot be read: {error}"),
            Self::Damaged { object, reason } => write!(f, "{object} {reason}"),
            Self::Unreachable(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for Error {}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Target(error)
    }
}
