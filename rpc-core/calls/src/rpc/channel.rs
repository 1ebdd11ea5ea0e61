//! Interface to the transport of one peer: single transmissions of calls and their results.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::{BoxFuture, Instant, Runtime};
use rpc_core_transport::endpoint::{CallId, ConnId, Lane};

use super::error::{Failure, RpcError};
use super::handle::{Cargo, Carrier};
use super::meta::Meta;
use super::metrics::CallCounters;
use super::path::MethodId;
use super::retry::{Budget, RetryPolicy};

/// Result of a call: the encoded answer, or the error.
pub type Answer = Result<Reply, Failure>;

/// Transport for single transmissions of calls to one peer.
pub trait Channel: Send + Sync + 'static {
    /// Transmits a request. Ends at the request's deadline at the latest. Dropping the future cancels the
    /// call.
    fn attempt(&self, request: Attempt) -> BoxFuture<Answer>;

    /// Starts a transmission at `now` without a future. `waker` is woken at its end, and
    /// [`Channel::poll_end`] is not called earlier. Returns `None` if the channel supports only futures.
    fn begin(&self, _request: &Attempt, _now: Instant, _waker: &Waker) -> Option<Result<Ticket, RpcError>> {
        None
    }

    /// Returns the result of a transmission started with [`Channel::begin`]. If it has not ended yet, `cx` is
    /// woken when it does.
    fn poll_end(&self, _cx: &mut Context<'_>, _request: &Attempt, _ticket: &mut Ticket) -> Poll<Answer> {
        Poll::Pending
    }

    /// Cancels a transmission that was started with [`Channel::begin`] and has not ended.
    fn give_up(&self, _ticket: Ticket) {}

    /// Returns the address of the peer.
    fn address(&self) -> SocketAddr;

    /// Returns the connection of a channel that has just one.
    #[doc(hidden)]
    fn connection(&self) -> Option<ConnId> {
        None
    }

    /// Returns the source of time and randomness for the calls.
    fn runtime(&self) -> &Runtime;

    /// Returns the interceptors of all calls, if there are any.
    fn interception(&self) -> Option<&dyn Interception> {
        None
    }

    /// Returns the policy for retries.
    fn retries(&self) -> RetryPolicy {
        RetryPolicy::default()
    }

    /// Returns the counters of retries and errors, if there are any.
    fn counters(&self) -> Option<&CallCounters> {
        None
    }

    /// Returns the budget for retries to this remote; `None` for no limit.
    fn budget(&self) -> Option<&Budget> {
        None
    }

    /// Returns the carrier of handles on `connection`. `None` as argument selects the only connection of a
    /// channel that has just one. Returns `None` if handles cannot be transferred: services and streams in a
    /// body are then unusable.
    fn carrier(&self, _connection: Option<ConnId>) -> Option<Carrier> {
        None
    }
}

/// Interceptors around the calls of a channel and around their transmissions.
pub trait Interception: Send + Sync {
    /// Wraps a whole call, which is `next`.
    fn call(&self, request: Attempt, next: Next) -> BoxFuture<Answer>;

    /// Wraps one transmission, which is `next`.
    fn attempt(&self, request: Attempt, next: Next) -> BoxFuture<Answer>;
}

/// Continuation after an [`Interception`].
pub type Next = Box<dyn FnOnce(Attempt) -> BoxFuture<Answer> + Send + Sync>;

/// Answer to a transmission.
#[derive(Clone, Debug)]
pub struct Reply {
    /// Encoded result.
    pub body: Bytes,
    /// Connection and call that delivered the answer, if there was a connection.
    pub came_by: Option<(ConnId, CallId)>,
}

impl From<Bytes> for Reply {
    /// Creates an answer without handles.
    fn from(body: Bytes) -> Self {
        Self { body, came_by: None }
    }
}

/// Extra time for a call whose request or answer takes long to transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowLink {
    /// The call outlasts its deadline until its transfer has made no progress for this time.
    pub stall_timeout: Duration,
    /// Time that is added to the deadline that the peer is told. A peer refuses a request that is still arriving at
    /// that deadline, and a handler may wait until then.
    pub upload_time: Duration,
}

/// One transmission of a call.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// Id of the method.
    pub method: MethodId,
    /// Full name of the method if the caller knows it. It is used in errors.
    pub name: Arc<str>,
    /// Priority lane of the transmission.
    pub lane: Lane,
    /// Time at which the caller stops waiting.
    pub deadline: Instant,
    /// Extra time for a large request or answer, if the call has any.
    pub slow_link: Option<SlowLink>,
    /// Whether repeated execution is harmless.
    pub idempotent: bool,
    /// Metadata, if there is any.
    pub meta: Option<Arc<Meta>>,
    /// Whether the body is compressed if the peer supports it; `None` for the setting of the channel.
    pub compress: Option<bool>,
    /// Encoded request.
    pub body: Bytes,
    /// Contents of the handles in the request.
    pub cargo: Cargo,
}

/// Identifies a transmission that was started.
#[derive(Debug)]
pub struct Ticket {
    pub(crate) conn: ConnId,
    pub(crate) call: CallId,
    /// Tag of the request, which its answer repeats.
    pub(crate) tag: Option<super::CallTag>,
    /// Cargo of the transmission, which is withdrawn if it fails.
    pub(crate) passed: Option<(Carrier, Cargo)>,
}
