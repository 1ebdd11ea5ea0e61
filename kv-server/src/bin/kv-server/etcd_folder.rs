//! Data folders of etcd. A node that started in one would serve an empty store, which clients such as Kubernetes
//! take for a new cluster. Only `takeover` reads them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use raft_node::disk::real::aside::TAKEOVER_RECORD;

use crate::exit::Exit;
use crate::member_mark::{self, DATABASE};

/// Refuses a folder that has the data of etcd, and none of a node.
pub(crate) fn refuse(folder: &Path) -> Result<(), Exit> {
    let Some(database) = database_in(folder) else { return Ok(()) };
    if folder.join("sled").is_dir() {
        // An earlier version may have started here, and clients may have written since.
        if !has_arrived(folder) && !folder.join(TAKEOVER_RECORD).exists() {
            tracing::warn!(database = %database.display(), "the data folder also has data of etcd, which is not served");
        }
        return Ok(());
    }
    Err(Exit::Folder { folder: folder.to_owned(), error: io::Error::other(ADVICE) })
}

/// Returns the path of etcd's database if `folder` is a data folder of etcd, the folder `member` in one, or the
/// folder around one, as `/var/lib/etcd` is around `default`.
fn database_in(folder: &Path) -> Option<PathBuf> {
    let is_in_use = |entry: &fs::DirEntry| !entry.file_name().to_string_lossy().starts_with("set-aside");
    let inside =
        fs::read_dir(folder).ok()?.flatten().filter(is_in_use).map(|entry| entry.path().join("member"));
    let mut members = [folder.join("member"), folder.to_owned()].into_iter().chain(inside);
    Some(members.find(|member| has_data(member))?.join(DATABASE))
}

/// Returns whether a folder `member` has data of etcd.
pub(crate) fn has_data(member: &Path) -> bool {
    // The write-ahead log may be elsewhere, and is all that is left if the database was removed.
    let database = member.join(DATABASE);
    database.is_file() && !member_mark::is_stand_in(&database) || has_log(member) || is_closed(member)
}

/// Returns whether data of etcd was put into a node's folder after the node had begun there.
pub(crate) fn has_arrived(folder: &Path) -> bool {
    let member = folder.join("member");
    // Without a record of `member/`, only the times of the files tell.
    let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    let is_newer = || modified(&member) > modified(&folder.join("files/identity"));
    has_data(&member) && (member_mark::is_recorded(folder) || is_newer())
}

fn has_log(member: &Path) -> bool {
    let is_log = |entry: fs::DirEntry| entry.path().extension().is_some_and(|extension| extension == "wal");
    fs::read_dir(member.join("wal")).is_ok_and(|entries| entries.flatten().any(is_log))
}

/// Returns whether this is a folder `member` of another user. etcd lets only its own user look inside.
fn is_closed(member: &Path) -> bool {
    let is_denied = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    member.ends_with("member") && member.is_dir() && fs::read_dir(member).is_err_and(is_denied)
}

const ADVICE: &str = "it has the data of etcd. `kv-server etcd` with etcd's own flags takes that over, if --data-dir is the \
                      folder that has member/. Otherwise run etcd, and type `etcdctl snapshot save FILE`, then \
                      `kv-server restore FILE --id N --members LIST --data NEW`. If etcd no longer starts, FILE can be \
                      member/snap/db";
