//! Passwords: from a file, or typed at a terminal without being shown.

use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use kv_client::api::PASSWORD_SIZE_MAX;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

use super::input;
use crate::cli::Exit;

/// Source of a password. It is never an argument, which other users of the machine could read.
#[derive(Debug, Args)]
pub(crate) struct PasswordFile {
    /// File whose first line is the password, or `-` for stdin. Without it, the command asks
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl PasswordFile {
    /// Returns whether the password is in a file.
    pub(crate) fn is_given(&self) -> bool {
        self.password_file.is_some()
    }

    /// Returns the password.
    pub(crate) fn read(&self) -> Result<String, Exit> {
        match &self.password_file {
            None if io::stdin().is_terminal() => ask(),
            None => first_line(Path::new("-")),
            Some(path) => first_line(path),
        }
    }

    /// As [`PasswordFile::read`], for a password that exists already. The terminal asks for it once.
    pub(crate) fn read_once(&self) -> Result<String, Exit> {
        existing(self.password_file.as_deref(), "Password: ")
    }
}

/// Returns a password that exists already: from `file`, or else from stdin. A terminal shows `question`.
pub(crate) fn existing(file: Option<&Path>, question: &str) -> Result<String, Exit> {
    match file {
        None if io::stdin().is_terminal() => hidden(question),
        file => first_line(file.unwrap_or_else(|| Path::new("-"))),
    }
}

fn first_line(path: &Path) -> Result<String, Exit> {
    let text = input::text(path, FILE_SIZE_MAX)?;
    password_in(&text)
}

/// Returns the first line, unless it is empty.
fn password_in(text: &str) -> Result<String, Exit> {
    match text.lines().next() {
        None | Some("") => Err(Exit::Usage.because("nothing was sent: the password is empty")),
        Some(line) => Ok(line.to_owned()),
    }
}

/// Asks twice at the terminal. What is typed is not shown.
fn ask() -> Result<String, Exit> {
    let (first, second) = (hidden("Password: ")?, hidden("The same again: ")?);
    if first == second { Ok(first) } else { Err(Exit::Usage.because("the two passwords are different")) }
}

/// Reads a line from the terminal.
fn hidden(question: &str) -> Result<String, Exit> {
    let failed = |error: io::Error| Exit::Failure.because(format_args!("cannot read the password: {error}"));
    let _ = write!(io::stderr(), "{question}");
    let mut stdin = io::stdin();
    let shown = tcgetattr(&stdin).map_err(|error| failed(error.into()))?;
    let mut hiding = shown.clone();
    // Ctrl-C would end the process and leave the terminal like this. It ends the line instead.
    hiding.local_modes -= LocalModes::ECHO | LocalModes::ISIG;
    hiding.special_codes[SpecialCodeIndex::VEOL] = CTRL_C;
    tcsetattr(&stdin, OptionalActions::Flush, &hiding).map_err(|error| failed(error.into()))?;
    let mut line = vec![0; PASSWORD_SIZE_MAX + 2];
    let read = stdin.read(&mut line);
    let restored = tcsetattr(&stdin, OptionalActions::Now, &shown);
    let _ = writeln!(io::stderr());
    line.truncate(read.map_err(failed)?);
    restored.map_err(|error| failed(error.into()))?;
    if line.last() == Some(&CTRL_C) {
        return Err(Exit::Interrupted.because("interrupted; nothing was sent"));
    }
    password_in(&input::decode(&line, "the password")?)
}

/// Maximum size of a password file in bytes. Further lines may follow the password.
const FILE_SIZE_MAX: u64 = 64 << 10;
/// Character that a terminal sends for Ctrl-C.
const CTRL_C: u8 = 3;
