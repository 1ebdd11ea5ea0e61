//! Output: exact bytes, lines, and JSON objects of the documented schema on stdout; sentences on stderr.

use std::fmt;
use std::io::{self, IsTerminal as _, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kv_client::{Outcome, Reason, Token, terminal};
use serde::Serialize;

use super::trace_id::id_text;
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

/// JSON of a write or a resolve. The first four fields are always present.
#[derive(Debug, Serialize)]
pub(crate) struct WriteObject {
    outcome: &'static str,
    rev: Option<u64>,
    reason: Option<&'static str>,
    token: Option<String>,
    /// Committed: whether the key existed before.
    #[serde(skip_serializing_if = "Option::is_none")]
    existed: Option<bool>,
    /// Condition failed: revision of the last write to the key; null if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    mod_rev: Option<Option<u64>>,
    /// Condition failed, in a transaction: number of the condition, counted from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    condition: Option<u32>,
    /// Unknown: earliest expiry of the token, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_ms: Option<u64>,
    /// Message for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    /// With `--trace`: id of the trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    trace: Option<String>,
}

impl WriteObject {
    /// Returns the JSON of an outcome.
    pub(crate) fn new(outcome: &Outcome) -> Self {
        let empty = Self::empty();
        match outcome {
            Outcome::Committed { revision, existed } => {
                Self { outcome: "committed", rev: Some(*revision), existed: Some(*existed), ..empty }
            }
            Outcome::NotCommitted(reason) => Self {
                outcome: "not_committed",
                rev: reason.revision(),
                reason: Some(reason.code()),
                mod_rev: match reason {
                    Reason::ConditionFailed { mod_revision, .. } => Some(*mod_revision),
                    _ => None,
                },
                condition: match reason {
                    Reason::ConditionFailed { number, .. } => *number,
                    _ => None,
                },
                message: Some(reason.to_string()),
                ..empty
            },
            Outcome::Unknown(token) => Self {
                outcome: "unknown",
                token: Some(token.to_string()),
                expires_ms: Some(token.expires_ms),
                message: Some("the write may have taken effect; resolve the token to settle it".to_owned()),
                ..empty
            },
        }
    }

    fn empty() -> Self {
        Self {
            outcome: "",
            rev: None,
            reason: None,
            token: None,
            existed: None,
            mod_rev: None,
            condition: None,
            expires_ms: None,
            message: None,
            trace: None,
        }
    }

    /// Adds the id of the write's trace, if it has one.
    pub(crate) fn traced(self, trace: Option<u128>) -> Self {
        Self { trace: trace.map(id_text), ..self }
    }

    /// Replaces the message.
    pub(crate) fn saying(self, message: String) -> Self {
        Self { message: Some(message), ..self }
    }

    /// Returns the JSON of a write that was not sent.
    pub(crate) fn not_sent(reason: &'static str, message: String) -> Self {
        Self { outcome: "not_committed", reason: Some(reason), ..Self::empty() }.saying(message)
    }

    /// Returns the JSON of a token that could not be resolved.
    pub(crate) fn unsettled(token: &Token, reason: &'static str, message: String) -> Self {
        Self { reason: Some(reason), ..Self::new(&Outcome::Unknown(*token)) }.saying(message)
    }
}

/// JSON of any other command that failed.
#[derive(Debug, Serialize)]
pub(crate) struct ErrorObject {
    error: &'static str,
    message: String,
}

impl ErrorObject {
    pub(crate) fn new(error: &'static str, message: String) -> Self {
        Self { error, message }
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

#[cfg(test)]
mod tests {
    use kv_client::api::KvError;

    use super::*;

    fn json(outcome: &Outcome) -> String {
        serde_json::to_string(&WriteObject::new(outcome)).unwrap()
    }

    #[test]
    fn the_json_of_a_write_is_fixed() {
        assert_eq!(
            json(&Outcome::Committed { revision: 7, existed: false }),
            r#"{"outcome":"committed","rev":7,"reason":null,"token":null,"existed":false}"#
        );
        assert_eq!(
            json(&Outcome::NotCommitted(Reason::ConditionFailed {
                revision: 8,
                mod_revision: Some(5),
                number: None
            })),
            concat!(
                r#"{"outcome":"not_committed","rev":8,"reason":"condition_failed","token":null,"mod_rev":5,"#,
                r#""message":"the condition failed at revision 8: the key was last written at 5"}"#
            )
        );
        assert_eq!(
            json(&Outcome::NotCommitted(Reason::ConditionFailed {
                revision: 8,
                mod_revision: None,
                number: Some(2)
            })),
            concat!(
                r#"{"outcome":"not_committed","rev":8,"reason":"condition_failed","token":null,"mod_rev":null,"#,
                r#""condition":2,"message":"condition 2 failed at revision 8: the key is not there"}"#
            )
        );
        assert_eq!(
            json(&Outcome::NotCommitted(Reason::Refused(KvError::NoQuorum.into()))),
            concat!(
                r#"{"outcome":"not_committed","rev":null,"reason":"no_quorum","token":null,"#,
                r#""message":"no quorum answers"}"#
            )
        );
        let token = Token { cluster: 1, session: 2, sequence: 3, expires_ms: 4 };
        assert_eq!(
            json(&Outcome::Unknown(token)),
            format!(
                concat!(
                    r#"{{"outcome":"unknown","rev":null,"reason":null,"token":"{}","expires_ms":4,"#,
                    r#""message":"the write may have taken effect; resolve the token to settle it"}}"#
                ),
                token
            )
        );
    }
}
