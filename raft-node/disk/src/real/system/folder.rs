//! Files and folders of a node: their creation, permissions and durability, and the space on their disk.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::thread;

use crate::{Space, plant};

/// Returns `folder` and its ancestors that do not exist yet. If all exist, returns `folder` alone, since it
/// may have been created and not synced before a power failure.
pub(crate) fn missing_folders(folder: &Path) -> Vec<&Path> {
    let mut missing = vec![folder];
    missing.extend(
        folder.ancestors().skip(1).take_while(|above| !above.as_os_str().is_empty() && !above.exists()),
    );
    missing
}

/// Returns the folder that contains `folder`.
pub(crate) fn parent(folder: &Path) -> &Path {
    match folder.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) => Path::new("."),
        None => folder,
    }
}

/// Returns options that open or create a file with access for its owner only, because it contains client
/// data.
pub(crate) fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).mode(0o600);
    options
}

/// Creates a folder with access for its owner only, if it does not exist.
pub(crate) fn create_private_folder(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Returns the space on the disk of `folder`.
pub(crate) fn space(folder: &Path) -> io::Result<Space> {
    let space = rustix::fs::statvfs(folder)?;
    let bytes = |blocks: u64| blocks.saturating_mul(space.f_frsize);
    Ok(Space { free: bytes(space.f_bavail), total: bytes(space.f_blocks) })
}

/// Makes new files durable, or the names in folders.
pub(crate) fn sync_new(paths: &[&Path]) -> io::Result<()> {
    if plant::NO_DIRECTORY_SYNC.is_planted() {
        return Ok(());
    }
    paths.iter().try_for_each(|path| File::open(path)?.sync_all())
}

/// Does `work` while another thread runs `sync`, which mostly waits for the disk.
pub(crate) fn while_syncing<T>(
    sync: impl FnOnce() -> io::Result<()> + Send,
    work: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    let (syncing, done) = thread::scope(|scope| {
        let (syncing, done) = (scope.spawn(sync), work());
        (syncing.join(), done)
    });
    done.and_then(|done| {
        syncing.map_err(|_| io::Error::other("a thread that syncs panicked"))?.map(|()| done)
    })
}
