//! Error for intact data that only a newer version can read.

use std::io;

use crate::state::levels::LEVEL;

/// Data of a newer format. Its kind is never `InvalidData`, which would lead to a repair or a rebuild.
#[derive(Debug, thiserror::Error)]
#[error(
    "{subject} has a newer format, and needs a newer version of this program: one that reads format level \
     {level}. This one reads levels up to {supported}"
)]
pub(crate) struct NewerFormat {
    /// Name of the data.
    pub(crate) subject: String,
    /// Format level of the data.
    pub(crate) level: u8,
    /// Highest level that this program reads.
    pub(crate) supported: u8,
}

impl NewerFormat {
    /// Fails if `level` is above those of this crate.
    pub(crate) fn check(subject: &str, level: u8) -> io::Result<()> {
        if level > LEVEL {
            return Err(Self { subject: subject.to_owned(), level, supported: LEVEL }.into());
        }
        Ok(())
    }
}

impl From<NewerFormat> for io::Error {
    fn from(newer: NewerFormat) -> Self {
        Self::new(io::ErrorKind::Unsupported, newer)
    }
}

/// Returns the error for a record with a good checksum whose version or kind, `unknown`, this program does not have.
pub(crate) fn newer_record(subject: &str, unknown: &str) -> io::Error {
    let text = format!(
        "{subject} has a newer format ({unknown}), and needs a newer version of this program: at least the one that wrote it"
    );
    io::Error::new(io::ErrorKind::Unsupported, text)
}
