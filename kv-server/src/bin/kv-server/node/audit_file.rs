//! File for `--audit-file`: one JSON object in a line for each event of the node's audit log (docs/guides/users.md).
//!
//! A thread of its own writes and syncs the lines, and each request waits for its line. Lines that the disk refuses are
//! lost, which the health and the next line tell. The file may be renamed at any time: the thread then creates a new one.

mod line;
mod repeats;

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use kv_server::audit::{AuditLog, Event, Fault, Record};
use parking_lot::Mutex;
use rpc_core::runtime::{BoxFuture, Instant, Runtime};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use self::repeats::{Folded, Repeats};
use crate::platform::sync_unless_stream;
use crate::process::exit::Exit;

/// Open file.
pub(crate) struct AuditFile {
    runtime: Runtime,
    sender: mpsc::Sender<Message>,
    progress: Arc<Mutex<Progress>>,
    repeats: Mutex<Repeats>,
}

struct Message {
    /// Any number of whole lines.
    lines: String,
    /// Dropped when they and all earlier ones are written.
    done: oneshot::Sender<()>,
}

/// State of the thread.
#[derive(Clone, Copy, Default)]
struct Progress {
    writing_since: Option<Instant>,
    /// The log has said that the present write is blocked.
    has_warned: bool,
    /// As [`Output::lost`].
    lost: usize,
}

/// Maximum number of messages that wait to be written. Further requests wait for them.
const WAITING_MAX: usize = 256;
/// Size in bytes at which lines are written without waiting for more.
const WRITE_SIZE_FULL: usize = 1 << 20;
/// Duration of a write from which on the file counts as blocked.
const BLOCKED_TIME: Duration = Duration::from_secs(2);
/// Time for which repeated denials share a line.
const FOLD_PERIOD: Duration = Duration::from_secs(10);
/// Time limit for the last lines at the end of the process.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

impl AuditFile {
    /// Opens the file, which is created if it is missing, and starts to write to it.
    pub(crate) fn open(runtime: &Runtime, path: PathBuf) -> Result<Arc<Self>, Exit> {
        let failed = |error| Exit::File { file: path.clone(), error };
        let output = Output::open(path.clone()).map_err(failed)?;
        let (sender, messages) = mpsc::channel(WAITING_MAX);
        let file =
            Self { runtime: runtime.clone(), sender, progress: Arc::default(), repeats: Mutex::default() };

        let clock = runtime.clone();
        let progress = Arc::clone(&file.progress);
        thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || output.run(messages, &clock, &progress))
            .map_err(failed)?;
        Ok(Arc::new(file))
    }

    /// Writes the lines of repeated denials after each period, as long as the runtime lives.
    pub(crate) fn fold_denials(self: &Arc<Self>) {
        let file = Arc::clone(self);
        self.runtime.spawn("repeated denials", async move {
            loop {
                file.runtime.sleep(FOLD_PERIOD).await;
                file.end_period().await;
            }
        });
    }

    /// Even without denials, this tries a failing file again, so that an idle node becomes healthy.
    async fn end_period(&self) {
        let folded = self.repeats.lock().end_period();
        self.append(folded.iter().map(|Folded { last, count }| line::of_event(last, Some(*count))).collect())
            .await;
    }

    /// Waits until all events are in the file.
    pub(crate) async fn flush(&self) {
        if self.runtime.timeout(FLUSH_TIME_MAX, self.end_period()).await.is_err() {
            tracing::error!("the last events were not written to the audit file in time");
        }
    }

    /// Adds lines, and waits until they are written or counted as lost.
    fn append(&self, lines: String) -> BoxFuture<()> {
        let sender = self.sender.clone();
        Box::pin(async move {
            let (done, written) = oneshot::channel();
            // The thread only ends with the process.
            let _ = sender.send(Message { lines, done }).await;
            let _ = written.await;
        })
    }
}

