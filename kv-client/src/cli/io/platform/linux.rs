//! Implementation for Linux.

use std::fs::File;
use std::io;
use std::path::Path;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// Syncs all files in a folder at once. A sync for each one would take hours for a million keys.
pub(crate) fn sync_files(_path: &Path, folder: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(folder)?)
}

/// Waits until the other end of a pipe is closed.
pub(crate) async fn reader_closed(pipe: &Sender) -> io::Result<()> {
    pipe.ready(Interest::ERROR).await.map(drop)
}
