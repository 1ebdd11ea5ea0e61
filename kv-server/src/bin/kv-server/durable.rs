//! Small files beside a node's data, which a power cut leaves as they were or as they should be.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Creates or replaces a file that only its owner can read.
pub(crate) fn write(file: &Path, text: &str) -> io::Result<()> {
    let temporary = file.with_extension("new");
    let mut written = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    written.write_all(text.as_bytes())?;
    written.sync_all()?;
    fs::rename(temporary, file)?;
    sync_folder_of(file)
}

/// Removes a file, if it exists.
pub(crate) fn remove(file: &Path) -> io::Result<()> {
    if file.symlink_metadata().is_err() {
        return Ok(());
    }
    fs::remove_file(file)?;
    sync_folder_of(file)
}

fn sync_folder_of(file: &Path) -> io::Result<()> {
    file.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}
