//! Errors of requests, as values. They become text when they are sent: in an answer of the HTTP server, or in a [`KvError`].

use std::fmt;

use kv_client_protocol::api::{AuthError, ChangeError, Increments, KvError, Standby, no_lease};
use kv_client_requests::{Refusal, Token, TokenError};
use kv_server_machine::alarms::Alarm;
use kv_server_machine::rights::Denied;

/// Reason why a request was not served. It had no effect, unless [`Error::is_definite`] is false.
///
/// The UDP protocol has only [`KvError::Denied`] and a sentence for most of these reasons.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The client may not make the request, or the request names a user or a role in the wrong way.
    Auth {
        /// Reason, which clients of etcd compare.
        error: AuthError,
        /// Explanation for people, such as the user and the keys.
        details: Option<String>,
    },
    /// The lease with this id has ended, or was never granted.
    LeaseNotFound(u64),
    /// A new lease cannot have this id.
    LeaseExists(u64),
    /// The cluster leaves the request to another one.
    Standby {
        /// Its role.
        role: Standby,
        /// End of the sentence, which begins with the role.
        rest: String,
    },
    /// This alarm stops the write.
    Alarm(Alarm),
    /// An increment contradicts itself, has found no number, or would overflow. The text says which.
    Increment(&'static str),
    /// The text is not the token of a write.
    NoToken(TokenError),
    /// This HTTP server cannot serve the request. The text says what to do instead.
    Unsupported(&'static str),
    /// A node did not answer. The text names the node and the last error.
    Unreachable(String),
    /// Reason that the UDP protocol has a variant for, or a denial on which no caller acts.
    Store(KvError),
}

impl Error {
    /// Creates the error for a client that lacks a right. `details` says which.
    pub fn denied(details: impl Into<String>) -> Self {
        Self::Auth { error: AuthError::PermissionDenied, details: Some(details.into()) }
    }

    /// Creates the error of a standby, or of a fenced cluster.
    pub fn standby(role: Standby, rest: impl Into<String>) -> Self {
        Self::Standby { role, rest: rest.into() }
    }

    /// Creates the error for a failure of the node's disk.
    pub fn disk(error: impl fmt::Display) -> Self {
        Self::Store(KvError::Disk { reason: error.to_string() })
    }

    /// Returns the reason if it is about users or roles.
    pub fn auth(&self) -> Option<AuthError> {
        match self {
            Self::Auth { error, .. } => Some(*error),
            _ => None,
        }
    }

    /// Returns whether the request was refused because of its user, which only an operator can change.
    pub fn is_denial(&self) -> bool {
        matches!(self.auth(), Some(AuthError::PermissionDenied | AuthError::UserEmpty))
    }

    /// Returns whether the attempt that received this error certainly has no effect.
    pub fn is_definite(&self) -> bool {
        !matches!(self, Self::Store(KvError::Unknown))
    }

    /// Returns whether the same request would be refused again.
    pub fn is_final(&self) -> bool {
        // The other cluster may serve it, or this one after the switch.
        !matches!(self, Self::Standby { .. }) && Refusal::from(self.clone()).is_final()
    }

    /// Returns the reason as one word, for programs (listed in docs/reference/json.md).
    pub fn code(&self) -> &'static str {
        match self {
            Self::Increment(_) => "rejected",
            Self::Unreachable(_) => "unreachable",
            Self::Store(error) => error.code(),
            Self::Auth { .. }
            | Self::LeaseNotFound(_)
            | Self::LeaseExists(_)
            | Self::Standby { .. }
            | Self::Alarm(_)
            | Self::NoToken(_)
            | Self::Unsupported(_) => "denied",
        }
    }
}

impl From<AuthError> for Error {
    fn from(error: AuthError) -> Self {
        Self::Auth { error, details: None }
    }
}

impl From<Denied> for Error {
    fn from(Denied { error, details }: Denied) -> Self {
        Self::Auth { error, details }
    }
}

/// Does not look at the text of a denial.
impl From<KvError> for Error {
    fn from(error: KvError) -> Self {
        Self::Store(error)
    }
}

/// Returns the error as the UDP protocol has it. Clients compare these sentences.
impl From<Error> for KvError {
    fn from(error: Error) -> Self {
        let reason = match error {
            Error::Store(error) => return error,
            Error::Unreachable(_) => return Self::NoQuorum,
            Error::Auth { error, details: None } => return error.into(),
            Error::Auth { error, details: Some(details) } => return error.because(details),
            Error::Standby { role, rest } => return role.error(rest),
            Error::Alarm(alarm) => alarm.sentence().to_owned(),
            Error::Increment(why) => return Increments::denial(why),
            Error::LeaseNotFound(lease) => no_lease(lease),
            Error::LeaseExists(lease) => {
                format!("the id {lease:x} is not free: a lease has it, or the store gives it itself")
            }
            Error::NoToken(error) => format!("this is not the token of a write: {error}"),
            Error::Unsupported(advice) => advice.to_owned(),
        };
        Self::Denied { reason }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        match error {
            Error::Unreachable(detail) => Self::Unreachable { detail },
            error => Self::Node(error.into()),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Refusal::from(self.clone()).fmt(f)
    }
}

/// Reason why a write has no answer from the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteError {
    /// The write has no effect and never will.
    Refused(Error),
    /// The write may have taken effect, or may still do so. `LocalNode::resolve` settles it.
    Unknown(Token),
    /// The node stopped while it had the write, which may have taken effect. The token was lost with the node.
    Interrupted,
}

impl<E: Into<Error>> From<E> for WriteError {
    fn from(error: E) -> Self {
        Self::Refused(error.into())
    }
}

/// Reason why a change of the members is not known to be made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberError {
    /// The request was not served. The change may have been made unless the error is definite.
    Request(Error),
    /// The leader has refused the change, or has not finished it.
    Change(ChangeError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_recognize_the_errors_on_the_wire() {
        let wire = KvError::from;
        assert_eq!(wire(Error::LeaseNotFound(0x1f)).missing_lease(), Some(0x1f));
        assert_eq!(
            wire(Error::denied("`a` may not read `b`")).auth_error(),
            Some(AuthError::PermissionDenied)
        );
        assert_eq!(wire(Error::from(AuthError::UserEmpty)).auth_error(), Some(AuthError::UserEmpty));
    }

    #[test]
    fn a_sentence_is_no_reason() {
        let reason = AuthError::PermissionDenied.text().to_owned();
        assert_eq!(Error::from(KvError::Denied { reason }).auth(), None);
    }
}
