//! Errors of reading backups.

use std::io;

/// Reason why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The target failed. Another attempt may succeed.
    #[error("{0}")]
    Target(io::Error),
    /// The target answers, but not with this object. That may pass, or be a bad sector or an archived object.
    #[error("{object} cannot be read: {error}")]
    Unreadable {
        /// Name of the object.
        object: String,
        /// Answer of the target.
        error: io::Error,
    },
    /// An object is missing, or does not hold what was uploaded.
    #[error("{object} {reason}")]
    Damaged {
        /// Name of the object.
        object: String,
        /// End of a sentence that begins with that name.
        reason: String,
    },
    /// The backups do not have the requested state in a format that this version reads. The text says why.
    #[error("{0}")]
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

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Target(error)
    }
}
