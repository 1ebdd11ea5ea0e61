//! Line reader with a limit on the length, and the error that names the line.

use std::io::{self, BufRead, Read};

use rpc_core::driver::text_file;

/// Maximum length of a line, in bytes: room for two values of 2 MiB with every byte escaped. A longer line is
/// an error.
pub const LINE_BYTES_MAX: u64 = 32 << 20;

/// Maximum number of operations in one history (some gigabytes of memory). More is an error.
pub const OPERATIONS_MAX: usize = 20_000_000;

/// Reason why a history cannot be judged.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file could not be read.
    #[error("line {line} cannot be read: {source}")]
    Io {
        /// Number of the line being read, from 1.
        line: u64,
        /// Error of the operating system.
        source: io::Error,
    },
    /// A line does not follow the format.
    #[error("line {line}: {what}")]
    Line {
        /// Number of the line, from 1.
        line: u64,
        /// Description of the error.
        what: String,
    },
    /// The file contains no operation.
    #[error("there is no operation in it")]
    Empty,
}

impl ReadError {
    pub(super) fn line(line: u64, what: impl Into<String>) -> Self {
        Self::Line { line, what: what.into() }
    }
}

/// Reads one line into `buffer`, without the newline. Returns false at the end of the file. `line` is used in
/// errors only.
pub(super) fn read_line(
    input: &mut impl BufRead,
    line: u64,
    buffer: &mut Vec<u8>,
) -> Result<bool, ReadError> {
    buffer.clear();
    let count = input
        .take(LINE_BYTES_MAX + 1)
        .read_until(b'\n', buffer)
        .map_err(|source| ReadError::Io { line, source })?;
    if buffer.last() == Some(&b'\n') {
        buffer.pop();
    }
    if buffer.len() as u64 > LINE_BYTES_MAX {
        return Err(ReadError::line(line, format!("longer than {LINE_BYTES_MAX} bytes")));
    }
    Ok(count > 0)
}

/// Calls `each` with the number and the text of every line that is not blank. The first line has the number
/// `before + 1`.
pub(super) fn for_each_line(
    input: &mut impl BufRead,
    before: u64,
    mut each: impl FnMut(u64, &str) -> Result<(), String>,
) -> Result<(), ReadError> {
    let mut buffer = Vec::new();
    let mut line = before + 1;
    while read_line(input, line, &mut buffer)? {
        let text =
            text_file::decode(&buffer, None).map_err(|error| ReadError::line(line, error.to_string()))?;
        if !text.trim().is_empty() {
            each(line, text.trim()).map_err(|what| ReadError::line(line, what))?;
        }
        line += 1;
    }
    Ok(())
}

/// Adds an item to a history, up to [`OPERATIONS_MAX`].
pub(super) fn push<T>(list: &mut Vec<T>, item: T) -> Result<(), String> {
    if list.len() >= OPERATIONS_MAX {
        return Err(format!("more than {OPERATIONS_MAX} operations"));
    }
    list.push(item);
    Ok(())
}
