//! The parts of a data folder, opened together.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use super::super::{Disk, Space};
use super::database::engine::Engine;
use super::database::renewal;
use super::journal::{journal_files, mark};
use super::rows::limits::SEGMENT_SIZE;
use super::store::JournaledStore;
use super::system::directory::Directory;
use super::system::error::OpenError;
use super::system::folder::{create_private_folder, space, sync_new, while_syncing};
use super::system::lock::{self, Lock};
use super::system::{ballast, sizes};

/// Opens `folder`, whose `lock` is held. Without a `journal_size`, the size of the disk decides it.
pub(super) fn open_locked(folder: &Path, lock: Lock, journal_size: Option<u64>) -> Result<Disk, OpenError> {
    let failed = |error| OpenError::of(folder, error);
    let (sled, files, found) = (folder.join("sled"), folder.join("files"), space(folder).map_err(failed)?);
    let journal_size = journal_size.unwrap_or_else(|| sizes::journal(found));
    if !sled.join("db").exists() {
        check_size(folder, journal_size, found)?;
    }
    renewal::renew_if_needed(folder, &lock)?;
    let engine = Engine::open(&sled, lock)?;
    create_private_folder(&files).map_err(failed)?;
    // sled never syncs a directory. Without this, all of its files could be missing after a power failure.
    let durable = || sync_new(&[&sled.join("db"), &sled.join("conf"), &sled, &files]);
    let store =
        while_syncing(durable, || JournaledStore::open(engine, folder, journal_size)).map_err(failed)?;
    let kept_free = ballast::keep(folder, space(folder).map_err(failed)?);
    close_to_others(folder).and_then(|()| sync_new(&[folder])).map_err(failed)?;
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
    // sled has four segments after its first save.
    2 * journal_size + 4 * SEGMENT_SIZE as u64 + sizes::start(space)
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
