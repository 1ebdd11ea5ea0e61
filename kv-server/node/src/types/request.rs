//! Sender of a request from the same process, and the parts of such requests that the UDP protocol lacks.

use std::future::{Ready, ready};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::Either;
use kv_client_protocol::api::{Caller, Login, Transaction, TxnOptions};
use kv_client_requests::TIMEOUT_DEFAULT;
use kv_server_machine::native_txn::Commit;
use rpc_core::runtime::BoxFuture;

use super::answers::Reader;
use super::error::{Error, WriteError};

/// Maximum number of leases in one call of `LocalNode::renew`, and in one log entry. Other requests wait while it is applied.
pub const RENEWALS_MAX: usize = 250;

/// Answer to a request.
pub type Answer<T> = BoxFuture<Result<T, Error>>;

/// Answer of the state machine to a write.
pub type Written<T> = BoxFuture<Result<T, WriteError>>;

/// Answer that is mostly known at once, and then needs no allocation.
pub type Soon<T> = Either<Ready<Result<T, Error>>, Answer<T>>;

/// Returns an answer that is known at once.
pub fn now<T>(answer: Result<T, Error>) -> Soon<T> {
    Either::Left(ready(answer))
}

/// Client of a request, and the time that it waits.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// Client as it has proven who it is.
    pub login: Login,
    /// Address and port of the client, which also identify its connection; `None` for work of the HTTP server itself.
    pub address: Option<SocketAddr>,
    /// Memory for the answers on that connection; `None` for work of the HTTP server itself.
    pub reader: Option<Reader>,
    /// Time from the start of the request until it is answered, at the latest.
    pub timeout: Duration,
    /// The answer is awaited by a task of the workers that no slow client can hold up, so `LocalNode::txn` needs none of its own. That
    /// task must poll a write to its end, even if the client has left.
    pub has_task: bool,
}

impl RequestContext {
    /// Returns a client without an address that waits for the default time.
    pub fn new(login: impl Into<Login>) -> Self {
        Self { login: login.into(), address: None, reader: None, timeout: TIMEOUT_DEFAULT, has_task: false }
    }

    /// Returns the context of the server's own work, which may do everything.
    pub fn internal() -> Self {
        Self::new(Caller::Root)
    }
}

/// Proof of who a client is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential<'a> {
    /// The client has none.
    Nothing,
    /// Token from `LocalNode::authenticate`.
    Token(&'a str),
    /// Name in a certificate that the HTTP server has checked.
    Certificate(&'a str),
}

/// Member, as the headers of answers name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View {
    /// Id of its cluster.
    pub cluster: u128,
    /// Id of the member, which stays when its node is replaced.
    pub id: u64,
    /// Last term in which the member knew a leader. A node that is cut off starts elections, each in a new term, and
    /// clients that compare terms would then take the other nodes for outdated.
    pub term: u64,
}

/// Request of etcd's API for a new lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Id that the client has chosen; 0 lets the store give one. The store's ids have the same bits without a sign.
    pub id: i64,
    /// Time to live in milliseconds.
    pub ttl_ms: u64,
}

impl From<Grant> for Commit {
    fn from(Grant { id, ttl_ms }: Grant) -> Self {
        let transaction =
            Transaction { grant_ms: Some(ttl_ms), otherwise: Some(Vec::new()), ..Transaction::default() };
        let options =
            (id != 0).then(|| TxnOptions { lease: Some(id.cast_unsigned()), ..TxnOptions::default() });
        Self { transaction, options, ..Self::default() }
    }
}
