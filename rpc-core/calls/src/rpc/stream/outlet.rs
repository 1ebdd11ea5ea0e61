//! Producer behind a sink: items that wait to be sent, and the credit for more.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::{Inlet, Other, TRAVELLED, Window, nowhere, stranded};
use crate::rpc::error::{Code, RpcError};
use crate::rpc::handle::{Carried, Carrier, HandleId, Kind};

/// Producing end of a stream, independent of the type of its items.
pub(crate) struct Outlet {
    window: Window,
    state: Mutex<State>,
    /// Signals new credit or the end of the stream.
    changed: Notify,
}

struct State {
    /// Location of the consumer.
    to: Other<Inlet>,
    /// Set when the stream cannot be bound to another connection: the message that carried the consumer no
    /// longer exists.
    settled: bool,
    /// Totals that may be added, and that were added.
    limit: Window,
    added: Window,
    /// Items that were added and not sent yet.
    pending: Vec<u8>,
    /// Number of bytes that are pending, or sent and not acknowledged. It is at most one window, whatever the
    /// consumer grants.
    held: u64,
    /// Number of items that were sent.
    handed_out: u64,
    /// Number of pushes in flight.
    pushes: u32,
    end: Option<Option<RpcError>>,
    end_handed_out: bool,
    over: Option<Result<(), RpcError>>,
}

/// Items to send, together with the end of the stream if they are the last ones.
#[derive(Clone, Debug)]
pub(crate) struct Push {
    pub(crate) first: u64,
    pub(crate) count: u64,
    pub(crate) items: Bytes,
    pub(crate) end: Option<Option<RpcError>>,
}

/// Maximum number of pushes of one stream in flight.
const PUSHES_MAX: u32 = 4;

