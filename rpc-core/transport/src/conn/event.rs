//! Types that go in and out of a connection: requests, events, errors.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::Instant;

use crate::security::Identity;
use crate::wire::{Form, Lane};

/// Id of a connection, unique within its endpoint and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

/// Id of a call on a connection: even if made by the side that opened the connection, else odd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// Call to make.
#[derive(Clone, Debug)]
pub struct Request {
    /// The method's 30-bit number; the layer above computes it from the name.
    pub method: u32,
    /// The lane of the request and of its response.
    pub lane: Lane,
    /// The caller's deadline on the local clock. It is sent as the time left, and the peer does not start the
    /// call after it. The layer above must end the call at the deadline
    /// ([`crate::endpoint::Endpoint::cancel`]).
    pub deadline: Instant,
    /// True if executing the call twice has the effect of once. Carried for the layer above; no effect here.
    pub idempotent: bool,
    /// Format of the body. Carried for the layer above; no effect here.
    pub form: Form,
    /// The arguments.
    pub body: Bytes,
}

/// Event of a connection.
#[derive(Clone, Debug)]
pub enum Event {
    /// The setup exchange is complete; both sides can make calls.
    Connected {
        /// The connection.
        conn: ConnId,
        /// The peer's address.
        remote: SocketAddr,
        /// Client id that the peer claims.
        client_id: u128,
        /// Id of the peer's process: another value means that the peer has restarted.
        epoch: u64,
        /// Identity that the peer has proved.
        identity: Identity,
        /// True if the peer opened the connection.
        inbound: bool,
    },
    /// The peer makes a call. Delivered at most once per call.
    Request {
        /// The connection.
        conn: ConnId,
        /// The call, to be answered with [`crate::endpoint::Endpoint::respond`].
        call: CallId,
        /// The method's number.
        method: u32,
        /// The lane, which the response uses too.
        lane: Lane,
        /// The caller's deadline on the local clock: the time left when the request was sent, less its delay.
        deadline: Instant,
        /// True if the caller declared that executing the call twice has the same effect as once.
        idempotent: bool,
        /// Format of the body.
        form: Form,
        /// The arguments.
        body: Bytes,
    },
    /// A call of this side was answered. Delivered exactly once per call, unless the connection is lost.
    Response {
        /// The connection.
        conn: ConnId,
        /// The call.
        call: CallId,
        /// Status code, see [`crate::wire::status`].
        status: u64,
        /// Format of the body.
        form: Form,
        /// The result.
        body: Bytes,
    },
    /// The peer cancelled a call that this side is serving. A response to it is ignored.
    Cancelled {
        /// The connection.
        conn: ConnId,
        /// The call.
        call: CallId,
    },
    /// New calls need another connection: the peer accepts none, or this side has got a newer key.
    Draining {
        /// The connection.
        conn: ConnId,
    },
    /// The connection has ended. This is its last event.
    Lost {
        /// The connection.
        conn: ConnId,
        /// Reason for the end.
        reason: LostReason,
        /// Open calls of this side; true if the peer may have the whole request, and so may have executed it.
        calls: Vec<(CallId, bool)>,
    },
}

/// Reason why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostReason {
    /// The peer was silent for the idle timeout, or the connection was unused for that time.
    Timeout,
    /// The setup exchange was not answered in time. No peer is at the address, or, with encryption, the peer
    /// has another key or security mode and cannot read the INIT.
    SetupTimeout {
        /// True if this side encrypts.
        encrypted: bool,
    },
    /// The peer no longer knows the connection: it has restarted or dropped the connection.
    PeerRestarted,
    /// The peer closed the connection.
    Closed {
        /// Code of the peer, see [`crate::wire::close`].
        code: u64,
        /// Reason given by the peer, at most 256 bytes.
        reason: String,
    },
    /// The peer supports none of the protocol versions of this side.
    Version {
        /// Versions that the peer supports.
        supported: Vec<u32>,
    },
    /// The peer has proved an identity that this side does not allow.
    Refused {
        /// Identity of the peer.
        identity: Identity,
    },
    /// The peer violated the protocol in the way that is named here.
    Violation(&'static str),
    /// This side closed the connection.
    LocalClose,
}

impl LostReason {
    /// Returns a hint for the case that a peer has never answered.
    pub const fn no_answer_hint(encrypted: bool) -> &'static str {
        if encrypted {
            "is it running, with the same key?"
        } else {
            "is it running? If it uses a key, this side needs the same one"
        }
    }
}

impl fmt::Display for LostReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Timeout => f.write_str("the peer was silent for too long"),
            Self::SetupTimeout { encrypted } => write!(f, "no answer: {}", Self::no_answer_hint(*encrypted)),
            Self::PeerRestarted => f.write_str("the peer was restarted or dropped the connection"),
            Self::Closed { code, reason } => write!(f, "closed by the peer with code {code}: {reason}"),
            Self::Version { supported } => write!(f, "the peer speaks only protocol versions {supported:?}"),
            Self::Refused { identity } => write!(f, "not allowed here: {identity}"),
            Self::Violation(what) => write!(f, "the peer broke the protocol: {what}"),
            Self::LocalClose => f.write_str("closed by this side"),
        }
    }
}

/// Reason why a request was not accepted. The call was not executed and never will be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The connection does not exist, or has ended.
    #[error("no such connection")]
    UnknownConnection,
    /// The peer accepts no new calls on this connection.
    #[error("the peer takes no new calls")]
    Draining,
    /// The number of open calls has reached the smaller limit of the two sides.
    #[error("too many calls in flight on this connection")]
    Busy,
    /// The body is larger than either side allows.
    #[error("message of {size} bytes is above the limit of {max}")]
    TooLarge {
        /// The body's size in bytes.
        size: usize,
        /// The limit in bytes.
        max: usize,
    },
}

/// State of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionInfo {
    /// The peer's address.
    pub remote: SocketAddr,
    /// Client id that the peer claims; 0 before the connection is established.
    pub client_id: u128,
    /// Id of the peer's process; 0 before the connection is established.
    pub epoch: u64,
    /// True if the setup exchange is complete.
    pub established: bool,
    /// Smoothed round trip time.
    pub rtt: Duration,
    /// When the last valid packet of the peer arrived, on the local clock; before the first one, when the
    /// connection began.
    pub heard: Instant,
    /// True if the peer accepts compressed bodies; false before the connection is established.
    pub compression: bool,
    /// True if the peer opened the connection.
    pub inbound: bool,
    /// Number of open calls of this side.
    pub calling: usize,
    /// Number of open calls of the peer.
    pub serving: usize,
    /// Bytes of the datagrams sent to the peer.
    pub bytes_sent: u64,
    /// Bytes of the datagrams received from the peer, without setup packets.
    pub bytes_received: u64,
    /// Identity that the peer has proved; none before the connection is established.
    pub identity: Identity,
}
