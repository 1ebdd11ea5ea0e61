//! The errors of `apply` that roll a command back, instead of stopping the node.

use std::io;

/// Reason to roll a command back. Its text becomes the detail of the outcome, and so is part of the state hash.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rollback {
    #[error("{what} of {size} bytes exceeds the limit of {size_max}")]
    TooLarge { what: &'static str, size: usize, size_max: usize },
    #[error("{0}")]
    Invalid(&'static str),
}

impl Rollback {
    /// Fails with this error if `size` is above `size_max`.
    pub(crate) fn check_size(what: &'static str, size: usize, size_max: usize) -> io::Result<()> {
        if size > size_max {
            return Err(Self::TooLarge { what, size, size_max }.into());
        }
        Ok(())
    }
}

impl From<Rollback> for io::Error {
    fn from(rollback: Rollback) -> Self {
        Self::new(io::ErrorKind::InvalidInput, rollback)
    }
}
