//! Ballast file: space that is allocated in advance, so that a node can be started on a full disk.
//!
//! Opening the database needs space: sled writes a snapshot, and after a failed write the node must restart
//! before it can free any. If there is too little space, the ballast is removed. The first start with enough
//! space creates it again.

use std::fs;
use std::io;
use std::path::Path;

use super::folder::private;
use super::{platform, sizes};
use crate::Space;

/// Name of the ballast file.
pub(crate) const FILE: &str = "BALLAST";

/// Creates the ballast if it does not exist and leaves the reserve untouched. Returns the number of bytes
/// that are still missing. They must stay free while the node runs, since otherwise a disk that fills up a
/// second time could not be opened.
pub(crate) fn keep(folder: &Path, space: Space) -> u64 {
    let (path, size) = (folder.join(FILE), sizes::start(space));
    if path.exists() {
        return 0;
    }
    if space.free < space.reserve() + size {
        return size;
    }
    let taken = private().open(&path).and_then(|file| Ok(platform::allocate(&file, size)?));
    if let Err(error) = taken {
        tracing::warn!(file = %path.display(), %error, "no ballast: a full disk may be too full to be opened");
        // A file without allocated space would be useless.
        let _ = fs::remove_file(&path);
        return size;
    }
    0
}

/// Returns the size of the ballast in bytes; 0 if there is none.
pub(crate) fn size(folder: &Path) -> u64 {
    folder.join(FILE).metadata().map_or(0, |file| file.len())
}

/// Removes the ballast.
pub(crate) fn drop(folder: &Path) -> io::Result<()> {
    match fs::remove_file(folder.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => {
            tracing::warn!(folder = %folder.display(), "the disk is full: the ballast was dropped");
            removed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_ballast_lacks_stays_free() {
        const SIZE: u64 = 40 << 20;
        let folder = tempfile::tempdir().unwrap();
        let space = |free| Space { free, total: 10 * SIZE };
        let taken = || folder.path().join(FILE).exists();
        assert_eq!((keep(folder.path(), space(2 * SIZE - 1)), taken()), (SIZE, false));
        assert_eq!((keep(folder.path(), space(2 * SIZE)), taken()), (0, true));
        assert_eq!(keep(folder.path(), space(0)), 0);
        drop(folder.path()).unwrap();
        assert_eq!((keep(folder.path(), space(0)), taken()), (SIZE, false));
    }
}
