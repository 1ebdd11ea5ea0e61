//! Value that `put` and `cas` write, and the flag `--refuse-empty`.
//!
//! A command that fails before a pipe usually prints nothing, and the reader cannot tell that from an empty value.

use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use kv_client::terminal;

use crate::cli::Exit;
use crate::cli::io::input;
use crate::cli::io::output::note;

/// Treatment of an empty value.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct EmptyFlag {
    /// Write nothing, and exit with 2, if the new value is empty, as after a command that failed before a pipe
    #[arg(long)]
    refuse_empty: bool,
}

impl EmptyFlag {
    /// Reads the value as [`input::value`] does. Warns if it comes from stdin or a file, and is empty.
    pub(super) fn read(self, argument: OsString) -> Result<Bytes, Exit> {
        let source = match argument.as_encoded_bytes() {
            b"-" => Some("stdin".to_owned()),
            [b'@', path @ ..] => Some(format!("`{}`", terminal::field(path))),
            _ => None,
        };
        let value = input::value(argument)?;
        if !value.is_empty() {
            return Ok(value);
        }

        if self.refuse_empty {
            let source = source.as_deref().unwrap_or("the value");
            return Err(Exit::Usage.because(format_args!("nothing was sent: {source} is empty")));
        }
        // Also with --quiet, which scripts use: data may be lost. A script that means it passes "".
        if let Some(source) = source {
            note(format_args!(
                "warning: {source} is empty, so the new value is empty; --refuse-empty makes this an error"
            ));
        }
        Ok(value)
    }
}
