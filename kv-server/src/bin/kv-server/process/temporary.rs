//! Temporary folder of a `dev` cluster. The last process that uses it removes it, even if `dev` was killed.
//!
//! `dev` and each of its nodes hold a shared lock on the folder. At its end, a process releases its lock and
//! then tries to get an exclusive one, which only the last process gets.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// Shared lock of this process on the folder.
#[derive(Debug)]
pub(crate) struct Temporary {
    path: PathBuf,
    lock: File,
}

impl Temporary {
    /// Creates a new folder that only this user can read.
    pub(crate) fn make() -> io::Result<Self> {
        Self::join(&tempfile::Builder::new().prefix("kv-server-dev-").tempdir()?.keep())
    }

    /// Takes a shared lock on a folder that another process created.
    pub(crate) fn join(path: &Path) -> io::Result<Self> {
        let lock = File::open(path)?;
        lock.lock_shared()?;
        Ok(Self { path: path.to_owned(), lock })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if self.lock.unlock().is_ok() && self.lock.try_lock().is_ok() {
            // The system cleans up temporary folders that cannot be removed here.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_process_removes_the_folder() {
        let first = Temporary::make().unwrap();
        let path = first.path().to_owned();
        fs::create_dir(path.join("node1")).unwrap();
        let second = Temporary::join(&path).unwrap();
        drop(first);
        assert!(path.join("node1").exists());
        drop(second);
        assert!(!path.exists());
    }
}
