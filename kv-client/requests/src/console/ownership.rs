//! Gives the files that a container has written as root to the owner of the directory that is mounted there.
//!
//! Compose cannot tell a container who has started it. So `cli` runs as root, who can write into a directory of any user and
//! read the cluster's key, and hands its files over when it ends.

use std::fs;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

/// Variable with the directories, separated by colons.
const VARIABLE: &str = "KV_CHOWN_DIRS";

/// Hands over root's files in the directories that the environment names. What a killed command has left follows with the next.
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
