//! Implementation for Linux, macOS and other Unix systems.

use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use crate::text_file::is_private;

/// Creates a file that only its owner can read and write. Fails if it exists.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

/// Gives `file` the owner and the permissions of `model`.
pub(crate) fn copy_access(model: &Metadata, file: &File) -> io::Result<()> {
    fchown(file, Some(model.uid()), Some(model.gid()))?;
    file.set_permissions(model.permissions())
}

/// Returns the mode of a file if other users can read it.
pub(crate) fn exposing_mode(file: &Metadata) -> Option<u32> {
    let mode = file.mode() & 0o777;
    (!is_private(mode, file.uid())).then_some(mode)
}

/// Makes the names in `folder` durable.
pub(crate) fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
