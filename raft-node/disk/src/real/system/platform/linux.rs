//! Implementation for Linux.

use std::fs::File;
use std::num::NonZeroU64;

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use rustix::io::Result;

/// True if a sync also reports the errors that syncs through other descriptors of the file have reported already.
pub(crate) const SYNC_REPEATS_ERRORS: bool = true;

/// Allocates space for the first `size` bytes of a file, and extends it if it is shorter.
///
/// # Errors
/// `OPNOTSUPP` if the file system cannot allocate in advance.
pub(crate) fn allocate(file: &File, size: u64) -> Result<()> {
    fallocate(file, FallocateFlags::empty(), 0, size)
}

/// Drops `size` bytes at `offset` from the kernel's cache; with `None`, all bytes from there on.
pub(crate) fn drop_cache(file: &File, offset: u64, size: Option<NonZeroU64>) -> Result<()> {
    fadvise(file, offset, size, Advice::DontNeed)
}
