//! Stdout of an export. The next program of a pipe never learns our exit code, so output that is incomplete must
//! look incomplete.

use std::fs::File;
use std::io::{self, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;

use crate::cli::Exit;
use crate::cli::io::output::print_while_read;
use crate::cli::transfer::formats::FAILURE_MARK;

/// Ends the output of an export that has failed.
pub(crate) fn mark_failure() {
    if !io::stdout().is_terminal() {
        // The failure may be that stdout takes nothing.
        let _ = io::stdout().write_all(FAILURE_MARK.as_bytes());
    }
}

/// Lines on their way to stdout. Until [`Lines::finish`], the output ends inside a line. That shows even if the process is
/// killed, or its connection is cut, and nothing can write the mark. JSON is then invalid, and `import --delete` refuses the
/// other formats.
#[derive(Default)]
pub(super) struct Lines {
    held: Vec<u8>,
}

impl Lines {
    /// Writes all of `lines` but their end. Returns false if the reader has closed the pipe.
    pub(super) fn write(&mut self, lines: &[u8]) -> Result<bool, Exit> {
        if io::stdout().is_terminal() {
            return print_while_read(lines);
        }
        self.held.extend_from_slice(lines);
        match self.write_pieces() {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(Exit::Failure.because(format_args!("cannot write to stdout: {error}"))),
        }
    }

    /// Completes the last line.
    pub(super) fn finish(self) -> Result<bool, Exit> {
        print_while_read(&self.held)
    }

    fn write_pieces(&mut self) -> io::Result<()> {
        // `Stdout` would split each piece at the end of a line.
        let mut stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let mut rest = &self.held[..];
        while let size @ 1.. = piece_size(rest) {
            stdout.write_all(&rest[..size])?;
            rest = &rest[size..];
        }
        self.held = rest.to_vec();
        Ok(())
    }
}

/// Returns how many bytes of whole lines can be written at once, without completing the last object among them.
fn piece_size(lines: &[u8]) -> usize {
    let is_inside =
        |size: &usize| lines[size - 1] != b'\n' && lines.get(*size).is_some_and(|next| *next != b'\n');
    (1..=lines.len().min(PIECE_SIZE)).rev().find(is_inside).unwrap_or(0)
}

/// A pipe of Linux takes this many bytes whole or not at all (`PIPE_BUF`).
const PIECE_SIZE: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_piece_ends_with_a_complete_object() {
        for size in 4_070..4_100 {
            let lines = format!("{{\"key\":\"{}\"}}\n", "}".repeat(size)).repeat(3);
            let mut written = 0;
            while let size @ 1.. = piece_size(&lines.as_bytes()[written..]) {
                written += size;
                let last = lines[..written].lines().last().unwrap();
                assert!(serde_json::from_str::<serde_json::Value>(last).is_err(), "{size} at {written}");
            }
            assert_eq!(&lines[written..], "}\n");
        }
    }
}
