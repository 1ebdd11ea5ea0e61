//! Implementation for Windows. `unix.rs` describes each item.
//!
//! A file inherits the access control list of its folder. The standard library can neither read nor change that list.

use std::fs::{File, Metadata};
use std::io;
use std::path::Path;

pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    File::create_new(path)
}

pub(crate) fn copy_access(model: &Metadata, file: &File) -> io::Result<()> {
    file.set_permissions(model.permissions())
}

pub(crate) const fn exposing_mode(_file: &Metadata) -> Option<u32> {
    None
}

/// A folder cannot be opened as a file. So a crash soon after a rename may bring the earlier file back.
pub(crate) const fn sync_folder(_folder: &Path) -> io::Result<()> {
    Ok(())
}
