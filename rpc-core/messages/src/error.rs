//! Errors of calls: a code, the outcome of the call, the origin, and advice for retries.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::codec::{self, CodecError};
use super::schema::{MethodSchema, Schema};

/// Outcome of a call without a result. It is the worst over all transmissions: *unknown* is worse than *not
/// executed*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CallOutcome {
    /// The method did not start and never will.
    NotExecuted,
    /// The method ran and returned this error.
    Executed,
    /// The method may have run or may still run.
    Unknown,
}

impl fmt::Display for CallOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotExecuted => "not executed",
            Self::Executed => "executed",
            Self::Unknown => "unknown",
        })
    }
}

/// Code of an error. The numbers are those on the wire (rpc-core/PROTOCOL.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "u16", from = "u16")]
pub enum Code {
    /// The body is invalid for the method.
    BadRequest,
    /// The peer has no such method.
    MethodNotFound,
    /// The deadline has passed.
    Timeout,
    /// The handler failed with an unspecified error, such as a panic.
    Internal,
    /// The caller is not authenticated.
    Unauthorized,
    /// A limit of the peer is reached. Retry later.
    ServerBusy,
    /// The caller cancelled the call.
    Cancelled,
    /// The connection ended.
    ConnectionLost,
    /// A body exceeds a limit.
    TooLarge,
    /// The two sides have no protocol version in common.
    Version,
    /// The caller is authenticated, but has no permission.
    Forbidden,
    /// The handler stopped before its work was done.
    Aborted,
    /// The peer is shutting down and takes no new calls.
    Draining,
    /// The call was executed, but its answer is no longer stored.
    UnknownOutcome,
    /// Another caller has exclusive access.
    Locked,
    /// An answer could not be read.
    Codec,
    /// A body could not be read, and the two sides were built from different versions of the method.
    SchemaMismatch,
    // A new code also needs an entry in `CODES`: without one it is sent as 0.
    /// A code that this version does not know.
    Other(u16),
}

/// Known codes with their numbers and names.
const CODES: [(Code, u16, &str); 17] = [
    (Code::BadRequest, 1, "BAD_REQUEST"),
    (Code::MethodNotFound, 2, "METHOD_NOT_FOUND"),
    (Code::Timeout, 3, "TIMEOUT"),
    (Code::Internal, 4, "INTERNAL"),
    (Code::Unauthorized, 5, "UNAUTHORIZED"),
    (Code::ServerBusy, 6, "SERVER_BUSY"),
    (Code::Cancelled, 7, "CANCELLED"),
    (Code::ConnectionLost, 8, "CONNECTION_LOST"),
    (Code::TooLarge, 9, "TOO_LARGE"),
    (Code::Version, 10, "VERSION"),
    (Code::Forbidden, 11, "FORBIDDEN"),
    (Code::Aborted, 12, "ABORTED"),
    (Code::Draining, 13, "DRAINING"),
    (Code::UnknownOutcome, 14, "UNKNOWN_OUTCOME"),
    (Code::Locked, 15, "LOCKED"),
    (Code::Codec, 16, "CODEC"),
    (Code::SchemaMismatch, 17, "SCHEMA_MISMATCH"),
];

impl Code {
    /// Returns whether the same call may succeed later.
    pub fn is_transient(self) -> bool {
        matches!(
            self,
            Self::ServerBusy | Self::ConnectionLost | Self::Draining | Self::Aborted | Self::Locked
        )
    }
}

impl From<Code> for u16 {
    fn from(code: Code) -> Self {
        match code {
            Code::Other(number) => number,
            known => CODES.iter().find(|(code, ..)| *code == known).map_or(0, |(_, number, _)| *number),
        }
    }
}

impl From<u16> for Code {
    fn from(number: u16) -> Self {
        CODES.iter().find(|(_, known, _)| *known == number).map_or(Self::Other(number), |(code, ..)| *code)
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match CODES.iter().find(|(code, ..)| code == self) {
            Some((_, _, name)) => f.write_str(name),
            None => write!(f, "CODE_{}", u16::from(*self)),
        }
    }
}

