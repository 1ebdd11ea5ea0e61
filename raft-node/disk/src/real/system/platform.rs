//! Allocation, the page cache and errors of syncs, which differ between operating systems.
//!
//! Syncs themselves need nothing here: on macOS, `File::sync_all` and `File::sync_data` are `F_FULLFSYNC`, and fail if the
//! file system lacks it. The plain `fsync` of rustix would leave the data in the cache of the disk, so clippy refuses it.

mod linux;

pub(crate) use self::linux::*;
