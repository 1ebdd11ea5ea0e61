//! Channel behind a [`Remote`](crate::rpc::Remote): single transmissions over one connection of the peer.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::{BoxFuture, Instant, Runtime};
use rpc_core_transport::endpoint::{ConnId, Form, LostReason, Request, SendError};
use rpc_core_transport::plant;
use rpc_core_transport::wire::{close, status};

use super::name::Name;
use super::path_error::PathError;
use super::state::State;
use super::waiting::Ended;
use super::{Inner, Peer};
use crate::rpc::channel::{Answer, Attempt, Channel, Interception, Reply, Ticket};
use crate::rpc::envelope;
use crate::rpc::error::Origin;
use crate::rpc::handle::Carrier;
use crate::rpc::metrics::CallCounters;
use crate::rpc::retry::{Budget, RetryPolicy};
use crate::rpc::{CallOutcome, CallTag, Code, Failure, RpcError, codec};

/// Channel to one remote peer.
pub(super) struct Link {
    inner: Arc<Inner>,
    target: Target,
    /// Retry budget of the target's address, looked up at first use.
    budget: OnceLock<Arc<Budget>>,
    /// The local peer, if it exists for this link only.
    owned: Option<Arc<Owned>>,
    /// See [`Peer::copy_safe_remote`].
    is_copy_safe: bool,
}

/// Peer that is closed when it is dropped, with the name of its only remote.
struct Owned {
    peer: Peer,
    name: Arc<Name>,
}

impl Drop for Owned {
    fn drop(&mut self) {
        self.peer.begin_close();
    }
}

impl Link {
    pub(super) const fn new(inner: Arc<Inner>, target: Target) -> Self {
        Self { inner, target, budget: OnceLock::new(), owned: None, is_copy_safe: false }
    }

    pub(super) fn copy_safe(self) -> Self {
        Self { is_copy_safe: true, ..self }
    }

    /// Keeps `peer` running as long as this link and its calls exist. They follow `name` to other addresses.
    pub(super) fn owning(self, peer: Peer, name: Name) -> Self {
        Self { owned: Some(Arc::new(Owned { peer, name: Arc::new(name) })), ..self }
    }

    fn target(&self) -> Target {
        self.owned.as_ref().map_or(self.target, |owned| Target::Address(owned.name.address()))
    }
}

/// Connection that a link uses.
#[derive(Clone, Copy)]
pub(super) enum Target {
    /// The connection that this side opens, and opens again when it is lost.
    Address(SocketAddr),
    /// As [`Target::Address`], but while that is silent, the connection that the same peer has opened.
    Either { address: SocketAddr, back: ConnId },
    /// The connection on which a call arrived. When it is lost, the caller can no longer be reached.
    Connection { conn: ConnId, address: SocketAddr },
}

impl Target {
    const fn address(self) -> SocketAddr {
        match self {
            Self::Address(address) | Self::Either { address, .. } | Self::Connection { address, .. } => {
                address
            }
        }
    }
}

impl Channel for Link {
    fn attempt(&self, request: Attempt) -> BoxFuture<Answer> {
        let link = Self {
            owned: self.owned.clone(),
            is_copy_safe: self.is_copy_safe,
            ..Self::new(Arc::clone(&self.inner), self.target)
        };
        Box::pin(transmit(link, request))
    }

    fn begin(&self, request: &Attempt, now: Instant, waker: &Waker) -> Option<Result<Ticket, RpcError>> {
        Some(self.send(request, now, waker))
    }

    fn poll_end(&self, cx: &mut Context<'_>, request: &Attempt, ticket: &mut Ticket) -> Poll<Answer> {
        let ended = ready!(self.inner.lock().waiting.poll(cx, ticket.conn, ticket.call));
        let answer = self.read(ended, request, ticket);
        if matches!(answer, Err(Failure::Rpc(_))) {
            take_back(ticket);
            self.doubt_name();
        }
        Poll::Ready(answer)
    }

