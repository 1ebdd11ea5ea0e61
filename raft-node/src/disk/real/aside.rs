//! Sets the data of a node aside, into `set-aside-N` inside its folder, which may be the root of a volume.
//!
//! The files move to a temporary folder one by one, which gets its name last. After a power cut, the next process
//! completes the move, so no node ever runs with a part of its data. Files of other programs stay where they are.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::error::OpenError;
use super::folder::{create_private_folder, sync_new};
use super::lock::Lock;
use super::{ballast, journal_files, mark, renewal};

/// File in an otherwise empty folder whose node gets its data from a restored member.
pub const AWAITS_RESTORE: &str = "AWAITS-RESTORE";
/// Folder that has etcd's data, and that scripts delete or replace.
pub const MEMBER: &str = "member";
/// File that records what the node has put into [`MEMBER`].
pub const MEMBER_RECORD: &str = "MEMBER-MARK";
/// File that records a takeover of the data of etcd in [`MEMBER`]. While it exists, both stay in their places.
pub const TAKEOVER_RECORD: &str = "ETCD-TAKEOVER";

const PREFIX: &str = "set-aside-";
const UNFINISHED: &str = "set-aside.tmp";

/// Sets the data in `folder` aside, and returns its new path. That is a data folder too.
///
/// # Errors
/// Fails if a process uses the folder, or the disk fails.
pub fn set_aside(folder: &Path) -> Result<PathBuf, OpenError> {
    let _lock = Lock::take(folder)?;
    let moved = || {
        order(folder)?;
        move_data(folder)
    };
    moved().map_err(|error| OpenError::Unusable { folder: folder.to_owned(), error })
}

/// Begins a move, which the next process that opens `folder` completes.
///
/// # Errors
/// Fails if the disk fails.
pub fn order(folder: &Path) -> io::Result<()> {
    create_private_folder(&folder.join(UNFINISHED))?;
    sync_new(&[folder])
}

/// Checks that no process uses `folder`.
///
/// # Errors
/// As [`set_aside`].
pub fn check_unused(folder: &Path) -> Result<(), OpenError> {
    Lock::take(folder).map(drop)
}

/// Returns whether a move was interrupted. [`set_aside`] completes it.
pub fn is_unfinished(folder: &Path) -> bool {
    folder.join(UNFINISHED).exists()
}

/// Returns whether `folder` has anything to set aside.
pub fn has_data(folder: &Path) -> bool {
    let has_files = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .any(|entry| is_moved(folder, &entry.file_name()));
    has_files || is_unfinished(folder)
}

/// Returns the data that was set aside last.
pub fn newest(folder: &Path) -> Option<PathBuf> {
    Some(folder.join(format!("{PREFIX}{}", last_number(folder)?)))
}

/// Completes an interrupted move in a locked folder.
pub(super) fn finish(folder: &Path) -> io::Result<()> {
    if is_unfinished(folder) {
        move_data(folder)?;
    }
    Ok(())
}

/// Returns the `N` of a name `set-aside-N`.
pub(super) fn number_of(name: &OsStr) -> Option<u32> {
    name.to_str()?.strip_prefix(PREFIX)?.parse().ok()
}

fn last_number(folder: &Path) -> Option<u32> {
    fs::read_dir(folder).ok()?.flatten().filter_map(|entry| number_of(&entry.file_name())).max()
}

fn move_data(folder: &Path) -> io::Result<PathBuf> {
    let unfinished = folder.join(UNFINISHED);
    for entry in fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()? {
        if entry.file_name() == ballast::FILE {
            fs::remove_file(entry.path())?;
        } else if is_moved(folder, &entry.file_name()) {
            fs::rename(entry.path(), unfinished.join(entry.file_name()))?;
        }
    }
    sync_new(&[&unfinished, folder])?;

    let aside = folder.join(format!("{PREFIX}{}", last_number(folder).unwrap_or(0).saturating_add(1)));
    fs::rename(&unfinished, &aside)?;
    sync_new(&[folder])?;
    Ok(aside)
}

fn is_moved(folder: &Path, name: &OsStr) -> bool {
    let is_member = name == MEMBER && !folder.join(TAKEOVER_RECORD).exists();
    is_member || name == AWAITS_RESTORE || name == MEMBER_RECORD || is_storage(name)
}

/// Returns whether a name in a data folder has the log or the state of a node.
pub(super) fn is_storage(name: &OsStr) -> bool {
    let names = ["files", "sled", renewal::FOLDER, mark::FILE];
    name.to_str().is_some_and(|name| names.contains(&name) || name.starts_with(journal_files::PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::real::{NewFolder, open};

    #[test]
    fn data_is_moved_whole_even_if_that_was_interrupted() {
        let place = tempfile::tempdir().unwrap();
        let folder = place.path();
        let disk = open(folder).unwrap();
        disk.files.create("identity").unwrap();
        assert!(matches!(set_aside(folder), Err(OpenError::InUse { .. })));
        drop(disk);

        fs::create_dir(folder.join(UNFINISHED)).unwrap();
        fs::rename(folder.join("sled"), folder.join(UNFINISHED).join("sled")).unwrap();
        fs::write(folder.join("cluster.key"), "key").unwrap();
        assert!(open(folder).unwrap().files.list().unwrap().is_empty());
        assert_eq!(open(&newest(folder).unwrap()).unwrap().files.list().unwrap(), ["identity"]);

        assert_eq!(set_aside(folder).unwrap(), folder.join("set-aside-2"));
        fs::remove_file(folder.join("cluster.key")).expect("it has stayed");
        NewFolder::make(folder).expect("a restore may use the folder");
        assert!(folder.join("set-aside-1/files/identity").exists());
    }
}
