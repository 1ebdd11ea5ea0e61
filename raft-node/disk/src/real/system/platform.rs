//! Allocation, the page cache and errors of syncs, which differ between operating systems.
//!
//! Syncs themselves need nothing here: on macOS, `File::sync_all` and `File::sync_data` are `F_FULLFSYNC`, and fail if the
//! file system lacks it. The plain `fsync` of rustix would leave the data in the cache of the disk, so clippy refuses it.

#[cfg(all(target_os = "linux", not(kv_portable)))]
mod linux;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
mod portable;

#[cfg(all(target_os = "linux", not(kv_portable)))]
pub(crate) use self::linux::*;
#[cfg(not(all(target_os = "linux", not(kv_portable))))]
pub(crate) use self::portable::*;