/// An error of the RPC system itself, as opposed to a method's own error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RpcError {
    /// Code of the error.
    pub code: Code,
    /// Outcome of the call.
    pub outcome: CallOutcome,
    /// Message for people. Programs should use `code` and `outcome`.
    pub message: String,
    /// Callee and method. `None` until the call has ended.
    pub origin: Option<Box<Origin>>,
    /// Pause before the next try, if the peer asks for one.
    pub retry_after: Option<Duration>,
    /// Schema of the callee's method, if a body could not be read.
    pub schema: Option<Box<Schema>>,
    /// Error of a nested call that caused this one, if a handler passed it on. The chain has at most
    /// [`CAUSES_MAX`] errors.
    pub cause: Option<Box<Self>>,
}

/// Maximum number of causes kept per error. Those nearest to the caller are kept.
pub const CAUSES_MAX: usize = 8;

impl RpcError {
    /// Changes the code to SCHEMA_MISMATCH if the two sides were built with different methods.
    pub fn explained(mut self, method: &str, ours: &MethodSchema, theirs: Option<&Schema>) -> Self {
        let ours = ours.summary();
        if let Some(theirs) = theirs.filter(|theirs| ours.differs(theirs)) {
            let sides = format!("this side was built with {ours}, the peer with {theirs}");
            self.message = format!("{method}: {sides}: {}", self.message);
            self.code = Code::SchemaMismatch;
        }
        self
    }

    /// Creates an error without origin.
    pub fn new(code: Code, outcome: CallOutcome, message: impl Into<String>) -> Self {
        Self {
            code,
            outcome,
            message: message.into(),
            origin: None,
            retry_after: None,
            schema: None,
            cause: None,
        }
    }

    /// Creates the error of a call that certainly did not start.
    pub fn not_executed(code: Code, message: impl Into<String>) -> Self {
        Self::new(code, CallOutcome::NotExecuted, message)
    }

    /// Sets the pause after which a retry may succeed.
    #[must_use]
    pub fn retry_after(mut self, pause: Duration) -> Self {
        self.retry_after = Some(pause);
        self
    }

    /// Returns this error and its causes, each with its hop: 0 is the call made here, 1 the call that its
    /// handler made, and so on.
    pub fn chain(&self) -> impl Iterator<Item = (usize, &Self)> {
        std::iter::successors(Some(self), |error| error.cause.as_deref()).enumerate()
    }

    /// Converts the error of a nested call to the error of the handler that made it. Since the handler ran,
    /// the outcome is never *not executed*, even if the nested call did not start.
    #[must_use]
    pub fn passed_on(self) -> Self {
        let mut error = Self::new(self.code, self.outcome.max(CallOutcome::Executed), self.message.clone());
        error.cause = Some(Box::new(self));
        error.limit_causes();
        error
    }

    /// Removes the causes furthest from the caller.
    pub(crate) fn limit_causes(&mut self) {
        let mut last = self;
        for _ in 0..CAUSES_MAX {
            match &mut last.cause {
                Some(cause) => last = cause,
                None => return,
            }
        }
        last.cause = None;
    }
}

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}): {}", self.code, self.outcome, self.message)?;
        if let Some(origin) = &self.origin {
            write!(f, " [{} at {}]", origin.method, origin.address)?;
        }
        for (_, cause) in self.chain().skip(1) {
            write!(f, ", because of {}", cause.code)?;
            if let Some(origin) = &cause.origin {
                write!(f, " [{} at {}]", origin.method, origin.address)?;
            }
        }
        Ok(())
    }
}

impl std::error::Error for RpcError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.cause.as_deref().map(|cause| cause as _)
    }
}

/// Peer and method that an error comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Address under which the caller reached the peer.
    pub address: SocketAddr,
    /// Full name of the method, or its id if the peer does not know the name.
    pub method: String,
}

