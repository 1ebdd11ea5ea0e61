//! Implementation for macOS and other Unix systems. `linux.rs` describes each item.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use rustix::io::{FdFlags, dup2, fcntl_setfd};

/// A child that another thread starts between the two calls inherits the descriptor, and holds sled's lock until it ends.
pub(crate) fn redirect(descriptor: &mut OwnedFd, file: &File) -> io::Result<()> {
    dup2(file, descriptor)?;
    Ok(fcntl_setfd(descriptor, FdFlags::CLOEXEC)?)
}