    fn give_up(&self, mut ticket: Ticket) {
        take_back(&mut ticket);
        let mut state = self.inner.lock();
        if let Some(_waiter) = state.waiting.give_up(ticket.conn, ticket.call) {
            state.endpoint.cancel(self.inner.runtime.now(), ticket.conn, ticket.call);
            drop(state);
            self.inner.doorbell.ring();
        }
    }

    fn address(&self) -> SocketAddr {
        self.target().address()
    }

    fn connection(&self) -> Option<ConnId> {
        match self.target {
            Target::Connection { conn, .. } => Some(conn),
            Target::Address(_) | Target::Either { .. } => None,
        }
    }

    fn runtime(&self) -> &Runtime {
        &self.inner.runtime
    }

    fn interception(&self) -> Option<&dyn Interception> {
        let interceptors = &self.inner.policy.interceptors;
        if interceptors.is_empty() { None } else { Some(interceptors) }
    }

    fn retries(&self) -> RetryPolicy {
        self.inner.policy.retries
    }

    fn counters(&self) -> Option<&CallCounters> {
        Some(&self.inner.policy.counters)
    }

    fn budget(&self) -> Option<&Budget> {
        Some(self.budget.get_or_init(|| self.inner.budgets.of(self.address())))
    }

    fn carrier(&self, connection: Option<ConnId>) -> Option<Carrier> {
        let conn = self.connection().or(connection)?;
        Some(self.inner.lock().session(&self.inner, conn)?.carrier())
    }
}

impl Link {
    /// Passes a request to the endpoint.
    fn send(&self, request: &Attempt, now: Instant, waker: &Waker) -> Result<Ticket, RpcError> {
        let Attempt { method, lane, deadline, slow_link, idempotent, .. } = *request;
        if now >= deadline {
            let message = "the deadline had passed before the call was sent";
            return Err(RpcError::not_executed(Code::Timeout, message));
        }
        let (inner, meta) = (&self.inner, request.meta.as_deref());
        let compress = request.compress.unwrap_or(inner.policy.compress);
        let compress = compress && peer_inflates(inner, self.target(), now)?;
        let (form, body) = envelope::pack(meta, request.body.clone(), compress)?;
        let tag = self.is_copy_safe.then(|| CallTag::new(inner.runtime.nonce(), form, &body));
        let (form, body) = match tag {
            Some(tag) => tag.attach(form, body),
            None => (form, body),
        };

        let mut state = inner.lock();
        if self.is_copy_safe && state.end_if_restored(&inner.runtime, inner.runtime.now()) {
            inner.doorbell.ring();
        }
        let conn = state.connection_to(self.target(), now)?;
        if self.is_copy_safe {
            let State { restores, endpoint, .. } = &mut *state;
            restores.watch(conn, endpoint, &inner.runtime, now);
        }
        let serve_by = deadline + slow_link.map_or(Duration::ZERO, |link| link.upload_time);
        let request_out = Request { method: method.0, lane, deadline: serve_by, idempotent, form, body };
        let call = state.endpoint.request(now, conn, request_out).map_err(|error| refused(&error))?;
        // Must be done before any part of the call can be sent.
        let passed = match state.pass(inner, conn, call, request.cargo.clone()) {
            Ok(passed) => passed,
            Err(error) => {
                state.endpoint.cancel(now, conn, call);
                return Err(error);
            }
        };
        state.waiting.open(conn, call, deadline, slow_link.map(|link| link.stall_timeout), waker.clone());
        drop(state);
        // The driver answers before it takes the lock, so a bell that still rings also stands for this call.
        if !inner.doorbell.is_rung() {
            inner.doorbell.ring();
        }
        Ok(Ticket { conn, call, tag, passed })
    }

