//! Callers that wait for answers, and their deadlines.

use std::collections::BTreeMap;
use std::mem;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use rpc_core_runtime::Instant;
use rpc_core_transport::conn::table::CallTable;
use rpc_core_transport::endpoint::{CallId, ConnId, Form, LostReason};

use super::deadlines::Deadlines;

/// End of a transmission, as seen by the transport.
#[derive(Debug)]
pub(super) enum Ended {
    /// The peer answered.
    Answered { status: u64, form: Form, body: Bytes },
    /// The connection ended first. `sent` is true if the whole request may have reached the peer.
    Lost { reason: LostReason, sent: bool },
    /// The deadline passed first. `sent` has the same meaning.
    TimedOut { sent: bool },
    /// This peer was closed.
    Closed,
}

/// Open calls of this side with their callers. One timer serves all of them.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    conns: BTreeMap<ConnId, Calls>,
    open: Deadlines,
}

/// Calls of one connection: open ones, and ended ones whose result was not taken yet.
#[derive(Debug, Default)]
struct Calls {
    calls: CallTable<Waiter>,
    /// The connection has ended; this entry is removed when it is empty.
    lost: bool,
}

#[derive(Debug)]
enum Waiter {
    Open { deadline: Instant, stall_timeout: Option<Duration>, waker: Waker },
    Ended(Ended),
}

impl Waiter {
    /// Ends an open call, and returns its deadline and the waker of its caller. One that has ended keeps its result.
    fn end(&mut self, ended: Ended) -> Option<(Instant, Waker)> {
        match mem::replace(self, Self::Ended(ended)) {
            Self::Open { deadline, waker, .. } => Some((deadline, waker)),
            earlier => {
                *self = earlier;
                None
            }
        }
    }
}

impl Waiting {
    /// Returns true if no call is open.
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Returns when [`Waiting::expired`] has calls to return.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.open.earliest()
    }

    /// Adds a call. `waker` is woken when it ends.
    pub(super) fn open(
        &mut self,
        conn: ConnId,
        call: CallId,
        deadline: Instant,
        stall_timeout: Option<Duration>,
        waker: Waker,
    ) {
        let calls = &mut self.conns.entry(conn).or_default().calls;
        calls.insert(call.0, Waiter::Open { deadline, stall_timeout, waker });
        self.open.insert((deadline, conn, call));
    }

    /// Ends a call; returns the waker of its caller, which must be woken. Ignored if the call has no caller.
    pub(super) fn end(&mut self, conn: ConnId, call: CallId, ended: Ended) -> Option<Waker> {
        let waiter = self.conns.get_mut(&conn)?.calls.get_mut(call.0)?;
        let (deadline, waker) = waiter.end(ended)?;
        self.open.remove((deadline, conn, call));
        Some(waker)
    }

    /// Handles the loss of a connection whose calls were ended.
    pub(super) fn on_lost(&mut self, conn: ConnId) {
        if let Some(calls) = self.conns.get_mut(&conn) {
            calls.lost = true;
            self.forget_if_over(conn);
        }
    }

    /// Returns how a call ended. If it is open, `cx` is woken when it ends.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, conn: ConnId, call: CallId) -> Poll<Ended> {
        let Some(calls) = self.conns.get_mut(&conn) else { return Poll::Ready(Ended::Closed) };
        match calls.calls.get_mut(call.0) {
            Some(Waiter::Open { waker, .. }) => {
                waker.clone_from(cx.waker());
                Poll::Pending
            }
            _ => {
                let taken = calls.calls.remove(call.0);
                self.forget_if_over(conn);
                Poll::Ready(match taken {
                    Some(Waiter::Ended(ended)) => ended,
                    _ => Ended::Closed,
                })
            }
        }
    }

    /// Removes a call for a caller that no longer waits. If it was open, returns its entry, which must be
    /// dropped without the lock.
    pub(super) fn give_up(&mut self, conn: ConnId, call: CallId) -> Option<impl Sized + use<>> {
        let removed = self.conns.get_mut(&conn)?.calls.remove(call.0)?;
        self.forget_if_over(conn);
        let Waiter::Open { deadline, .. } = &removed else { return None };
        self.open.remove((*deadline, conn, call));
        Some(removed)
    }

    /// Returns the open calls whose deadline has passed.
    pub(super) fn expired(&self, now: Instant) -> Vec<(ConnId, CallId)> {
        self.open.expired(now).collect()
    }

    /// Moves the deadline of an expired call past `now`, if its transfer has not stalled. Returns whether it has moved.
    pub(super) fn prolong(&mut self, conn: ConnId, call: CallId, progress: Instant, now: Instant) -> bool {
        let waiter = self.conns.get_mut(&conn).and_then(|calls| calls.calls.get_mut(call.0));
        let Some(Waiter::Open { deadline, stall_timeout: Some(timeout), .. }) = waiter else { return false };
        let stalled_at = progress + *timeout;
        if stalled_at <= now {
            return false;
        }
        self.open.remove((*deadline, conn, call));
        *deadline = stalled_at;
        self.open.insert((stalled_at, conn, call));
        true
    }

    /// Ends every open call; returns the wakers of the callers.
    pub(super) fn close(&mut self) -> Vec<Waker> {
        let mut wakers = Vec::new();
        for waiter in self.conns.values_mut().flat_map(|calls| calls.calls.iter_mut().map(|entry| entry.1)) {
            wakers.extend(waiter.end(Ended::Closed).map(|(_, waker)| waker));
        }
        self.open = Deadlines::default();
        wakers
    }

    fn forget_if_over(&mut self, conn: ConnId) {
        if self.conns.get(&conn).is_some_and(|calls| calls.lost && calls.calls.is_empty()) {
            self.conns.remove(&conn);
        }
    }
}
