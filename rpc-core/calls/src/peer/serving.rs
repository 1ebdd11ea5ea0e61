//! Execution of handlers: each is polled once when its request arrives, and becomes a task if it must wait.
//!
//! Most handlers end at their first poll. They need no task, no table entry and no further wake-up, and the
//! answers of a batch go to the endpoint under one lock. A handler that computes for a long time blocks its
//! socket until its first `await` that is not ready: such work belongs on a thread of its own.

use std::sync::Arc;
use std::task::{Context, Waker};

use bytes::Bytes;
use rpc_core_runtime::Instant;
use rpc_core_transport::endpoint::{CallId, ConnId, Form};
use rpc_core_transport::security::Identity;

use super::Inner;
use super::channel::{Link, Target};
use super::state::State;
use crate::rpc::context::{self, Ctx};
use crate::rpc::dispatch::{self, Arrived, Serving};
use crate::rpc::registry::Served;
use crate::rpc::{CallTag, Remote};

/// Request that is served in this round of the driver.
pub(super) struct Arrival<'a> {
    pub(super) conn: ConnId,
    pub(super) call: CallId,
    pub(super) tag: Option<CallTag>,
    pub(super) caller: Caller,
    pub(super) deadline: Instant,
    pub(super) served: &'a Arc<Served>,
    pub(super) form: Form,
    pub(super) body: Bytes,
}

/// Sender of a request.
#[derive(Clone)]
pub(super) struct Caller {
    from: Arc<context::Caller>,
    /// True if it accepts compressed bodies.
    inflates: bool,
}

impl Caller {
    /// Returns whether the sender has proved that it has a node key.
    pub(super) fn has_node_key(&self) -> bool {
        matches!(self.from.identity, Identity::Node(_))
    }
}

/// Senders of the requests in one round, created once for consecutive requests of one connection.
#[derive(Default)]
pub(super) struct Callers {
    last: Option<(ConnId, Caller)>,
}

impl Callers {
    /// Returns the peer of a connection; `None` if the connection has ended.
    pub(super) fn caller(&mut self, inner: &Arc<Inner>, state: &State, conn: ConnId) -> Option<Caller> {
        if let Some((last, caller)) = &self.last
            && *last == conn
        {
            return Some(caller.clone());
        }
        let info = state.endpoint.connection(conn)?;
        let target = Target::Connection { conn, address: info.remote };
        let from = Arc::new(context::Caller {
            address: info.remote,
            client_id: info.client_id,
            identity: info.identity,
            caller: Remote::with_root(Arc::new(Link::new(Arc::clone(inner), target)), inner.root.clone()),
            runtime: inner.runtime.clone(),
        });
        let caller = Caller { from, inflates: info.compression };
        self.last = Some((conn, caller.clone()));
        Some(caller)
    }
}

/// Starts the handlers of `arrivals` in order, without the lock: a handler may use its peer.
pub(super) fn serve(inner: &Arc<Inner>, arrivals: Vec<Arrival<'_>>) {
    if arrivals.is_empty() {
        return;
    }
    let arrived_at = inner.runtime.now();
    let mut ended = Vec::with_capacity(arrivals.len());
    let mut waiting = Vec::new();
    // The first poll needs no waker: the task of a handler that has to wait polls it again, and the handler
    // is then ready or registers the waker of the task.
    let mut cx = Context::from_waker(Waker::noop());
    for Arrival { conn, call, tag, caller, deadline, served, form, body } in arrivals {
        let arrived = Arrived {
            served: Arc::clone(served),
            ctx: Ctx::new(caller.from, call, deadline),
            form,
            body,
            at: arrived_at,
            caller_inflates: caller.inflates,
        };
        match dispatch::start(&inner.policy, arrived, &mut cx) {
            Ok(end) => ended.push((conn, call, tag, end)),
            Err(serving) => waiting.push((conn, call, tag, serving)),
        }
    }
    let now = inner.runtime.now();
    let replies: Vec<_> =
        ended.into_iter().map(|(conn, call, tag, end)| (conn, call, tag, end.answer(now))).collect();
    let mut state = inner.lock();
    for (conn, call, tag, response) in replies {
        state.answer(conn, call, tag, response);
    }
    // Under the lock, so that no task can end before it is in the table.
    for (conn, call, tag, serving) in waiting {
        let abort =
            inner.runtime.spawn_detached("handler", finish(Arc::clone(inner), conn, call, tag, serving));
        state.serving.insert((conn, call), abort);
    }
}

/// Runs a handler that has to wait to its end.
async fn finish(inner: Arc<Inner>, conn: ConnId, call: CallId, tag: Option<CallTag>, serving: Serving) {
    let end = serving.await;
    let response = end.answer(inner.runtime.now());
    let done = {
        let mut state = inner.lock();
        state.answer(conn, call, tag, response);
        state.serving.remove(&(conn, call))
    };
    drop(done);
    inner.doorbell.ring();
}
