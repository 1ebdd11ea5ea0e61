//! Destination of the messages of `dev`.

use crate::process::output::{say, tell};

/// Reader of standard output.
#[derive(Clone, Copy)]
pub(super) enum Audience {
    Person,
    /// A program that expects only the line with the endpoints.
    Program,
}

impl Audience {
    /// Reports a normal step, which would only clutter the output of a test.
    pub(super) fn progress(self, line: &str) {
        match self {
            Self::Person => say(line),
            Self::Program => {}
        }
    }

    pub(super) fn problem(self, line: &str) {
        match self {
            Self::Person => say(line),
            Self::Program => tell(line),
        }
    }
}
