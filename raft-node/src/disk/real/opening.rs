//! The parts of a data folder, opened together.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use super::super::{Disk, Space};
use super::database::{self, Database};
use super::directory::Directory;
use super::error::OpenError;
use super::folder::{create_private_folder, space, sync_new};
use super::lock::{self, Lock};
use super::store::JournaledStore;
use super::{ballast, journal_files, mark, renewal, sizes};

/// Opens `folder`, whose `lock` is held. Without a `journal_size`, the size of the disk decides it.
pub(super) fn open_locked(folder: &Path, lock: Lock, journal_size: Option<u64>) -> Result<Disk, OpenError> {
    let unusable = |error: io::Error| OpenError::Unusable { folder: folder.to_owned(), error };
    let (sled, found) = (folder.join("sled"), space(folder).map_err(unusable)?);
    let journal_size = journal_size.unwrap_or_else(|| sizes::journal(found));
    if !sled.join("db").exists() {
        check_size(folder, journal_size, found)?;
    }
    renewal::renew_if_needed(folder, &lock)?;
    let database = Database::open(&sled, lock)?;
    let files = folder.join("files");
    create_private_folder(&files).map_err(unusable)?;
    let (store, durable) = thread::scope(|scope| {
        // sled never syncs a directory. Without this, all of its files could be missing after a power
        // failure.
        let durable = scope.spawn(|| sync_new(&[&sled.join("db"), &sled.join("conf"), &sled, &files]));
        (JournaledStore::open(database, folder, journal_size), durable.join())
    });
    let store = store.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData => {
            OpenError::Damaged { folder: folder.to_owned(), what: error.to_string() }
        }
        _ => unusable(error),
    })?;
    durable
        .unwrap_or_else(|_| Err(io::Error::other("the thread that syncs the folder panicked")))
        .map_err(unusable)?;
    let kept_free = ballast::keep(folder, space(folder).map_err(unusable)?);
    close_to_others(folder).map_err(unusable)?;
    sync_new(&[folder]).map_err(unusable)?;
    Ok(Disk { store: Arc::new(store), files: Arc::new(Directory { folder: files, kept_free }) })
}

/// Refuses to create a node's data if its initial files would leave no space for writes or for the next
/// start. The refusal is permanent if the disk is too small, and temporary if it is full.
fn check_size(folder: &Path, journal_size: u64, space: Space) -> Result<(), OpenError> {
    let needed = new_size(journal_size, space) + space.reserve();
    if space.total < needed {
        return Err(OpenError::TooSmall { folder: folder.to_owned(), total: space.total, needed });
    }
    if space.free < needed {
        return Err(OpenError::NoSpace { folder: folder.to_owned(), free: space.free, needed });
    }
    Ok(())
}

/// Returns the size in bytes of the initial files of a node.
pub(super) fn new_size(journal_size: u64, space: Space) -> u64 {
    2 * journal_size + database::NEW_SIZE + sizes::start(space)
}

/// Removes the access of group and others from all files of the node in `folder`. sled creates files that
/// every user can read, as did earlier versions of this module. Files whose permissions cannot be changed
/// stay as they are.
fn close_to_others(folder: &Path) -> io::Result<()> {
    let mut paths = journal_files::paths(folder)?;
    paths.extend(["sled", "files", lock::FILE, mark::FILE, ballast::FILE].map(|name| folder.join(name)));
    while let Some(path) = paths.pop() {
        let Ok(metadata) = fs::metadata(&path) else { continue };
        let mode = metadata.permissions().mode();
        if mode & 0o077 != 0
            && let Err(error) = fs::set_permissions(&path, Permissions::from_mode(mode & 0o700))
        {
            tracing::warn!(path = %path.display(), %error, "others may read this file");
        }
        if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                paths.push(entry?.path());
            }
        }
    }
    Ok(())
}
