//! Implementation for macOS and other Unix systems. `linux.rs` describes each item.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// `sync` may return before the writes are done, and reports no error. So each file is passed to the disk by itself, and
/// one `F_FULLFSYNC` at the end flushes the cache of the disk for all of them.
#[expect(clippy::disallowed_methods, reason = "the last sync makes the plain ones durable")]
pub(crate) fn sync_files(path: &Path, folder: &File) -> io::Result<()> {
    let mut unsynced = vec![path.to_owned()];
    while let Some(path) = unsynced.pop() {
        let file = File::open(&path)?;
        rustix::fs::fsync(&file)?;
        if file.metadata()?.is_dir() {
            for entry in fs::read_dir(&path)? {
                unsynced.push(entry?.path());
            }
        }
    }
    folder.sync_all()
}

/// kqueue reports that as a change of the readiness for writing, and not as an error.
pub(crate) async fn reader_closed(pipe: &Sender) -> io::Result<()> {
    while !pipe.ready(Interest::WRITABLE).await?.is_write_closed() {
        // Clears the readiness, so that the next call waits for a change.
        let _ = pipe.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
    }
    Ok(())
}
