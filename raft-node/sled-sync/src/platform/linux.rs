//! Implementation for Linux.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use rustix::io::{DupFlags, dup3};

/// Makes `descriptor` refer to `file`, atomically. Child processes do not inherit it.
pub(crate) fn redirect(descriptor: &mut OwnedFd, file: &File) -> io::Result<()> {
    Ok(dup3(file, descriptor, DupFlags::CLOEXEC)?)
}
