//! Errors in etcd's form: codes of gRPC, the HTTP status that belongs to each, and the texts that clients
//! compare.
//!
//! Clients repeat a write that failed with UNAVAILABLE or RESOURCE_EXHAUSTED. Therefore these two are used
//! only for requests that certainly have no effect. etcd's client for Go also repeats every call that a server
//! answers with DEADLINE_EXCEEDED, so gRPC has UNKNOWN for a write that may be applied.

use std::collections::BTreeMap;
use std::fmt::Display;

use hyper::StatusCode;
use kv_client::api::{AuthError, KvError};
use kv_client::{Reason, Refusal, Token};
use kv_server_machine::alarms::Alarm;
use kv_server_node::types::txn::TxnError;
use kv_server_node::types::{Error, WriteError};
use serde::Serialize;
use serde_json::{Value, json};

use crate::memory::budget::Full;
use crate::request::body::Unread;
use crate::request::reply::{self, HttpReply};

/// Status code of gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl Code {
    /// Returns the HTTP status that a gRPC gateway uses for the code.
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::Unknown | Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::InvalidArgument | Self::FailedPrecondition | Self::OutOfRange => StatusCode::BAD_REQUEST,
            Self::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::PermissionDenied => StatusCode::FORBIDDEN,
            Self::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Self::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Self::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
        }
    }
}

/// Maximum size in bytes of a decoder's reason in an error.
const REASON_SIZE_MAX: usize = 512;

/// Error of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) code: Code,
    pub(crate) message: String,
    /// Token of the write, if its outcome is unknown.
    pub(crate) token: Option<Box<Token>>,
    /// Text of the token, if it is not the usual one.
    token_text: Option<String>,
    /// Reason in the words of the store, if the message is a text of etcd that does not have it.
    pub(crate) reason: Option<String>,
    /// The request may have an effect, now or later.
    is_unknown: bool,
}

impl Fault {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), token: None, token_text: None, reason: None, is_unknown: false }
    }

    /// Marks the error as that of a request which may have an effect. Its code and text are then those of JSON.
    pub(crate) fn of_unknown_outcome(self) -> Self {
        Self { is_unknown: true, ..self }
    }

    /// Returns the code and the text for gRPC.
    pub(crate) fn grpc_status(&self) -> (Code, &str) {
        if self.is_unknown {
            return (Code::Unknown, "etcdserver: request timed out");
        }
        (self.code, &self.message)
    }

    /// Returns the token of the write as the client gets it, if its outcome is unknown.
    pub(crate) fn token_text(&self) -> Option<String> {
        self.token_text.clone().or_else(|| self.token.as_ref().map(ToString::to_string))
    }

    /// Creates an error for a request that is refused for its contents.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    /// Creates an error for a request that cannot be decoded.
    pub(crate) fn undecodable(reason: impl Display) -> Self {
        // The reason may quote megabytes of the request.
        let reason = reason.to_string();
        Self::invalid(format!(
            "the request is not valid: {}",
            &reason[..reason.floor_char_boundary(REASON_SIZE_MAX)]
        ))
    }

    /// Creates an error with a text that clients compare, and a reason for people.
    fn explained(code: Code, message: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { reason: Some(reason.into()), ..Self::new(code, message) }
    }

    pub(crate) fn too_large(reason: impl Into<String>) -> Self {
        Self::explained(Code::InvalidArgument, "etcdserver: request is too large", reason)
    }

    /// Creates an error for a request or a stream that the end of the port interrupts.
    pub(crate) fn stopped() -> Self {
        Self::new(Code::Unavailable, "etcdserver: server stopped")
    }

    /// Creates an error for a client that does not want to wait for a leader.
    pub(crate) fn no_leader() -> Self {
        Self::new(Code::Unavailable, "etcdserver: no leader")
    }

    pub(crate) fn key_missing() -> Self {
        Self::invalid("etcdserver: key is not provided")
    }

    pub(crate) fn key_not_found() -> Self {
        Self::invalid("etcdserver: key not found")
    }

    pub(crate) fn lease_not_found() -> Self {
        Self::new(Code::NotFound, "etcdserver: requested lease not found")
    }

    pub(crate) fn lease_exists() -> Self {
        Self::new(Code::FailedPrecondition, "etcdserver: lease already exists")
    }

    pub(crate) fn compacted() -> Self {
        Self::new(Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted")
    }

    pub(crate) fn future_revision() -> Self {
        Self::new(Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
    }

    /// Creates an error for a write that is committed, although its answer cannot be given.
    pub(crate) fn committed(revision: u64, why: &Self) -> Self {
        let why = why.reason.as_ref().unwrap_or(&why.message);
        Self::new(
            Code::Internal,
            format!("the write is committed at revision {revision}, but its answer is missing: {why}"),
        )
    }

    /// Returns the error with the token as the client gets it.
    pub(crate) fn named(mut self, name: impl FnOnce(Token) -> String) -> Self {
        if let Some(token) = &self.token {
            let (plain, name) = (token.to_string(), name(**token));
            self.message = self.message.replace(&plain, &name);
            self.token_text = Some(name);
        }
        self
    }

    /// Returns the error as an answer in JSON.
    pub(crate) fn reply(&self) -> HttpReply {
        let (message, code) = (self.message.as_str(), self.code as u32);
        let body = WholeError { error: message, code, message, details: self.details() };
        reply::json(self.code.status(), &body)
    }

    /// Returns the error as a message of a stream in JSON.
    pub(crate) fn streamed(&self) -> impl Serialize {
        let (code, status) = (self.code as u32, self.code.status());
        let error = StreamError {
            grpc_code: code,
            http_code: status.as_u16(),
            message: &self.message,
            http_status: status.canonical_reason(),
            code,
            details: self.details(),
        };
        BTreeMap::from([("error", error)])
    }

    /// Returns the token and the reason in the forms of `google.rpc`.
    fn details(&self) -> Vec<Value> {
        let info = |token: String| {
            json!({
                "@type": "type.googleapis.com/google.rpc.ErrorInfo",
                "reason": "OUTCOME_UNKNOWN",
                "metadata": {"token": token, "resolve": format!("POST /resolve/{token}")},
            })
        };
        let debug =
            |reason: &String| json!({"@type": "type.googleapis.com/google.rpc.DebugInfo", "detail": reason});
        self.token_text().map(info).into_iter().chain(self.reason.iter().map(debug)).collect()
    }
}

/// Error in the body of an answer. Clients read the text from either field.
#[derive(Serialize)]
struct WholeError<'a> {
    error: &'a str,
    code: u32,
    message: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    details: Vec<Value>,
}

