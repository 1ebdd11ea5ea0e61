//! Failure of a step in a data directory.

use std::io;

use raft_node::StartError;
use raft_node::disk::real::OpenError;

use super::decision::Refusal;

/// Reason why a step was not taken, or not completed.
#[derive(Debug)]
pub enum DataDirError {
    /// An operator has to act. No data was changed.
    Refused(Refusal),
    /// A file beside the storage has failed.
    File(io::Error),
    /// A storage was not opened.
    Open(OpenError),
    /// A storage was not read or filled.
    Storage(StartError),
}

impl From<Refusal> for DataDirError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<io::Error> for DataDirError {
    fn from(error: io::Error) -> Self {
        Self::File(error)
    }
}

impl From<OpenError> for DataDirError {
    fn from(error: OpenError) -> Self {
        Self::Open(error)
    }
}

impl From<StartError> for DataDirError {
    fn from(error: StartError) -> Self {
        Self::Storage(error)
    }
}
