//! Moves the content of a damaged data folder aside, so that nothing is lost and the node can start empty.
//!
//! The whole folder is renamed if possible. Otherwise its content moves to a new folder inside it: a mount
//! point cannot be renamed, nor can a folder in a read-only one.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::folder::names::{BALLAST, FILES, LOCK, LOST_AND_FOUND};

/// Moves the content of `folder` aside. Returns its new path.
///
/// # Errors
/// Fails if the disk fails.
pub fn set_aside(folder: &Path) -> io::Result<PathBuf> {
    let beside = free_name(|suffix| {
        let mut name = folder.as_os_str().to_owned();
        name.push(suffix);
        PathBuf::from(name)
    });
    // A symbolic link is not renamed: its target would stay in use, and the new folder would be on another
    // disk.
    if !fs::symlink_metadata(folder)?.is_symlink() && fs::rename(folder, &beside).is_ok() {
        let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty());
        sync(parent.unwrap_or_else(|| Path::new(".")))?;
        return Ok(beside);
    }
    set_aside_inside(folder)
}

/// Moves the content to a new folder inside. The identity moves first, and durably: after a power cut, a
/// folder without it is refused. A folder with an identity but without votes would look like that of a node
/// that has never voted.
fn set_aside_inside(folder: &Path) -> io::Result<PathBuf> {
    let inside = free_name(|suffix| folder.join(&suffix[1..]));
    fs::create_dir(&inside)?;
    sync(folder)?;
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        let stays =
            STAYS.iter().any(|stays| name == *stays) || name.to_string_lossy().starts_with(&ASIDE[1..]);
        if !stays {
            names.push(name);
        }
    }
    names.sort_unstable_by_key(|name| (name != IDENTITY, name.clone()));
    for name in names {
        fs::rename(folder.join(&name), inside.join(&name))?;
        if name == IDENTITY {
            sync(&inside)?;
            sync(folder)?;
        }
    }
    sync(&inside)?;
    sync(folder)?;
    Ok(inside)
}

/// Returns the first free name of `.damaged`, `.damaged-2` and so on.
fn free_name(named: impl Fn(&str) -> PathBuf) -> PathBuf {
    let numbered = (2..).map(|number: u64| format!("{ASIDE}-{number}"));
    let mut names = std::iter::once(ASIDE.to_owned()).chain(numbered).map(|suffix| named(&suffix));
    names.find(|name| !name.exists()).unwrap_or_else(|| named(ASIDE))
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

const ASIDE: &str = ".damaged";
/// Folder with the identity of the node.
const IDENTITY: &str = FILES;
/// Names that do not belong to the data: the lock of the folder, the space reserved for a full disk, and the
/// folder that a file system creates at its root.
const STAYS: [&str; 3] = [LOCK, BALLAST, LOST_AND_FOUND];

#[cfg(test)]
mod tests {
    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort_unstable();
        names
    }

    fn fill(folder: &Path) {
        for name in ["files", "sled", "lost+found"] {
            fs::create_dir_all(folder.join(name)).unwrap();
        }
        for name in ["files/identity", "SYNCED", "LOCK"] {
            fs::write(folder.join(name), "x").unwrap();
        }
    }

    #[test]
    fn a_folder_is_renamed_and_a_link_to_one_is_not() {
        let place = tempfile::tempdir().unwrap();
        let (data, link) = (place.path().join("data"), place.path().join("link"));
        fill(&data);
        std::os::unix::fs::symlink(&data, &link).unwrap();
        assert_eq!(set_aside(&link).unwrap(), link.join("damaged"));
        assert_eq!(names(&data), ["LOCK", "damaged", "lost+found"]);
        assert_eq!(set_aside(&data).unwrap(), place.path().join("data.damaged"));
        assert_eq!(names(place.path()), ["data.damaged", "link"]);
    }

    #[test]
    fn what_cannot_be_renamed_is_emptied_into_a_folder_inside() {
        let place = tempfile::tempdir().unwrap();
        fill(place.path());
        assert_eq!(set_aside_inside(place.path()).unwrap(), place.path().join("damaged"));
        assert_eq!(names(place.path()), ["LOCK", "damaged", "lost+found"]);
        assert_eq!(names(&place.path().join("damaged")), ["SYNCED", "files", "sled"]);
        fill(place.path());
        assert_eq!(set_aside_inside(place.path()).unwrap(), place.path().join("damaged-2"));
        assert_eq!(names(place.path()), ["LOCK", "damaged", "damaged-2", "lost+found"]);
    }
}