/// Error of a call: the method's own typed error, or one of the RPC system.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError<E> {
    /// The method ran and returned this error.
    #[error("{0}")]
    Method(E),
    /// The call failed outside the method. `outcome` says whether the method may have run.
    #[error("{0}")]
    Rpc(RpcError),
}

impl<E> CallError<E> {
    /// Returns the outcome of the call.
    pub fn outcome(&self) -> CallOutcome {
        match self {
            Self::Method(_) => CallOutcome::Executed,
            Self::Rpc(error) => error.outcome,
        }
    }
}

impl<E> From<RpcError> for CallError<E> {
    fn from(error: RpcError) -> Self {
        Self::Rpc(error)
    }
}

/// Error of a handler.
#[derive(Clone, Debug)]
pub enum Failure {
    /// The method's own typed error, encoded.
    Method(Bytes),
    /// An error of the RPC system.
    Rpc(RpcError),
}

impl From<RpcError> for Failure {
    fn from(error: RpcError) -> Self {
        Self::Rpc(error)
    }
}

/// Error of a method whose type the caller does not have. It is printed in CBOR diagnostic notation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MethodError(pub codec::Value);

impl fmt::Display for MethodError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        codec::encode(&self.0).map_or(Err(fmt::Error), |bytes| codec::diagnostic(&bytes).fmt(f))
    }
}

/// Errors that a typed handler may return: its own type, or a [`CallError`], whose RPC errors are sent as
/// such.
///
/// A handler that returns `Result<T, CallError<E>>` can refuse a call with its own [`RpcError`], and can pass
/// on the errors of nested calls with `?`. Such an error becomes the cause of the handler's error
/// ([`RpcError::passed_on`]).
#[diagnostic::on_unimplemented(
    message = "the error `{Self}` cannot travel",
    label = "not `serde::Serialize`, and not a `CallError`"
)]
pub trait HandlerError {
    /// Encodes the error.
    ///
    /// # Errors
    /// Fails if the type refuses to be serialized.
    fn into_failure(self) -> Result<Failure, CodecError>;
}

impl<E: Serialize> HandlerError for E {
    fn into_failure(self) -> Result<Failure, CodecError> {
        Ok(Failure::Method(codec::encode(&self)?))
    }
}

impl<E: Serialize> HandlerError for CallError<E> {
    fn into_failure(self) -> Result<Failure, CodecError> {
        match self {
            Self::Method(error) => error.into_failure(),
            // An error with an origin comes from a nested call.
            Self::Rpc(error) if error.origin.is_some() => Ok(error.passed_on().into()),
            Self::Rpc(error) => Ok(error.into()),
        }
    }
}

/// Error type of methods that cannot fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Never {}

impl fmt::Display for Never {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_survives_the_wire() {
        for number in 0..20 {
            assert_eq!(u16::from(Code::from(number)), number);
        }
        assert_eq!(Code::from(13), Code::Draining);
    }

    #[test]
    fn a_chain_of_causes_keeps_those_nearest_to_the_caller() {
        let mut error = RpcError::not_executed(Code::Locked, "");
        for hop in 0..20 {
            error.origin = Some(Box::new(Origin {
                address: SocketAddr::from(([127, 0, 0, 1], hop)),
                method: "m".to_owned(),
            }));
            error = error.passed_on();
        }
        assert_eq!((error.code, error.outcome), (Code::Locked, CallOutcome::Executed));
        let ports: Vec<_> =
            error.chain().skip(1).map(|(_, cause)| cause.origin.as_ref().unwrap().address.port()).collect();
        assert_eq!(ports, [19, 18, 17, 16, 15, 14, 13, 12]);
    }

    #[test]
    fn unknown_is_the_worst_outcome() {
        assert!(
            CallOutcome::Unknown > CallOutcome::Executed && CallOutcome::Executed > CallOutcome::NotExecuted
        );
    }
}
