//! Reader of stdout. Commands that wait for a long time end with it, as `watch | grep -m 1` needs it: without
//! another line to write, they would not notice its end.

use std::future::pending;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};

use rustix::fs::{FileType, fstat};
use tokio::net::unix::pipe::Sender;

use super::platform::reader_closed;

/// Waits until the reader of stdout has closed its pipe. Never completes if stdout is not a pipe.
pub(crate) async fn end() {
    // A pipe may stay in blocking mode, since nothing is written through this value.
    if let Some(pipe) = stdout_pipe().and_then(|pipe| Sender::from_owned_fd_unchecked(pipe).ok())
        && reader_closed(&pipe).await.is_ok()
    {
        return;
    }
    pending().await
}

fn stdout_pipe() -> Option<OwnedFd> {
    let stdout = io::stdout();
    let is_pipe = FileType::from_raw_mode(fstat(stdout.as_fd()).ok()?.st_mode).is_fifo();
    if is_pipe { stdout.as_fd().try_clone_to_owned().ok() } else { None }
}
