//! Data folders that are created as a whole: their contents are valid only once they are complete.
//!
//! A file UNFINISHED is made durable before anything else, and removed after everything else is durable.
//! After a crash, the folder is therefore empty, complete, or marked as unfinished. An unfinished folder is
//! never used as a node's data, and the next attempt starts again in it.

use std::fs::{self, DirEntry, File};
use std::io;
use std::path::{Path, PathBuf};

use super::super::Disk;
use super::names::{self, AWAITS_RESTORE, LOCK, LOST_AND_FOUND, MOVING, UNFINISHED};
use super::opening::open_locked;
use super::system::error::OpenError;
use super::system::folder::{missing_folders, parent, sync_new};
use super::system::lock::Lock;

/// Data folder that is being created. [`open`](super::open) refuses it until [`NewFolder::finish`] has
/// returned.
pub struct NewFolder {
    folder: PathBuf,
    disk: Disk,
}

impl NewFolder {
    /// Starts to create a data folder at `folder`, which must not exist, be empty, or be left unfinished by
    /// an earlier attempt. A folder `lost+found` in it does not count, and is left as it is.
    ///
    /// # Errors
    /// See [`OpenError`]. [`OpenError::Unusable`] with `AlreadyExists` if the folder has any other contents:
    /// nothing is overwritten.
    pub fn make(folder: &Path) -> Result<Self, OpenError> {
        Self::check(folder)?;
        Self::make_among_others(folder)
    }

    /// As [`NewFolder::make`], in a folder that may have files of other programs. They are left as they are.
    ///
    /// # Errors
    /// As [`NewFolder::make`], if the folder has the data of a node.
    pub fn make_among_others(folder: &Path) -> Result<Self, OpenError> {
        let unusable = |error| OpenError::Unusable { folder: folder.to_owned(), error };
        let made = missing_folders(folder);
        fs::create_dir_all(folder).map_err(unusable)?;
        if !is_unfinished(folder) {
            if !storage_in(folder).map_err(unusable)?.is_empty() {
                return Err(unusable(io::Error::new(
                    io::ErrorKind::AlreadyExists,
                    "it has the data of a node",
                )));
            }
            let mark = folder.join(UNFINISHED);
            File::create(&mark).and_then(|_| sync_new(&[&mark, folder])).map_err(unusable)?;
        }
        for folder in made {
            sync_new(&[parent(folder)]).map_err(unusable)?;
        }
        let lock = Lock::take(folder)?;
        clear(folder).map_err(unusable)?;
        Ok(Self { folder: folder.to_owned(), disk: open_locked(folder, lock, None)? })
    }

    /// Checks, without changing anything, that [`NewFolder::make`] would overwrite nothing.
    fn check(folder: &Path) -> Result<(), OpenError> {
        let unusable = |error| OpenError::Unusable { folder: folder.to_owned(), error };
        if folder.exists() && !is_unfinished(folder) && !is_empty(folder).map_err(unusable)? {
            let reason = "it is not empty, and nothing is overwritten";
            return Err(unusable(io::Error::new(io::ErrorKind::AlreadyExists, reason)));
        }
        Ok(())
    }

    /// Returns the disk to fill.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Marks the folder as complete, once all of its contents are durable. From then on, it is a normal data
    /// folder.
    ///
    /// # Errors
    /// If the disk fails. The folder may then be marked as complete or not.
    pub fn finish(self) -> Result<(), OpenError> {
        let finished = fs::remove_file(self.folder.join(UNFINISHED)).and_then(|()| sync_new(&[&self.folder]));
        finished.map_err(|error| OpenError::Unusable { folder: self.folder, error })
    }
}

/// Returns whether the creation of `folder` was interrupted.
pub(super) fn is_unfinished(folder: &Path) -> bool {
    folder.join(UNFINISHED).exists()
}

/// Refuses a folder that has only a part of a storage.
pub(super) fn check_complete(folder: &Path) -> Result<(), OpenError> {
    if folder.join(MOVING).exists() {
        let error = io::Error::other(
            "a part of its data is set aside: start its node once, or repeat `kv-server set-aside`",
        );
        return Err(OpenError::Unusable { folder: folder.to_owned(), error });
    }
    if is_unfinished(folder) {
        return Err(OpenError::Unfinished { folder: folder.to_owned() });
    }
    Ok(())
}

/// Returns whether a name in a folder is no part of a node's data, and is left as it is.
fn is_bystander(name: &str) -> bool {
    [LOST_AND_FOUND, LOCK, AWAITS_RESTORE].contains(&name) || names::aside_number(name).is_some()
}

fn is_empty(folder: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(folder)? {
        if !is_bystander(&entry?.file_name().to_string_lossy()) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn storage_in(folder: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| names::is_storage(&entry.file_name().to_string_lossy()));
    Ok(entries)
}

/// Removes the log and the state that an earlier attempt left.
fn clear(folder: &Path) -> io::Result<()> {
    for entry in storage_in(folder)? {
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
