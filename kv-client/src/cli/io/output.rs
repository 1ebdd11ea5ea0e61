//! Output: exact bytes, lines, and JSON objects of the documented schema on stdout; sentences on stderr.

use std::fmt;
use std::io::{self, IsTerminal as _, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kv_client::terminal;
use serde::Serialize;

use crate::cli::Exit;

/// Writes to stdout: exact bytes, but to a terminal without control characters. A closed pipe is not an error:
/// its reader needs no more output.
pub(crate) fn print(bytes: &[u8]) -> Result<(), Exit> {
    print_while_read(bytes).map(|_| ())
}

/// As [`print`]. Returns false if the reader of stdout closed the pipe.
pub(crate) fn print_while_read(bytes: &[u8]) -> Result<bool, Exit> {
    if io::stdout().is_terminal() { write(terminal::text(bytes).as_bytes()) } else { write(bytes) }
}

/// Writes exact bytes to stdout, also to a terminal.
pub(crate) fn print_raw(bytes: &[u8]) -> Result<(), Exit> {
    write(bytes).map(|_| ())
}

fn write(bytes: &[u8]) -> Result<bool, Exit> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Exit::Failure.because(format_args!("cannot write to stdout: {error}"))),
    }
}

/// Writes one line to stdout.
pub(crate) fn print_line(line: &str) -> Result<(), Exit> {
    print(format!("{line}\n").as_bytes())
}

/// Writes one JSON object as one line to stdout.
pub(crate) fn print_json(object: &impl Serialize) -> Result<(), Exit> {
    print_line(&json(object)?)
}

/// Returns one JSON object as one line.
pub(crate) fn json(object: &impl Serialize) -> Result<String, Exit> {
    serde_json::to_string(object)
        .map_err(|error| Exit::Failure.because(format_args!("cannot write JSON: {error}")))
}

/// Writes a sentence to stderr, without control characters. Errors are ignored.
pub(crate) fn note(sentence: impl fmt::Display) {
    // The alternate form of an `anyhow::Error` includes its causes.
    let sentence = format!("{sentence:#}");
    let _ = writeln!(io::stderr(), "kv-client: {}", terminal::text(sentence.as_bytes()));
}

/// Form of keys and values in the lines on stdout.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fields {
    /// For files and programs.
    Exact,
    /// For a terminal, see [`terminal::field`].
    Shown,
}

impl Fields {
    /// Returns the form that stdout needs.
    pub(crate) fn of_stdout() -> Self {
        if io::stdout().is_terminal() { Self::Shown } else { Self::Exact }
    }

    /// Adds a key or a value to a line.
    pub(crate) fn push(self, line: &mut Vec<u8>, field: &[u8]) {
        match self {
            Self::Exact => line.extend_from_slice(field),
            Self::Shown => line.extend_from_slice(terminal::field(field).as_bytes()),
        }
    }
}

/// Returns bytes as base 64 (RFC 4648, section 4).
pub(crate) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes the output of [`base64`].
pub(crate) fn from_base64(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    STANDARD.decode(text)
}
