//! Implementation for macOS and other Unix systems. `linux.rs` describes each item.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

pub(crate) fn write_only_as_owner() -> io::Result<()> {
    Ok(())
}

/// Refuses. With the owner's ids the process could not read the files of root, and with root's it would leave files that the
/// owner cannot use.
pub(crate) fn take_ids(owned: &Metadata) -> io::Result<()> {
    let user = owned.uid();
    Err(io::Error::other(format!(
        "it belongs to user {user}, and root can act for another user only on Linux: run this command as user {user}"
    )))
}

pub(crate) fn socket_address(name: &OsStr) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(name)
}

pub(crate) fn path_until_removed(_folder: &File) -> Option<PathBuf> {
    None
}

/// The error for a stream differs between systems, so the type of the file decides.
pub(crate) fn sync_unless_stream(file: &File) -> io::Result<()> {
    if file.metadata()?.is_file() { file.sync_data() } else { Ok(()) }
}

pub(crate) fn is_on_overlay(_folder: &Path) -> bool {
    false
}