/// Error in a stream. Clients read the code from either field.
#[derive(Serialize)]
struct StreamError<'a> {
    grpc_code: u32,
    http_code: u16,
    message: &'a str,
    http_status: Option<&'static str>,
    code: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    details: Vec<Value>,
}

impl From<Token> for Fault {
    fn from(token: Token) -> Self {
        let message = format!("the outcome of the write is unknown until POST /resolve/{token}");
        Self { token: Some(Box::new(token)), ..Self::new(Code::DeadlineExceeded, message) }
            .of_unknown_outcome()
    }
}

impl From<Reason> for Fault {
    fn from(reason: Reason) -> Self {
        let code = match &reason {
            Reason::Refused(Refusal::Node(error)) => return error.clone().into(),
            Reason::Refused(Refusal::Unreachable { .. }) => Code::Unavailable,
            Reason::ConditionFailed { .. } => Code::FailedPrecondition,
            Reason::RolledBack { .. } => Code::Unavailable,
            Reason::Rejected { .. } => Code::InvalidArgument,
        };
        Self::new(code, format!("etcdserver: {reason}"))
    }
}

impl From<WriteError> for Fault {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Refused(error) => error.into(),
            WriteError::Unknown(token) => token.into(),
            WriteError::Interrupted => {
                let message = "etcdserver: the node has stopped, and the outcome of the write is unknown";
                Self::new(Code::DeadlineExceeded, message).of_unknown_outcome()
            }
        }
    }
}

