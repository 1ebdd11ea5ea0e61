//! Implementation for macOS and other Unix systems. `linux.rs` describes each item.

use std::fs::File;
use std::num::NonZeroU64;

use rustix::fs::{FallocateFlags, fallocate, fstat};
use rustix::io::{Errno, Result};

pub(crate) const SYNC_REPEATS_ERRORS: bool = false;

pub(crate) fn allocate(file: &File, size: u64) -> Result<()> {
    // On macOS, rustix calls `F_PREALLOCATE` and then `ftruncate`, which would cut off the end of a longer file.
    if fstat(file)?.st_size.cast_unsigned() >= size {
        return Ok(());
    }

    match fallocate(file, FallocateFlags::empty(), 0, size) {
        // These are two numbers on macOS.
        Err(Errno::NOTSUP) => Err(Errno::OPNOTSUPP),
        allocated => allocated,
    }
}

/// Does nothing: macOS drops cached pages only through a memory map, which needs unsafe code. So the scrubber finds damage
/// only after the kernel has evicted the page. A renewal does not depend on this call, because it writes new files.
pub(crate) const fn drop_cache(_file: &File, _offset: u64, _size: Option<NonZeroU64>) -> Result<()> {
    Ok(())
}