    /// Converts the end of a transmission into the answer of the call.
    fn read(&self, ended: Ended, request: &Attempt, ticket: &Ticket) -> Answer {
        let address = self.address();
        match ended {
            Ended::Answered { form, body, .. } if answers_a_copy(ticket, form, &body) => {
                self.inner.lock().endpoint.abandon(self.inner.runtime.now(), ticket.conn);
                self.inner.doorbell.ring();
                // A call number is executed at most once, and this one went to the other request.
                let message = format!("a copy of this process uses the connection to {address}");
                Err(RpcError::not_executed(Code::ConnectionLost, message).into())
            }
            Ended::Answered { status, form, body } => {
                let origin = || Origin { address, method: request.name.to_string() };
                let body = read_answer(status, unpack_answer(&self.inner, form, body)?, origin)?;
                Ok(Reply { body, came_by: Some((ticket.conn, ticket.call)) })
            }
            Ended::Lost { reason, sent } => {
                let message = match (&reason, self.path_error()) {
                    (LostReason::SetupTimeout { .. } | LostReason::Timeout, Some(cause)) => {
                        format!("no answer from {address}: {cause}")
                    }
                    (LostReason::SetupTimeout { encrypted }, None) => {
                        format!("no answer from {address}: {}", LostReason::no_answer_hint(*encrypted))
                    }
                    _ => format!("connection to {address} lost: {reason}"),
                };
                // A peer that is not allowed is disconnected before any of its calls is read.
                Err(if is_refusal(&reason) {
                    RpcError::not_executed(Code::Unauthorized, message).into()
                } else {
                    RpcError::new(Code::ConnectionLost, unanswered(sent), message).into()
                })
            }
            Ended::TimedOut { sent } => {
                let why = self
                    .path_error()
                    .map_or_else(|| self.setup_hint(ticket.conn), |cause| format!(": {cause}"));
                let message = format!("no answer from {address} within the deadline{why}");
                Err(RpcError::new(Code::Timeout, unanswered(sent), message).into())
            }
            Ended::Closed => {
                Err(RpcError::new(Code::Cancelled, CallOutcome::Unknown, "this peer was closed").into())
            }
        }
    }

    /// Has the name looked up again, if there is one and its address is silent.
    fn doubt_name(&self) {
        if let Some(owned) = &self.owned
            && self.inner.lock().paths.has_outage(owned.name.address())
        {
            owned.name.on_silence(&self.inner.runtime);
        }
    }

    fn path_error(&self) -> Option<PathError> {
        self.inner.lock().paths.error(self.inner.runtime.now(), self.address()).cloned()
    }

    /// Returns a hint for a missing answer, if the setup exchange is not complete.
    fn setup_hint(&self, conn: ConnId) -> String {
        let state = self.inner.lock();
        match state.endpoint.connection(conn) {
            Some(info) if !info.established => {
                let encrypted = state.endpoint.security().is_encrypted();
                format!(": {}", LostReason::no_answer_hint(encrypted))
            }
            _ => String::new(),
        }
    }
}

/// Runs a transmission to its end.
async fn transmit(link: Link, request: Attempt) -> Answer {
    let mut open = OpenCall { link, request, ticket: None };
    poll_fn(|cx| open.poll(cx)).await
}

/// Transmission that is cancelled if it is dropped before its end.
struct OpenCall {
    link: Link,
    request: Attempt,
    ticket: Option<Ticket>,
}

impl OpenCall {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        let Some(ticket) = &mut self.ticket else {
            self.ticket = Some(self.link.send(&self.request, self.link.inner.runtime.now(), cx.waker())?);
            return Poll::Pending;
        };
        let answer = ready!(self.link.poll_end(cx, &self.request, ticket));
        self.ticket = None;
        Poll::Ready(answer)
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.link.give_up(ticket);
        }
    }
}

/// Returns whether an answer belongs to another request with the same call number. A peer need not repeat the tag.
fn answers_a_copy(ticket: &Ticket, form: Form, answer: &[u8]) -> bool {
    CallTag::of(form, answer).is_some_and(|tag| Some(tag) != ticket.tag)
        && !plant::ANSWER_OF_COPY.is_planted()
}

