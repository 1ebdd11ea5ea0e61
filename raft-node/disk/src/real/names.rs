//! Names in a data folder that the storage shares with the program around it. They are internal, and may change.

use super::database::renewal;
use super::journal::{journal_files, mark};
use super::system::{ballast, lock};

/// Folder with the identity and the snapshots.
pub const FILES: &str = "files";
/// Lock of the data folder.
pub const LOCK: &str = lock::FILE;
/// Space that is kept for a start on a full disk.
pub const BALLAST: &str = ballast::FILE;
/// File beside a storage whose creation is not complete.
pub const UNFINISHED: &str = "UNFINISHED";
/// Folder into which a storage is moving. The part that is left behind must not be opened.
pub const MOVING: &str = "set-aside.tmp";
/// File in an otherwise empty folder whose node gets its data from a restored member.
pub const AWAITS_RESTORE: &str = "AWAITS-RESTORE";
/// Folder that a new file system has at its top. It belongs to `fsck`.
pub const LOST_AND_FOUND: &str = "lost+found";

const ASIDE_PREFIX: &str = "set-aside-";

/// Returns the name `set-aside-N`.
pub fn aside(number: u32) -> String {
    format!("{ASIDE_PREFIX}{number}")
}

/// Returns the `N` of a name `set-aside-N`.
pub fn aside_number(name: &str) -> Option<u32> {
    name.strip_prefix(ASIDE_PREFIX)?.parse().ok()
}

/// Returns whether a name in a data folder has the log or the state of a node.
pub fn is_storage(name: &str) -> bool {
    [FILES, "sled", renewal::FOLDER, mark::FILE].contains(&name) || name.starts_with(journal_files::PREFIX)
}
