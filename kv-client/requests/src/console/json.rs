//! JSON that `kv-client` prints, and with which the plain HTTP API answers (docs/reference/json.md).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raft_types::Token;
use serde::Serialize;

use crate::api::{QuotaStatus, SpaceReply, SpaceUse};
use crate::outcome::{Outcome, Reason};

/// JSON of a write or a resolve. The first four fields are always present.
#[derive(Debug, Default, Serialize)]
pub struct WriteObject {
    /// `committed`, `not_committed` or `unknown`.
    pub outcome: &'static str,
    /// Revision at which the write was settled.
    pub rev: Option<u64>,
    /// Word for the reason why it is not known to be committed.
    pub reason: Option<&'static str>,
    /// Token that resolves an unknown outcome.
    pub token: Option<String>,
    /// Committed: whether the key existed before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existed: Option<bool>,
    /// New value after an increment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<i64>,
    /// Lease that was granted to the key, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
    /// Condition failed: revision of the last write to the key; null if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mod_rev: Option<Option<u64>>,
    /// Condition failed, in a transaction: number of the condition, counted from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub condition: Option<u32>,
    /// Unknown: earliest expiry of the token, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// Message for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// With `--trace`: id of the trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
}

impl WriteObject {
    /// Returns the JSON of an outcome.
    pub fn new(outcome: &Outcome) -> Self {
        let empty = Self::default();
        match outcome {
            Outcome::Committed { revision, existed } => {
                Self { outcome: "committed", rev: Some(*revision), existed: Some(*existed), ..empty }
            }
            Outcome::NotCommitted(reason) => Self::not_committed(reason),
            Outcome::Unknown(token) => Self {
                outcome: "unknown",
                token: Some(token.to_string()),
                expires_ms: Some(token.expires_ms),
                message: Some("the write may have taken effect; resolve the token to settle it".to_owned()),
                ..empty
            },
        }
    }

    /// Returns the JSON of a write that has no effect, and never will.
    pub fn not_committed(reason: &Reason) -> Self {
        let (mod_rev, condition) = match reason {
            Reason::ConditionFailed { mod_revision, number, .. } => (Some(*mod_revision), *number),
            _ => (None, None),
        };
        Self {
            outcome: "not_committed",
            rev: reason.revision(),
            reason: Some(reason.code()),
            mod_rev,
            condition,
            message: Some(reason.to_string()),
            ..Self::default()
        }
    }

    /// Adds the id of the write's trace, if it has one.
    #[must_use]
    pub fn traced(self, trace: Option<u128>) -> Self {
        Self { trace: trace.map(trace_id_text), ..self }
    }

    /// Replaces the message.
    #[must_use]
    pub fn saying(self, message: String) -> Self {
        Self { message: Some(message), ..self }
    }

    /// Returns the JSON of a write that was refused without an outcome in the log.
    pub fn not_sent(reason: &'static str, message: String) -> Self {
        Self { outcome: "not_committed", reason: Some(reason), ..Self::default() }.saying(message)
    }

    /// Returns the JSON of a token that could not be resolved.
    pub fn unsettled(token: &Token, reason: &'static str, message: String) -> Self {
        Self { reason: Some(reason), ..Self::new(&Outcome::Unknown(*token)) }.saying(message)
    }
}

/// Formats the id of a trace.
pub fn trace_id_text(id: u128) -> String {
    format!("{id:032x}")
}

/// JSON of any other request that failed.
#[derive(Debug, Serialize)]
pub struct ErrorObject {
    /// Word for the reason.
    pub error: &'static str,
    /// Message for people.
    pub message: String,
}

impl ErrorObject {
    /// Returns the JSON of a reason and its message.
    pub fn new(error: &'static str, message: String) -> Self {
        Self { error, message }
    }
}

/// Key and value. Bytes that are not UTF-8 are in the fields with base 64 instead.
#[derive(Debug, Serialize)]
pub struct KeyObject<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_b64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_b64: Option<String>,
}

impl<'a> KeyObject<'a> {
    /// Returns each as text if it is UTF-8, and otherwise in base 64.
    pub fn new(key: &'a [u8], value: Option<&'a [u8]>) -> Self {
        let text = |bytes: &'a [u8]| std::str::from_utf8(bytes).ok();
        let binary = |bytes: &'a [u8]| text(bytes).is_none().then(|| STANDARD.encode(bytes));
        Self {
            key: text(key),
            key_b64: binary(key),
            value: value.and_then(text),
            value_b64: value.and_then(binary),
        }
    }
}

/// Space of a folder and of its largest children.
#[derive(Debug, Serialize)]
pub struct SpaceObject<'a> {
    rev: u64,
    total: SpaceUse,
    children: Vec<ChildObject<'a>>,
    omitted: u64,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    quotas: &'a [QuotaStatus],
}

#[derive(Debug, Serialize)]
struct ChildObject<'a> {
    #[serde(flatten)]
    key: KeyObject<'a>,
    #[serde(flatten)]
    used: SpaceUse,
}

impl<'a> SpaceObject<'a> {
    /// Returns the JSON of a reply.
    pub fn new(space: &'a SpaceReply) -> Self {
        let children =
            space.children.iter().map(|it| ChildObject { key: KeyObject::new(&it.key, None), used: it.used });
        Self {
            rev: space.revision,
            total: space.total,
            children: children.collect(),
            omitted: space.omitted,
            quotas: &space.quotas,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::KvError;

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
