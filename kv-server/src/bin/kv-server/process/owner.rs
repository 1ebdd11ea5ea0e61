//! Lets root work in the data folder of another user, and leave it usable for that user.
//!
//! The process takes the owner's effective ids, so each file is the owner's from its creation on. Nothing has to be
//! repaired at the end, which a failure, a signal or a power cut could prevent. The process can still read the files of
//! root, such as snapshots and certificates. That needs the capabilities of Linux, so other systems refuse such a folder.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use kv_client::shell::quote;
use raft_node::disk::real::OpenError;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::{geteuid, getgid, getuid};

use crate::platform::{take_ids, write_only_as_owner};

/// Acts as the owner of the data folder from now on, if this process is root's. For a folder that does not exist, that is
/// the owner of the nearest one above it.
///
/// Linux keeps the ids for each thread, so this call must precede the start of all threads that write to the folder.
///
/// # Errors
/// Fails if the folder has a link through which root would write where the owner is not allowed to.
pub(crate) fn act_for(folder: &Path) -> Result<(), OpenError> {
    act_for_with_all_rights(folder)?;

    let is_roots = |path: &Path| {
        !path.ends_with("lost+found") && path.symlink_metadata().is_ok_and(|file| file.uid() == 0)
    };
    let needs_root = !folder.exists() || find(folder, &is_roots).is_some();
    if has_taken_ids() && !needs_root {
        // The kernel then also stops a write through a link that appears later.
        write_only_as_owner().map_err(|error| OpenError::Unusable { folder: folder.to_owned(), error })?;
    }
    Ok(())
}

/// As [`act_for`], but the process can still write the files of root, such as the log or the backups of a node.
pub(crate) fn act_for_with_all_rights(folder: &Path) -> Result<(), OpenError> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let Some(owned) = proof_of_owner(folder) else { return Ok(()) };
    let refused = |error| OpenError::Unusable { folder: folder.to_owned(), error };

    if let Some(link) = find(folder, &is_foreign_link) {
        return Err(refused(io::Error::other(format!(
            "{} is a link to a file that is not its owner's, and root does not follow it: remove it, or run this \
             command as user {}",
            link.display(),
            owned.uid()
        ))));
    }
    take_ids(&owned).map_err(refused)
}

/// Lets a command that starts this program again begin with the ids that this process began with.
pub(crate) fn restore_ids(command: &mut Command) {
    if has_taken_ids() {
        command.uid(0).gid(getgid().as_raw());
    }
}

/// Names a file in `folder` that this process is not allowed to use, and says what helps.
pub(crate) fn explain_denial(folder: &Path) -> Option<String> {
    // A mistyped path, such as /var/lib, must not get the advice to change all that is in it.
    let is_other_folder = DATA.iter().all(|name| folder.join(name).try_exists().is_ok_and(|exists| !exists));
    if is_other_folder {
        return explain_empty(folder);
    }

    let path = find(folder, &is_denied)?;
    let owner = path.metadata().ok()?.uid();
    let user = geteuid().as_raw();
    let whole = quote(&path::absolute(folder).ok()?.display().to_string());
    let path = path.display();
    if owner == user {
        return Some(format!("The mode of {path} shuts its owner out. Run: chmod -R u+rwX {whole}"));
    }
    Some(format!(
        "{path} belongs to user {owner}. If the node runs as user {user}, run as root: chown -R {user} {whole}"
    ))
}

/// Says who must own an empty folder of another user, such as the one that Docker creates for a bind mount.
fn explain_empty(folder: &Path) -> Option<String> {
    let is_empty = fs::read_dir(folder).ok()?.flatten().all(|entry| entry.file_name() == "lost+found");
    let owner = folder.metadata().ok()?.uid();
    let user = geteuid().as_raw();
    if !is_empty || owner == user {
        return None;
    }

    let whole = quote(&path::absolute(folder).ok()?.display().to_string());
    Some(format!(
        "It belongs to user {owner}, but this process runs as user {user}. Run as root, for a bind mount with the path \
         on the host: chown {user} {whole}"
    ))
}

/// Returns the metadata of a file that has the ids of the folder's user; `None` if that user is root.
fn proof_of_owner(folder: &Path) -> Option<Metadata> {
    // The data tells best who runs the node. The top of a volume is often root's although the node is not, and the folder
    // of a static pod may be another user's although the node is root.
    let data = DATA.map(|name| folder.join(name));
    let whole = path::absolute(folder).ok()?;
    let mut candidates = data.iter().map(PathBuf::as_path).chain(whole.ancestors());
    let nearest = candidates.find(|path| path.symlink_metadata().is_ok())?;

    // A link counts for the user who has made it. Only root's link counts for its target.
    [nearest.symlink_metadata(), nearest.metadata()].into_iter().flatten().find(|found| found.uid() != 0)
}

fn has_taken_ids() -> bool {
    getuid().is_root() && !geteuid().is_root()
}

/// Returns whether `path` is a link of an ordinary user to anything but an existing file of that user.
fn is_foreign_link(path: &Path) -> bool {
    let Ok(link) = path.symlink_metadata() else { return false };
    link.is_symlink() && link.uid() != 0 && !path.metadata().is_ok_and(|target| target.uid() == link.uid())
}

fn is_denied(path: &Path) -> bool {
    let mut needed = Access::READ_OK | Access::WRITE_OK;
    needed.set(Access::EXEC_OK, path.is_dir());
    !path.ends_with("lost+found") && accessat(CWD, path, needed, AtFlags::EACCESS) == Err(Errno::ACCESS)
}

/// Returns the first wanted path of `folder` and its content, level by level. Skips folders that cannot be read.
fn find(folder: &Path, is_wanted: &dyn Fn(&Path) -> bool) -> Option<PathBuf> {
    let mut level = vec![folder.to_owned()];
    for _ in 0..=DEPTH_MAX {
        let mut below = Vec::new();
        for path in level {
            if is_wanted(&path) {
                return Some(path);
            }
            if let Ok(entries) = fs::read_dir(&path) {
                below.extend(entries.flatten().map(|entry| entry.path()));
            }
        }
        level = below;
    }
    None
}

/// Subfolders with the data of a node, and with that of etcd.
const DATA: [&str; 2] = ["sled", "member"];
/// Depth of the deepest files of a node, such as `set-aside-1/member/snap/db`. It also ends a cycle of links.
const DEPTH_MAX: usize = 4;
