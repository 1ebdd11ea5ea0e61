//! Output to standard error and standard output that never ends, blocks or slows down a node.
//!
//! The disk behind a log may be full, its pipe closed, or its reader stuck. A separate thread writes the
//! queued text, at most [`QUEUE_SIZE_MAX`] bytes per stream. Lines that do not fit or cannot be written are
//! dropped and counted. The count is written before the next line that succeeds.
//!
//! Commands that print one result and end use [`print`], which waits for the reader and fails if it cannot
//! write.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::mem;
use std::os::fd::AsFd;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use kv_client::log_fields::log_fields;
use kv_client::terminal::{self, has_colours};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing_subscriber::EnvFilter;

use super::exit::Exit;
use super::json_log::{self, JsonLines};
use crate::config::LogFilter;
use crate::config::log::LogFormat;

/// Maximum size of the text queued for one stream, in bytes.
const QUEUE_SIZE_MAX: usize = 1 << 20;
/// Time limit for writing to a slow stream at the end of the process.
const FINISH: Duration = Duration::from_secs(1);
/// Pause between two attempts to write to a full pipe that another process has made non-blocking.
const RETRY: Duration = Duration::from_millis(20);

static STDERR: OnceLock<Lines> = OnceLock::new();
static STDOUT: OnceLock<Lines> = OnceLock::new();
/// Set when the log starts.
static FORMAT: OnceLock<LogFormat> = OnceLock::new();
/// Destinations of the log, if it does not go to standard error alone.
static LOG: OnceLock<Vec<Lines>> = OnceLock::new();

/// Destination of text.
pub(crate) type Stream = Box<dyn Write + Send>;

/// Prints a message about the process itself to standard error, regardless of the log filter.
pub(crate) fn tell(message: &str) {
    let line = match FORMAT.get() {
        Some(LogFormat::Json) => json_log::message(message),
        Some(LogFormat::Text) | None => format!("kv-server: {}\n", terminal::text(message.as_bytes())),
    };
    stderr().push(line.as_bytes());
}

/// Prints a line to standard output.
pub(crate) fn say(line: &str) {
    let line = format!("{}\n", terminal::text(line.as_bytes()));
    STDOUT.get_or_init(|| Lines::start(stream(&io::stdout()))).push(line.as_bytes());
}

/// Prints the result of a command to standard output. A closed pipe is not an error: `head`, for example,
/// closes it early.
pub(crate) fn print(result: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), Exit> {
    let mut output = io::stdout().lock();
    match output.write_all(terminal::text(result.as_ref()).as_bytes()).and_then(|()| output.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(Exit::Output(error)),
        _ => Ok(()),
    }
}

/// Sends the log to these streams instead of standard error, if there are any. Must precede [`start_log`].
#[cfg(feature = "http")]
pub(crate) fn log_to(streams: Vec<Stream>) {
    if !streams.is_empty() {
        LOG.get_or_init(|| streams.into_iter().map(Lines::start).collect());
    }
}

/// Starts to write the events of this process that pass the filter to standard error.
pub(crate) fn start_log(filter: &LogFilter, format: LogFormat) {
    let log = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(&filter.text)).with_writer(|| Log);
    match *FORMAT.get_or_init(|| format) {
        LogFormat::Text => {
            log.with_ansi(LOG.get().is_none() && has_colours(&io::stderr())).fmt_fields(log_fields()).init();
        }
        LogFormat::Json => log.event_format(JsonLines).init(),
    }
    if let Some(problem) = &filter.problem {
        tell(&problem.to_string());
    }
}

/// Writer for `tracing`, which writes each event with one call.
struct Log;

impl Write for Log {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        match LOG.get() {
            Some(streams) => streams.iter().for_each(|lines| lines.push(event)),
            None => stderr().push(event),
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Guard for the end of `main`. When it is dropped, it waits until all lines are written, for at most
/// [`FINISH`].
pub(crate) struct Finish;

impl Drop for Finish {
    fn drop(&mut self) {
        let standard = [&STDERR, &STDOUT].into_iter().filter_map(OnceLock::get);
        for lines in standard.chain(LOG.get().into_iter().flatten()) {
            lines.finish();
        }
    }
}

fn stderr() -> &'static Lines {
    STDERR.get_or_init(|| Lines::start(stream(&io::stderr())))
}

/// Returns the stream without the lock and the buffer of the standard library, which a blocked write must not
/// hold.
pub(crate) fn stream(standard: &impl AsFd) -> Stream {
    match standard.as_fd().try_clone_to_owned() {
        Ok(descriptor) => Box::new(File::from(descriptor)),
        Err(_) => Box::new(io::sink()),
    }
}

/// Queue of lines for one stream.
struct Lines(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    text: Vec<u8>,
    /// Number of dropped lines that have not been reported yet.
    dropped: usize,
    is_writing: bool,
}

impl Lines {
    fn start(stream: Stream) -> Self {
        let shared = Arc::new(Shared::default());
        let writer = shared.clone();
        // Without the thread, the queue fills up and further lines are dropped.
        let _ = thread::Builder::new().name("output".to_owned()).spawn(move || writer.write_to(stream));
        Self(shared)
    }

