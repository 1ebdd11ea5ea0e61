//! Error of opening a data folder.

use std::io;
use std::path::{Path, PathBuf};

const MIB: u64 = 1024 * 1024;

/// Error of opening a data folder.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The folder cannot be read or written.
    #[error("data directory {}: {error}", .folder.display())]
    Unusable {
        /// Path of the folder.
        folder: PathBuf,
        /// Underlying error.
        error: io::Error,
    },
    /// Another process is using the folder.
    #[error("data directory {}: another process uses it", .folder.display())]
    InUse {
        /// Path of the folder.
        folder: PathBuf,
    },
    /// The creation of the folder as a [`NewFolder`](crate::real::NewFolder) was interrupted. It does not contain
    /// the data of a node.
    #[error(
        "data directory {}: it was not finished when the command that made it was interrupted: type that command \
         again, it begins anew",
        .folder.display()
    )]
    Unfinished {
        /// Path of the folder.
        folder: PathBuf,
    },
    /// There is not enough free space to open the folder safely.
    #[error("data directory {}: {free} bytes are free, {needed} are needed", .folder.display())]
    NoSpace {
        /// Path of the folder.
        folder: PathBuf,
        /// Free space in bytes.
        free: u64,
        /// Required space in bytes.
        needed: u64,
    },
    /// The folder does not contain a node's data yet, and its disk is too small for a new node.
    #[error(
        "data directory {}: a new node needs {} MiB, and the disk has {} MiB",
        .folder.display(), .needed.div_ceil(MIB), .total / MIB
    )]
    TooSmall {
        /// Path of the folder.
        folder: PathBuf,
        /// Size of the disk in bytes.
        total: u64,
        /// Size in bytes that a new node requires.
        needed: u64,
    },
    /// The database in the folder is damaged.
    #[error("data directory {} is damaged: {what}", .folder.display())]
    Damaged {
        /// Path of the folder.
        folder: PathBuf,
        /// Description of the damage.
        what: String,
    },
}

impl OpenError {
    /// Converts an error of the disk in `folder`: `InvalidData` means that the data is damaged.
    pub(crate) fn of(folder: &Path, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData => {
                Self::Damaged { folder: folder.to_owned(), what: error.to_string() }
            }
            _ => Self::Unusable { folder: folder.to_owned(), error },
        }
    }
}
