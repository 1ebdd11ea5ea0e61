//! File LOCK: held by the process that uses the folder, and a record for the next one.
//!
//! After a failed sync, the kernel may consider blocks as written that never reached the disk. It returns
//! them to every reader until it needs the memory or the power fails. The next process must therefore know
//! that the last sync of the database failed. In that case, the first byte of the file is 1. This byte needs
//! no sync: if it is lost, the kernel's cached blocks are lost too, and reads return the contents of the
//! disk.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use super::error::OpenError;
use super::folder::private;
use crate::is_bad_block;

/// Name of the lock file.
pub(crate) const FILE: &str = "LOCK";

/// Lock of a data folder. It is released when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Lock(Arc<Locked>);

#[derive(Debug)]
struct Locked {
    file: File,
}

impl Drop for Locked {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread is starting has a copy of the descriptor until its `exec`.
        let _ = self.file.unlock();
    }
}

impl Lock {
    /// Locks `folder`.
    ///
    /// # Errors
    /// [`OpenError::InUse`] when another process holds the lock.
    pub(crate) fn take(folder: &Path) -> Result<Self, OpenError> {
        let unusable = |error| OpenError::Unusable { folder: folder.to_owned(), error };
        let file = private().open(folder.join(FILE)).map_err(unusable)?;
        Self::after(file.try_lock(), file, folder)
    }

    /// Locks `folder` for reading, and writes nothing. Returns `None` if it has no lock file.
    ///
    /// # Errors
    /// As [`Lock::take`].
    pub(crate) fn share(folder: &Path) -> Result<Option<Self>, OpenError> {
        match File::open(folder.join(FILE)) {
            Ok(file) => Self::after(file.try_lock_shared(), file, folder).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(OpenError::Unusable { folder: folder.to_owned(), error }),
        }
    }

    fn after(attempt: Result<(), TryLockError>, file: File, folder: &Path) -> Result<Self, OpenError> {
        match attempt {
            Ok(()) => Ok(Self(Arc::new(Locked { file }))),
            Err(TryLockError::WouldBlock) => Err(OpenError::InUse { folder: folder.to_owned() }),
            Err(TryLockError::Error(error)) => Err(OpenError::Unusable { folder: folder.to_owned(), error }),
        }
    }

    /// Returns whether the last sync of the database failed, or may have.
    pub(crate) fn has_failed_sync(&self) -> io::Result<bool> {
        let mut byte = [0];
        match self.0.file.read_at(&mut byte, 0) {
            Err(error) if is_bad_block(&error) => Ok(true),
            length => Ok(length? == 1 && byte == [1]),
        }
    }

    /// Records whether the last sync of the database failed. Allocates disk space only on the first call.
    pub(crate) fn set_failed_sync(&self, failed: bool) -> io::Result<()> {
        let write = || self.0.file.write_all_at(&[u8::from(failed)], 0);
        match write() {
            // A part of an unreadable block cannot be written, so the file gets a new one.
            Err(error) if is_bad_block(&error) => self.0.file.set_len(0).and_then(|()| write()),
            written => written,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let folder = tempfile::tempdir().unwrap();
        let lock = Lock::take(folder.path()).unwrap();
        let _inherited = lock.0.file.try_clone().unwrap();
        let clone = lock.clone();
        drop(lock);
        assert!(matches!(Lock::take(folder.path()), Err(OpenError::InUse { .. })));
        drop(clone);
        Lock::take(folder.path()).unwrap();
    }
}