impl Outlet {
    /// Creates the producer for a sink that the peer passed.
    pub(crate) fn import(carrier: &Carrier, id: HandleId, window: Window) -> Result<Arc<Self>, &'static str> {
        let outlet = Arc::new(Self::new(window, Other::There(carrier.clone(), id)));
        outlet.lock().settled = true;
        carrier.0.import(id, Arc::<Self>::clone(&outlet))?;
        Ok(outlet)
    }

    /// Creates a producer without a consumer.
    pub(super) fn nowhere() -> Arc<Self> {
        let outlet = Self::new(Window::MAX, Other::Gone);
        outlet.lock().over = Some(Err(nowhere()));
        Arc::new(outlet)
    }

    pub(super) fn new(window: Window, to: Other<Inlet>) -> Self {
        let state = State {
            to,
            settled: false,
            limit: window,
            added: Window { items: 0, bytes: 0 },
            pending: Vec::new(),
            held: 0,
            handed_out: 0,
            pushes: 0,
            end: None,
            end_handed_out: false,
            over: None,
        };
        Self { window, state: Mutex::new(state), changed: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Adds an encoded item, and waits for credit if necessary.
    pub(super) async fn send(&self, item: &[u8]) -> Result<(), RpcError> {
        let max = self.window.bytes / 2;
        if item.len() as u64 > max {
            let what = format!("an item of {} bytes; half the window is {max}", item.len());
            return Err(RpcError::not_executed(Code::TooLarge, what));
        }
        loop {
            let changed = self.changed.notified();
            if let Some(added) = self.add(item) {
                return added;
            }
            changed.await;
        }
    }

    /// Adds an item; returns `None` if there is no credit.
    fn add(&self, item: &[u8]) -> Option<Result<(), RpcError>> {
        let mut state = self.lock();
        if let Some(over) = &state.over {
            return Some(Err(over.clone().err().unwrap_or_else(finished)));
        }
        if state.end.is_some() {
            return Some(Err(finished()));
        }
        let added = state.added.plus(1, item.len() as u64);
        let held = state.held + item.len() as u64;
        if !state.limit.holds(added) || held > self.window.bytes {
            return None;
        }
        (state.added, state.held) = (added, held);
        state.pending.extend_from_slice(item);
        self.flush(state);
        Some(Ok(()))
    }

    /// Ends the stream, unless it has already ended.
    pub(super) fn end(&self, error: Option<RpcError>) {
        let mut state = self.lock();
        if state.end.is_none() && state.over.is_none() {
            state.end = Some(error);
            self.flush(state);
        }
    }

    /// Waits for the end of the stream. Returns `Ok` if the consumer's side received everything.
    pub(super) async fn over(&self) -> Result<(), RpcError> {
        loop {
            let changed = self.changed.notified();
            if let Some(over) = self.lock().over.clone() {
                return over;
            }
            changed.await;
        }
    }

    /// Returns the consumer, which remains here, when this end is passed to a peer.
    pub(super) fn travel(&self) -> Result<Arc<Inlet>, &'static str> {
        let mut state = self.lock();
        let fresh = state.added.items == 0 && state.end.is_none() && state.over.is_none();
        let Other::Here(inlet) = &state.to else { return Err(TRAVELLED) };
        let inlet = inlet.upgrade().filter(|_| fresh).ok_or(TRAVELLED)?;
        state.to = Other::Gone;
        drop(state);
        inlet.await_producer();
        Ok(inlet)
    }

    /// Records that the consumer is being passed to a peer: nothing can be added until it grants credit.
    /// Returns false if items were already sent.
    pub(super) fn await_consumer(&self) -> bool {
        let mut state = self.lock();
        if state.handed_out > 0 || state.over.is_some() {
            return false;
        }
        state.to = Other::Travelling;
        state.limit = Window { items: 0, bytes: 0 };
        true
    }

    /// Applies a grant of the consumer.
    pub(crate) fn grant(&self, limit: Window) {
        let mut state = self.lock();
        state.limit.items = state.limit.items.max(limit.items);
        state.limit.bytes = state.limit.bytes.max(limit.bytes);
        drop(state);
        self.changed.notify_waiters();
    }

    /// Ends the stream with an error.
    pub(crate) fn fail(&self, error: RpcError) {
        let mut state = self.lock();
        state.over.get_or_insert(Err(error));
        state.pending = Vec::new();
        let to = std::mem::replace(&mut state.to, Other::Gone);
        drop(state);
        drop(to);
        self.changed.notify_waiters();
    }

    /// Returns the next items to send.
    pub(crate) fn next_push(&self) -> Option<Push> {
        self.lock().next_push()
    }

    /// Handles the answer to a push of `size` bytes. Returns true if the stream has ended.
    pub(crate) fn on_pushed(&self, size: u64, result: Result<(), RpcError>) -> bool {
        let mut state = self.lock();
        state.pushes -= 1;
        state.held = state.held.saturating_sub(size);
        match result {
            Err(error) => {
                drop(state);
                self.fail(error);
                return true;
            }
            Ok(()) if state.end_handed_out && state.pushes == 0 => {
                state.over.get_or_insert(Ok(()));
            }
            Ok(()) => {}
        }
        let over = state.over.is_some();
        drop(state);
        self.changed.notify_waiters();
        over
    }

    /// Sends the pending items.
    fn flush(&self, mut state: MutexGuard<'_, State>) {
        match &state.to {
            Other::There(carrier, id) => {
                let (carrier, id) = (carrier.clone(), *id);
                drop(state);
                carrier.0.stir(id);
            }
            Other::Here(inlet) => {
                let (inlet, push) = (inlet.upgrade(), state.next_push());
                drop(state);
                if let (Some(inlet), Some(push)) = (inlet, push) {
                    let size = push.items.len() as u64;
                    let pushed = inlet.push(push);
                    self.on_pushed(size, pushed.map(drop));
                }
            }
            Other::Travelling | Other::Gone => {}
        }
    }
}

impl Carried for Outlet {
    fn kind(&self) -> Kind {
        Kind::Source(self.window)
    }

    fn attach(&self, carrier: &Carrier, id: HandleId) -> bool {
        self.lock().to.attach(carrier, id)
    }

    fn detach(&self, error: &RpcError) {
        let mut state = self.lock();
        if state.handed_out == 0 && !state.end_handed_out && !state.settled && state.over.is_none() {
            state.to = Other::Travelling;
            state.limit = Window { items: 0, bytes: 0 };
        } else {
            drop(state);
            self.fail(error.clone());
        }
    }

    fn strand(&self) {
        let mut state = self.lock();
        state.settled = true;
        if matches!(state.to, Other::Travelling) {
            drop(state);
            self.fail(stranded());
        }
    }
}

impl fmt::Debug for Outlet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outlet").field("window", &self.window).finish_non_exhaustive()
    }
}

impl State {
    fn next_push(&mut self) -> Option<Push> {
        let end = if self.end_handed_out { None } else { self.end.clone() };
        if self.over.is_some() || self.pushes >= PUSHES_MAX || (self.pending.is_empty() && end.is_none()) {
            return None;
        }
        let first = self.handed_out;
        self.handed_out = self.added.items;
        self.pushes += 1;
        self.end_handed_out |= end.is_some();
        let items = std::mem::take(&mut self.pending).into();
        Some(Push { first, count: self.handed_out - first, items, end })
    }
}

/// Returns the error for items added after the end.
fn finished() -> RpcError {
    RpcError::not_executed(Code::Cancelled, "the stream has ended")
}
