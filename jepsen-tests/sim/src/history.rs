//! Operations as seen by the clients of a register: their types, the file format, and readers for the test
//! data of other checkers.
//!
//! A history is the whole input of a checker. Nothing here depends on the store or its client; of the faults
//! it knows only the names.

mod jepsen_log;
mod jsonl;
mod kv_log;
mod lines;
mod operation;

use std::io::{BufRead, Cursor, Read};

use rpc_core::driver::text_file;

pub use self::jsonl::HistoryWriter;
pub use self::lines::{LINE_BYTES_MAX, OPERATIONS_MAX, ReadError};
pub use self::operation::{Action, Completion, History, Nemesis, Operation, Semantics, Shown, Token};

/// Reads a history in any of three formats. The first line that is not blank determines the format:
///
/// | begins with | format |
/// | --- | --- |
/// | `{"` | history.jsonl, one operation per line |
/// | `{:` | EDN events of a set of keys with get, put and append |
/// | `INFO`, `WARN`, `ERROR`, `DEBUG` | Jepsen's text log of one register |
///
/// A history without operations is an error, since it proves nothing.
pub fn read(mut input: impl BufRead) -> Result<History, ReadError> {
    let mut first = Vec::new();
    let mut blank = 0;
    while lines::read_line(&mut input, blank + 1, &mut first)? && first.trim_ascii().is_empty() {
        blank += 1;
    }
    let text =
        text_file::decode(&first, None).map_err(|error| ReadError::line(blank + 1, error.to_string()))?;
    let start = text.trim_ascii().as_bytes();
    let reader = if start.starts_with(b"{\"") {
        jsonl::read
    } else if start.starts_with(b"{:") {
        kv_log::read
    } else if LOG_LEVELS.iter().any(|level| start.starts_with(level)) {
        jepsen_log::read
    } else if start.is_empty() {
        return Err(ReadError::Empty);
    } else {
        return Err(ReadError::line(blank + 1, "this is the start of no history format that is known here"));
    };
    first.push(b'\n');
    let history = reader(&mut Cursor::new(first).chain(input), blank)?;
    if history.operations.is_empty() { Err(ReadError::Empty) } else { Ok(history) }
}

const LOG_LEVELS: [&[u8]; 4] = [b"INFO", b"WARN", b"ERROR", b"DEBUG"];

#[cfg(test)]
mod tests;