    fn push(&self, lines: &[u8]) {
        let mut queue = self.0.lock();
        if queue.text.len() + lines.len() > QUEUE_SIZE_MAX {
            queue.dropped += count(lines);
        } else {
            queue.text.extend_from_slice(lines);
            self.0.changed.notify_all();
        }
    }

    fn finish(&self) {
        let is_busy = |queue: &mut Queue| queue.is_writing || !queue.text.is_empty();
        self.0.changed.wait_while_for(&mut self.0.lock(), is_busy, FINISH);
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Writes all queued lines to `stream` until the process ends.
    fn write_to(&self, mut stream: Stream) {
        let mut is_cut = false;
        loop {
            let is_empty = |queue: &mut Queue| queue.text.is_empty();
            let mut queue = self.lock();
            self.changed.wait_while(&mut queue, is_empty);
            let mut text = Vec::new();
            if is_cut {
                text.push(b'\n');
            }
            let dropped = mem::take(&mut queue.dropped);
            if dropped > 0 {
                let notice =
                    format!("kv-server: {dropped} lines are missing here: they could not be written\n");
                text.extend_from_slice(notice.as_bytes());
            }
            let prefix = text.len();
            text.extend_from_slice(&mem::take(&mut queue.text));
            queue.is_writing = true;
            drop(queue);

            let written = write(&mut stream, &text);
            if written > 0 {
                is_cut = text[written - 1] != b'\n';
            }
            let mut queue = self.lock();
            queue.is_writing = false;
            if written < text.len() {
                queue.dropped += count(&text[written.max(prefix)..]);
                if written < prefix {
                    queue.dropped += dropped;
                }
            }
            self.changed.notify_all();
        }
    }
}

/// Writes as much of `text` as the stream accepts. Returns the number of bytes.
fn write(stream: &mut dyn Write, text: &[u8]) -> usize {
    let mut written = 0;
    while written < text.len() {
        match stream.write(&text[written..]) {
            Ok(0) => break,
            Ok(count) => written += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                #[expect(clippy::disallowed_methods, reason = "a thread of its own, beside the runtime")]
                thread::sleep(RETRY);
            }
            Err(_) => break,
        }
    }
    written
}

fn count(lines: &[u8]) -> usize {
    lines.iter().filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// Stream that sends the text of each write to the test, and then waits for the result to return.
    struct Scripted {
        offered: Sender<String>,
        results: Receiver<io::Result<usize>>,
    }

    impl Write for Scripted {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            self.offered.send(String::from_utf8_lossy(text).into_owned()).map_err(io::Error::other)?;
            Ok(self.results.recv().map_err(io::Error::other)??.min(text.len()))
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn scripted() -> (Lines, Receiver<String>, Sender<io::Result<usize>>) {
        let ((offered, seen), (result, results)) = (channel(), channel());
        (Lines::start(Box::new(Scripted { offered, results })), seen, result)
    }

    #[test]
    fn lines_that_a_full_disk_refused_are_counted_before_the_next_one() {
        let (lines, seen, result) = scripted();
        lines.push(b"one\ntwo\nthree\n");
        assert_eq!(seen.recv().unwrap(), "one\ntwo\nthree\n");
        result.send(Ok(5)).unwrap();
        assert_eq!(seen.recv().unwrap(), "wo\nthree\n");
        result.send(Err(ErrorKind::StorageFull.into())).unwrap();
        lines.finish();
        lines.push(b"four\n");
        let notice = "\nkv-server: 2 lines are missing here: they could not be written\n";
        assert_eq!(seen.recv().unwrap(), format!("{notice}four\n"));
    }

    #[test]
    fn a_stuck_reader_blocks_no_caller_and_misses_only_what_does_not_fit() {
        let (lines, seen, result) = scripted();
        lines.push(b"begin\n");
        assert_eq!(seen.recv().unwrap(), "begin\n");
        let line = [b"x".repeat(1023), b"\n".to_vec()].concat();
        for _ in 0..QUEUE_SIZE_MAX / line.len() + 10 {
            lines.push(&line);
        }
        result.send(Ok(usize::MAX)).unwrap();
        let remaining = seen.recv().unwrap();
        assert!(remaining.starts_with("kv-server: 10 lines are missing here"), "{}", &remaining[..80]);
        assert_eq!(count(remaining.as_bytes()), 1 + QUEUE_SIZE_MAX / line.len());
    }
}