/// Takes back the services and streams that were passed with a failed call.
fn take_back(ticket: &mut Ticket) {
    if let Some((carrier, cargo)) = ticket.passed.take() {
        let what = "the call that carried it did not succeed";
        carrier.0.detach(
            ticket.call,
            false,
            &cargo,
            &RpcError::new(Code::Aborted, CallOutcome::Unknown, what),
        );
    }
}

/// Returns true if one side does not allow the identity that the other has proved.
fn is_refusal(reason: &LostReason) -> bool {
    matches!(reason, LostReason::Closed { code: close::UNAUTHORIZED, .. } | LostReason::Refused { .. })
}

/// Returns the outcome of a call without an answer.
const fn unanswered(sent: bool) -> CallOutcome {
    if sent { CallOutcome::Unknown } else { CallOutcome::NotExecuted }
}

/// Returns true if the peer is known to accept compressed bodies, which it is not before its first answer.
fn peer_inflates(inner: &Inner, target: Target, now: Instant) -> Result<bool, RpcError> {
    let mut state = inner.lock();
    let conn = state.connection_to(target, now)?;
    Ok(state.endpoint.connection(conn).is_some_and(|info| info.compression))
}

fn unpack_answer(inner: &Inner, form: Form, body: Bytes) -> Result<Bytes, RpcError> {
    if form == Form::default() {
        return Ok(body);
    }
    let unpacked = envelope::unpack(form, body, &inner.policy.space);
    // The peer has answered, so the method may have run; only the answer cannot be read.
    let unread = |(_, words)| {
        RpcError::new(Code::Codec, CallOutcome::Unknown, format!("cannot read the answer: {words}"))
    };
    unpacked.map(|unpacked| unpacked.body).map_err(unread)
}

impl State {
    /// Returns the connection to `target`; opens one if there is none.
    fn connection_to(&mut self, target: Target, now: Instant) -> Result<ConnId, RpcError> {
        // Calls back belong to calls of the peer, which may still complete during a drain.
        if self.closing || (self.draining && !matches!(target, Target::Connection { .. })) {
            return Err(RpcError::not_executed(Code::Cancelled, "this peer is closing"));
        }
        Ok(match target {
            Target::Connection { conn, .. } => conn,
            Target::Address(address) => self.outgoing_to(address, now),
            Target::Either { address, back } => {
                self.return_path(now, address, back).unwrap_or_else(|| self.outgoing_to(address, now))
            }
        })
    }
}

/// Converts the status and the body of an answer into the result of the call.
fn read_answer(status: u64, body: Bytes, origin: impl FnOnce() -> Origin) -> Result<Bytes, Failure> {
    match status {
        status::OK => Ok(body),
        status::METHOD_ERROR => Err(Failure::Method(body)),
        _ => Err(read_error(status, &body, origin()).into()),
    }
}

/// Converts an answer that is neither a result nor the method's own error.
fn read_error(status: u64, body: &[u8], origin: Origin) -> RpcError {
    let mut error = codec::decode::<RpcError>(body).unwrap_or_else(|_| {
        // The transport answers with an empty body, so only the status is known.
        let code = Code::from(u16::try_from(status.saturating_sub(status::CODE_BASE)).unwrap_or(0));
        let refused = matches!(
            code,
            Code::Timeout
                | Code::ServerBusy
                | Code::Draining
                | Code::MethodNotFound
                | Code::BadRequest
                | Code::TooLarge
        );
        RpcError::new(code, unanswered(!refused), "refused by the transport")
    });
    error.origin.get_or_insert_with(|| Box::new(origin));
    error
}

/// Converts the error of a request that the endpoint did not accept. Nothing was sent.
fn refused(error: &SendError) -> RpcError {
    let code = match error {
        SendError::UnknownConnection => Code::ConnectionLost,
        SendError::Draining => Code::Draining,
        SendError::Busy => Code::ServerBusy,
        SendError::TooLarge { .. } => Code::TooLarge,
    };
    RpcError::not_executed(code, error.to_string())
}
