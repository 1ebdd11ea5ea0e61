//! File for `--audit-file`: one JSON object in a line for each event of the node's audit log (docs/guides/users.md).
//!
//! A thread of its own writes the lines. If it cannot keep up, requests wait for it. Lines that the disk refuses are
//! lost, which the next line tells. The file may be renamed at any time: the thread then creates a new one.

mod line;
mod repeats;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use kv_server::audit::{AuditLog, Event};
use rpc_core::runtime::{BoxFuture, Runtime};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use self::repeats::{Folded, Repeats};
use crate::process::exit::Exit;

/// Open file.
pub(crate) struct AuditFile {
    sender: mpsc::Sender<Message>,
    repeats: Mutex<Repeats>,
}

enum Message {
    Line(String),
    /// Answered when all earlier lines are written.
    Flush(oneshot::Sender<()>),
}

/// Maximum number of lines that wait to be written. Further requests wait for them.
const WAITING_MAX: usize = 256;
/// Size in bytes at which lines are written without waiting for more.
const WRITE_SIZE_FULL: usize = 1 << 20;
/// Time for which repeated denials share a line.
const FOLD_PERIOD: Duration = Duration::from_secs(10);
/// Time limit for the last lines at the end of the process.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

impl AuditFile {
    /// Opens the file, which is created if it is missing, and starts to write to it.
    pub(crate) fn open(path: PathBuf) -> Result<Arc<Self>, Exit> {
        let failed = |error| Exit::File { file: path.clone(), error };
        let mut output =
            Output { file: append(&path).map_err(failed)?, lost: 0, is_torn: false, path: path.clone() };
        let (sender, mut messages) = mpsc::channel(WAITING_MAX);
        let writing = move || {
            while let Some(message) = messages.blocking_recv() {
                match message {
                    Message::Line(mut lines) => {
                        // Whatever else waits goes with the same write.
                        let mut flush = None;
                        while flush.is_none()
                            && lines.len() < WRITE_SIZE_FULL
                            && let Ok(next) = messages.try_recv()
                        {
                            match next {
                                Message::Line(line) => lines += &line,
                                Message::Flush(done) => flush = Some(done),
                            }
                        }
                        output.write(&lines);
                        drop(flush);
                    }
                    Message::Flush(done) => drop(done),
                }
            }
        };
        thread::Builder::new().name("audit".to_owned()).spawn(writing).map_err(failed)?;
        Ok(Arc::new(Self { sender, repeats: Mutex::default() }))
    }

    /// Writes the lines of repeated denials after each period, as long as the runtime lives.
    pub(crate) fn fold_denials(self: &Arc<Self>, runtime: &Runtime) {
        let file = Arc::clone(self);
        let clock = runtime.clone();
        runtime.spawn("repeated denials", async move {
            loop {
                clock.sleep(FOLD_PERIOD).await;
                file.end_period().await;
            }
        });
    }

    async fn end_period(&self) {
        let folded = self.repeats().end_period();
        for Folded { last, count } in folded {
            // The thread only ends with the process.
            let _ =
                self.sender.send(Message::Line(format!("{}\n", line::of_event(&last, Some(count))))).await;
        }
    }

    fn repeats(&self) -> MutexGuard<'_, Repeats> {
        self.repeats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until all events are in the file.
    pub(crate) async fn flush(&self, runtime: &Runtime) {
        let (done, flushed) = oneshot::channel();
        let flush = async {
            self.end_period().await;
            if self.sender.send(Message::Flush(done)).await.is_ok() {
                let _ = flushed.await;
            }
        };
        if runtime.timeout(FLUSH_TIME_MAX, flush).await.is_err() {
            tracing::error!("the last events were not written to the audit file in time");
        }
    }
}

impl AuditLog for AuditFile {
    fn write(&self, event: Event) -> BoxFuture<()> {
        if self.repeats().fold(&event) {
            return Box::pin(async {});
        }
        let sender = self.sender.clone();
        let line = format!("{}\n", line::of_event(&event, None));
        // The thread only ends with the process.
        Box::pin(async move { drop(sender.send(Message::Line(line)).await) })
    }
}

/// File as the thread sees it.
struct Output {
    path: PathBuf,
    file: File,
    /// Number of lines that were not written since the last one that was.
    lost: usize,
    /// The file may end within a line.
    is_torn: bool,
}

impl Output {
    fn write(&mut self, lines: &str) {
        let text = match self.lost {
            0 => lines.to_owned(),
            lost => format!("{}\n{lines}", json!({ "event": "lost", "count": lost })),
        };
        let written = self.follow().and_then(|()| {
            let begin = if self.is_torn { "\n" } else { "" };
            self.is_torn = true;
            self.file.write_all(format!("{begin}{text}").as_bytes())
        });
        match written {
            Ok(()) => (self.lost, self.is_torn) = (0, false),
            Err(error) => {
                if self.lost == 0 {
                    tracing::error!(file = %self.path.display(), %error, "events of the audit log are lost");
                }
                self.lost += lines.lines().count();
            }
        }
    }

    /// Opens the file anew if it was renamed or removed.
    fn follow(&mut self) -> io::Result<()> {
        let open = self.file.metadata()?;
        let is_same =
            fs::metadata(&self.path).is_ok_and(|it| (it.dev(), it.ino()) == (open.dev(), open.ino()));
        if !is_same {
            self.file = append(&self.path)?;
            self.is_torn = false;
        }
        Ok(())
    }
}

/// Opens a file to append to it. Others may not read a new one, because it has names and keys.
fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_renamed_file_is_replaced_and_lost_lines_are_counted() {
        let folder = tempfile::tempdir().unwrap();
        let (path, old) = (folder.path().join("log/audit"), folder.path().join("log/old"));
        fs::create_dir(folder.path().join("log")).unwrap();
        let mut output = Output { file: append(&path).unwrap(), lost: 0, is_torn: false, path: path.clone() };
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        output.write("1\n");
        fs::rename(&path, &old).unwrap();
        output.write("2\n");
        let text = |path: &Path| fs::read_to_string(path).unwrap();
        assert_eq!((text(&old), text(&path)), ("1\n".to_owned(), "2\n".to_owned()));
        // Without its folder, the file cannot be created again.
        fs::rename(folder.path().join("log"), folder.path().join("away")).unwrap();
        output.write("3\n4\n");
        output.write("5\n");
        fs::rename(folder.path().join("away"), folder.path().join("log")).unwrap();
        output.write("6\n");
        assert_eq!(text(&path), "2\n{\"count\":3,\"event\":\"lost\"}\n6\n");
    }
}