impl AuditLog for AuditFile {
    fn write(&self, event: Event) -> BoxFuture<()> {
        if self.repeats.lock().fold(&event) {
            return Box::pin(async {});
        }
        self.append(line::of_event(&event, None))
    }

    fn write_record(&self, record: Record) -> BoxFuture<()> {
        self.append(line::of_record(&record))
    }

    fn fault(&self) -> Option<Fault> {
        let mut progress = self.progress.lock();
        let Progress { writing_since, has_warned, lost } = *progress;
        match writing_since.map(|since| self.runtime.now() - since) {
            Some(time) if time >= BLOCKED_TIME => {
                if !has_warned {
                    progress.has_warned = true;
                    tracing::error!("the audit file is blocked, so this node refuses changes");
                }
                Some(Fault::Blocked(time))
            }
            _ => (lost > 0).then_some(Fault::Failing(lost as u64)),
        }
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
    fn open(path: PathBuf) -> io::Result<Self> {
        // The node may be allowed to write the file, but not to read it.
        Ok(Self { file: append(&path)?, lost: 0, is_torn: ends_within_line(&path).unwrap_or(false), path })
    }

    fn run(mut self, mut messages: mpsc::Receiver<Message>, clock: &Runtime, progress: &Mutex<Progress>) {
        while let Some(Message { mut lines, done }) = messages.blocking_recv() {
            // Whatever else waits shares the write and the sync.
            let mut waiting = vec![done];
            while lines.len() < WRITE_SIZE_FULL
                && let Ok(next) = messages.try_recv()
            {
                lines += &next.lines;
                waiting.push(next.done);
            }

            progress.lock().writing_since = Some(clock.now());
            self.write(&lines);
            *progress.lock() = Progress { writing_since: None, has_warned: false, lost: self.lost };
            drop(waiting);
        }
    }

    fn write(&mut self, lines: &str) {
        let text = match self.lost {
            0 if lines.is_empty() => return,
            0 => lines.to_owned(),
            lost => format!("{}\n{lines}", json!({ "event": "lost", "count": lost })),
        };
        match self.write_durably(&text) {
            Ok(()) => self.lost = 0,
            Err(error) => {
                if self.lost == 0 {
                    tracing::error!(file = %self.path.display(), %error, "events of the audit log are lost");
                }
                self.lost += lines.lines().count();
            }
        }
    }

    fn write_durably(&mut self, text: &str) -> io::Result<()> {
        self.follow()?;
        let begin = if self.is_torn { "\n" } else { "" };
        self.is_torn = true;
        self.file.write_all(format!("{begin}{text}").as_bytes())?;
        self.is_torn = false;

        sync_unless_stream(&self.file)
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

/// Returns whether a crash has left a part of a line at the end of a file.
fn ends_within_line(path: &Path) -> io::Result<bool> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() == 0 {
        return Ok(false);
    }
    let mut last = [0];
    File::open(path)?.read_exact_at(&mut last, metadata.len() - 1)?;
    Ok(last != *b"\n")
}

/// Opens a file to append to it. Others may not read a new one, because it has names and keys.
fn append(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    // The name of a new file should survive a power cut too. Not every directory can be read or synced.
    let _ = File::open(path.with_file_name(".")).and_then(|directory| directory.sync_all());
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_line_that_a_crash_has_cut_does_not_swallow_the_next() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "1\n2").unwrap();
        for line in ["3\n", "4\n"] {
            Output::open(file.path().to_owned()).unwrap().write(line);
        }
        assert_eq!(fs::read_to_string(&file).unwrap(), "1\n2\n3\n4\n");
    }

    #[test]
    fn a_renamed_file_is_replaced_and_lost_lines_are_counted() {
        let folder = tempfile::tempdir().unwrap();
        let (path, old) = (folder.path().join("log/audit"), folder.path().join("log/old"));
        fs::create_dir(folder.path().join("log")).unwrap();
        let mut output = Output::open(path.clone()).unwrap();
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
