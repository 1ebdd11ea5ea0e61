//! Implementation for Linux.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::SocketAddr;
use std::path::{self, Path, PathBuf};

use rustix::fs::{FsWord, statfs};
use rustix::io::Errno;
use rustix::process::{Gid, Uid, parent_process_death_signal, set_parent_process_death_signal};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities, set_thread_res_gid, set_thread_res_uid};

/// Gives up the right to write the files of root, after [`take_ids`].
pub(crate) fn write_only_as_owner() -> io::Result<()> {
    let mut rights = capabilities(None)?;
    // Without this capability, as in Docker, the right to read every file is part of the right to write it.
    if rights.effective.contains(CapabilitySet::DAC_READ_SEARCH) {
        rights.effective = CapabilitySet::DAC_READ_SEARCH;
        set_capabilities(None, rights)?;
    }
    Ok(())
}

/// Gives this thread the effective ids of the owner of a file. It keeps the rights of root.
pub(crate) fn take_ids(owned: &Metadata) -> io::Result<()> {
    let rights = capabilities(None)?;
    // In a container without these, root is an ordinary user, and would lose the access to its own files.
    if !rights.effective.contains(CapabilitySet::SETUID | CapabilitySet::SETGID | CapabilitySet::DAC_OVERRIDE)
    {
        return Ok(());
    }
    let death_signal = parent_process_death_signal()?;

    let changed = set_thread_res_gid(None, Gid::from_raw(owned.gid()), None)
        .and_then(|()| set_thread_res_uid(None, Uid::from_raw(owned.uid()), None));
    match changed {
        // The owner has no id in this user namespace.
        Ok(()) | Err(Errno::INVAL) => {}
        Err(error) => return Err(error.into()),
    }

    // The kernel clears both when the user changes.
    set_capabilities(None, rights)?;
    Ok(set_parent_process_death_signal(death_signal)?)
}

/// Returns the address of a socket: a path, or `@` and an abstract name.
pub(crate) fn socket_address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(name),
    }
}

/// Returns a path of an open folder through which nothing can be created once the folder is removed; `None` without
/// `/proc`. Under its own name, sled would create the folder again after a signal has removed it.
pub(crate) fn path_until_removed(folder: &File) -> Option<PathBuf> {
    let path = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
    path.is_dir().then_some(path)
}

/// Syncs the data of a file, unless it is a pipe or a terminal, which cannot be synced.
pub(crate) fn sync_unless_stream(file: &File) -> io::Result<()> {
    match file.sync_data() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

/// Returns whether a folder is on an overlay, as the files of a container are outside its volumes. It need not exist yet.
pub(crate) fn is_on_overlay(folder: &Path) -> bool {
    const OVERLAYFS_SUPER_MAGIC: FsWord = 0x794c_7630;
    let folder = path::absolute(folder).unwrap_or_default();
    let file_system = folder.ancestors().find_map(|folder| statfs(folder).ok());
    file_system.is_some_and(|file_system| file_system.f_type == OVERLAYFS_SUPER_MAGIC)
}
