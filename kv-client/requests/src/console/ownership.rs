//! Owners of the files that a command writes.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown, lchown};
use std::path::Path;

/// Variable with the directories, separated by colons.
const VARIABLE: &str = "KV_CHOWN_DIRS";

/// Gives `file` the owner, group and mode of the file that it replaces, so that the same users can read it.
///
/// # Errors
/// Fails if this user is not allowed to give a file to that owner or group.
pub fn inherit(file: &File, replaced: &fs::Metadata) -> io::Result<()> {
    // The owner comes first, because a change of it clears the set-user-ID bit.
    fchown(file, Some(replaced.uid()), Some(replaced.gid())).map_err(|error| {
        let owner = format!("{}:{}", replaced.uid(), replaced.gid());
        io::Error::new(error.kind(), format!("cannot keep its owner and group, {owner}: {error}"))
    })?;
    file.set_permissions(replaced.permissions())
}

/// Gives root's files in the directories that the environment names to the owner of each directory.
///
/// Compose cannot tell a container who has started it. So `cli` runs as root, who can write into a directory of any user and
/// read the cluster's key, and hands its files over when it ends. What a killed command has left follows with the next.
pub fn hand_over_files() {
    let Some(directories) = std::env::var_os(VARIABLE) else { return };
    for directory in std::env::split_paths(&directories) {
        // Under Docker Desktop and rootless engines, root is the user already.
        if let Ok(owner) = fs::metadata(&directory)
            && owner.uid() != 0
        {
            hand_over(&directory, &owner);
        }
    }
}

/// Follows no links. A failure is ignored: the command has done its work, and the file is still there.
fn hand_over(directory: &Path, owner: &fs::Metadata) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(file) = entry.metadata() else { continue };
        if file.is_dir() {
            hand_over(&entry.path(), owner);
        }
        if file.uid() == 0 {
            let _ = lchown(entry.path(), Some(owner.uid()), Some(owner.gid()));
        }
    }
}