impl From<TxnError> for Fault {
    fn from(error: TxnError) -> Self {
        match error {
            TxnError::Node(error) => error.into(),
            TxnError::KeyNotFound => Self::key_not_found(),
            TxnError::Compacted => Self::compacted(),
            TxnError::FutureRevision => Self::future_revision(),
            TxnError::KeepsTooMuch(size_max) => Self::too_large(format!(
                "its puts with ignore_value keep more than {} MiB of values",
                size_max >> 20
            )),
            TxnError::TooManyRanges(count_max) => Self::explained(
                Code::InvalidArgument,
                "etcdserver: too many operations in txn request",
                format!("at most {count_max} of its deletes may have a range_end"),
            ),
            TxnError::Outpaced => Self::new(
                Code::Unavailable,
                "etcdserver: the compared keys change faster than they can be compared; try again",
            ),
            TxnError::RevisionLost => {
                Self::new(Code::Unavailable, "etcdserver: the range was read too slowly; read it again")
            }
            TxnError::Unanswered { revision } => Self::committed(revision, &Self::compacted()),
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        match error {
            Error::Auth { error, details } => Self {
                reason: details.map(|details| format!("{error}: {details}")),
                ..Self::new(auth_code(error), format!("etcdserver: {error}"))
            },
            // Clients compare the text of this error to replace a lease that has ended.
            Error::LeaseNotFound(_) => Self::lease_not_found(),
            Error::LeaseExists(_) => Self::lease_exists(),
            // Clients keep their leases and watches after this code, and try another endpoint.
            Error::Standby { role, ref rest } => Self::explained(
                Code::Unavailable,
                format!("etcdserver: {} {rest}", role.beginning()),
                error.to_string(),
            ),
            Error::Alarm(Alarm::NoSpace) => Self::explained(
                Code::ResourceExhausted,
                "etcdserver: mvcc: database space exceeded",
                error.to_string(),
            ),
            Error::Alarm(Alarm::Corrupt) => {
                Self::explained(Code::DataLoss, "etcdserver: corrupt cluster", error.to_string())
            }
            Error::Increment(_) => KvError::from(error).into(),
            Error::NoToken(_) => Self::invalid(error.to_string()),
            Error::Unsupported(advice) => Self::new(Code::Unimplemented, advice),
            Error::Unreachable(detail) => Self::new(Code::Unavailable, format!("etcdserver: {detail}")),
            Error::Store(error) => error.into(),
        }
    }
}

impl From<AuthError> for Fault {
    fn from(error: AuthError) -> Self {
        Error::from(error).into()
    }
}

impl From<Full> for Fault {
    fn from(full: Full) -> Self {
        Self::explained(Code::ResourceExhausted, "etcdserver: too many requests", full.to_string())
    }
}

impl From<Unread> for Fault {
    fn from(unread: Unread) -> Self {
        match unread {
            Unread::TooLarge { .. } => Self::too_large(unread.message()),
            Unread::Damaged => Self::invalid(unread.message()),
            Unread::Busy => Full.into(),
            Unread::TooSlow | Unread::Stalled | Unread::Lost => {
                Self::new(Code::Unavailable, unread.message())
            }
        }
    }
}

impl From<KvError> for Fault {
    fn from(error: KvError) -> Self {
        let (code, text) = match &error {
            KvError::EmptyKey => return Self::key_missing(),
            KvError::Compacted { .. } => return Self::compacted(),
            KvError::TooLarge { .. } => return Self::too_large(error.to_string()),
            KvError::TooManyKeys { .. } => {
                (Code::InvalidArgument, Some("too many operations in txn request"))
            }
            KvError::NotLeader { .. } | KvError::NoQuorum => (Code::Unavailable, Some("no leader")),
            KvError::Deadline => (Code::Unavailable, Some("request timed out")),
            KvError::Draining => (Code::Unavailable, Some("server stopped")),
            KvError::Busy { .. } | KvError::SessionsFull | KvError::RecordsFull => {
                (Code::ResourceExhausted, Some("too many requests"))
            }
            KvError::DiskFull { .. } => (Code::ResourceExhausted, Some("mvcc: database space exceeded")),
            KvError::SessionExpired
            | KvError::NotMember { .. }
            | KvError::ForeignCluster { .. }
            | KvError::Disk { .. } => (Code::Unavailable, None),
            // Only a read ends with this error; a write has a token then.
            KvError::Unknown => (Code::Unavailable, None),
            KvError::Denied { .. } => (Code::FailedPrecondition, None),
            // The answer to the write was received before. It says nothing about its effect.
            KvError::Stale => (Code::Internal, None),
        };
        match text {
            Some(text) => Self::explained(code, format!("etcdserver: {text}"), error.to_string()),
            None => Self::new(code, format!("etcdserver: {error}")),
        }
    }
}

/// Returns the code that etcd has for an error of users and roles.
fn auth_code(error: AuthError) -> Code {
    match error {
        AuthError::UserEmpty | AuthError::RoleEmpty | AuthError::Failed | AuthError::InvalidManagement => {
            Code::InvalidArgument
        }
        AuthError::PermissionDenied => Code::PermissionDenied,
        AuthError::InvalidToken => Code::Unauthenticated,
        AuthError::RootUserMissing
        | AuthError::RootRoleMissing
        | AuthError::UserExists
        | AuthError::UserNotFound
        | AuthError::RoleExists
        | AuthError::RoleNotFound
        | AuthError::RoleNotGranted
        | AuthError::PermissionNotGranted
        | AuthError::NotEnabled
        | AuthError::Limit => Code::FailedPrecondition,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_without_effect_are_called_unavailable() {
        let refused = |error| Fault::from(Reason::Refused(Refusal::Node(error)));
        for (error, code) in [
            (KvError::NoQuorum, Code::Unavailable),
            (KvError::Busy { retry_after_ms: 5 }, Code::ResourceExhausted),
            (KvError::DiskFull { free: 1, reserve: 2 }, Code::ResourceExhausted),
            (KvError::EmptyKey, Code::InvalidArgument),
            (KvError::TooManyKeys { count: 129, max: 128 }, Code::InvalidArgument),
            (KvError::Denied { reason: "no".to_owned() }, Code::FailedPrecondition),
            (KvError::Compacted { after: 7 }, Code::OutOfRange),
            (KvError::Stale, Code::Internal),
        ] {
            assert_eq!(refused(error.clone()).code, code, "{error}");
        }
        let token = Token { cluster: 1, session: 2, sequence: 3, expires_ms: 4 };
        let unknown = Fault::from(token);
        assert_eq!(unknown.code, Code::DeadlineExceeded);
        assert!(unknown.message.contains(&format!("POST /resolve/{token}")), "{}", unknown.message);
    }

    #[test]
    fn a_streamed_error_has_the_code_under_both_names() {
        let expected = json!({"error": {
            "grpc_code": 5, "code": 5, "http_code": 404, "http_status": "Not Found",
            "message": "etcdserver: requested lease not found",
        }});
        assert_eq!(serde_json::to_value(Fault::lease_not_found().streamed()).unwrap(), expected);
    }
}
