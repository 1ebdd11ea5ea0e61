//! Session: the services and streams that were passed over one connection, with their ids, and the task that
//! sends messages about them. It starts with the first handle on a connection and ends with the connection.

mod speak;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rpc_core_runtime::{BoxFuture, Instant, Task};
use rpc_core_transport::endpoint::CallId;
use tokio::sync::Notify;

use super::channel::Channel;
use super::context::Ctx;
use super::error::{CallOutcome, Code, RpcError};
use super::handle::{self, Cargo, Carried, Carrier, HandleId};
use super::interceptor::Execution;
use super::path::MethodId;
use super::registry::Served;

/// Maximum number of handles on one connection that this side passed, and also of those that the peer passed.
/// Above it, a call with another handle is refused with SERVER_BUSY, not executed.
pub const HANDLES_MAX: usize = 1_024;

/// Time after which unclaimed handles in an answer expire, because the answer was not decoded.
pub const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for the answer to a push, grant or stop. After it the stream ends, even if the connection is
/// alive.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum number of notified methods of one peer that run at the same time. Above it, a notification is
/// refused with SERVER_BUSY, not executed.
pub const NOTIFIED_MAX: usize = 1_024;

/// Maximum number of ids in one release or claim.
pub(super) const IDS_MAX: usize = 256;

pub(super) const CLAIM: &str = "@handle.claim";
pub(super) const RELEASE: &str = "@ref.release";
pub(super) const PUSH: &str = "@stream.push";
pub(super) const GRANT: &str = "@stream.grant";
pub(super) const STOP: &str = "@stream.stop";

/// Functions of the peer that a session needs.
pub(crate) trait Host: Send + Sync + 'static {
    /// Sets whether the connection is kept alive while no call is open.
    fn keep(&self, keep: bool);

    /// Called when a notified method has ended.
    fn on_slot_freed(&self);

    /// Returns the method that the peer serves under this id.
    fn method(&self, id: MethodId) -> Option<Arc<Served>>;

    /// Runs a method as for a normal request, including limits and interceptors.
    fn execute(&self, served: &Arc<Served>, ctx: Ctx, body: Bytes) -> BoxFuture<Execution>;
}

/// Services and streams of one connection.
pub struct Session {
    channel: Arc<dyn Channel>,
    host: Arc<dyn Host>,
    state: Mutex<State>,
    wake: Notify,
    /// Number of running notified methods. It is outside of the state because a task may be dropped in any
    /// context when its runtime ends.
    slots: AtomicUsize,
}

#[derive(Default)]
struct State {
    passed: BTreeMap<HandleId, Arc<dyn Carried>>,
    received: BTreeMap<HandleId, Arc<dyn Carried>>,
    /// Streams that may have a message to send.
    stirred: BTreeSet<HandleId>,
    /// Stream that sent the last message. The next one in order has priority.
    spoke: HandleId,
    /// Number of the peer's services in use here.
    imports: usize,
    releases: Vec<HandleId>,
    claims: Vec<HandleId>,
    /// Handles of answers with the time until which they must be claimed. May contain ids that no longer
    /// exist.
    unclaimed: VecDeque<(Instant, HandleId)>,
    pumping: bool,
    /// Notified methods that are waiting, by the call that started them.
    notified: BTreeMap<CallId, Task<()>>,
    ended: Option<RpcError>,
}

impl State {
    fn handles(&self) -> usize {
        self.passed.len() + self.received.len() + self.imports
    }
}

impl Session {
    /// Creates the session of the only connection behind `channel`.
    pub(crate) fn new(channel: Arc<dyn Channel>, host: Arc<dyn Host>) -> Arc<Self> {
        Arc::new(Self {
            channel,
            host,
            state: Mutex::default(),
            wake: Notify::new(),
            slots: AtomicUsize::new(0),
        })
    }

    /// Returns the session behind `carrier`. Every carrier is a session.
    pub(crate) fn of(carrier: Carrier) -> Option<Arc<Self>> {
        let session: Arc<dyn Any + Send + Sync> = carrier.0;
        session.downcast().ok()
    }

    /// Returns the session of the connection that delivered a call.
    pub(super) fn of_caller(ctx: &Ctx) -> Option<Arc<Self>> {
        Self::of(ctx.caller.carrier()?)
    }

    /// Returns this session as a carrier of handles.
    pub(crate) fn carrier(self: &Arc<Self>) -> Carrier {
        Carrier(Arc::<Self>::clone(self))
    }

    pub(crate) fn channel(&self) -> &dyn Channel {
        &*self.channel
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Registers the handles of a message from this side. Registers none of them if it fails.
    ///
    /// # Errors
    /// SERVER_BUSY at [`HANDLES_MAX`]; ABORTED for a stream that is already bound elsewhere. Both are not
    /// executed.
    pub(crate) fn attach(
        self: &Arc<Self>,
        call: CallId,
        answer: bool,
        cargo: &Cargo,
    ) -> Result<(), RpcError> {
        for (index, carried) in (0..).zip(cargo.carried()) {
            let id = HandleId::new(call, answer, index);
            if let Err(error) = self.attach_one(id, carried, answer) {
                self.detach(call, answer, cargo, &error);
                return Err(error);
            }
        }
        Ok(())
    }

    fn attach_one(
        self: &Arc<Self>,
        id: HandleId,
        carried: &Arc<dyn Carried>,
        answer: bool,
    ) -> Result<(), RpcError> {
        {
            let mut state = self.lock();
            if let Some(error) = &state.ended {
                return Err(RpcError { outcome: CallOutcome::NotExecuted, ..error.clone() });
            }
            if state.passed.len() >= HANDLES_MAX {
                let what = format!("{HANDLES_MAX} services and streams are passed on this connection");
                return Err(RpcError::not_executed(Code::ServerBusy, what));
            }
            state.passed.insert(id, Arc::clone(carried));
            if answer {
                let due = self.channel.runtime().now() + CLAIM_TIMEOUT;
                state.unclaimed.push_back((due, id));
            }
            self.pump(state);
        }
        if carried.attach(&self.carrier(), id) {
            return Ok(());
        }
        self.lock().passed.remove(&id);
        let what = "this end of a stream is used by another call, or was used before";
        Err(RpcError::not_executed(Code::Aborted, what))
    }

    /// Removes the handles of a call that failed.
    pub(crate) fn detach(&self, call: CallId, answer: bool, cargo: &Cargo, error: &RpcError) {
        for (index, _) in (0..).zip(cargo.carried()) {
            let entry = self.lock().passed.remove(&HandleId::new(call, answer, index));
            if let Some(entry) = entry {
                entry.detach(error);
            }
        }
    }

    /// Claims the handles of an answer after it was decoded.
    pub(super) fn claim(self: &Arc<Self>, ids: Vec<HandleId>) {
        let mut state = self.lock();
        state.claims.extend(ids);
        self.pump(state);
    }

    /// Releases a service of the peer that is no longer in use.
    pub(super) fn release(self: &Arc<Self>, id: HandleId) {
        let mut state = self.lock();
        state.imports -= 1;
        if state.ended.is_none() {
            state.releases.push(id);
            self.pump(state);
        }
    }

    /// Counts a service of the peer as in use until it is released.
    pub(super) fn hold(self: &Arc<Self>) {
        let mut state = self.lock();
        state.imports += 1;
        self.pump(state);
    }

    fn import(&self, id: HandleId, end: Arc<dyn Carried>) -> Result<(), &'static str> {
        let mut state = self.lock();
        if state.ended.is_some() {
            return Err("the connection is lost");
        }
        if state.received.len() >= HANDLES_MAX {
            return Err("too many streams are open on this connection");
        }
        if state.received.contains_key(&id) {
            return Err("a stream that came twice");
        }
        state.received.insert(id, end);
        Ok(())
    }

    /// Returns the method that this side serves under `id`.
    pub(super) fn method(&self, id: MethodId) -> Option<Arc<Served>> {
        self.host.method(id)
    }

    /// Runs a method as for a normal request, including limits and interceptors.
    pub(super) fn execute(&self, served: &Arc<Served>, ctx: Ctx, body: Bytes) -> BoxFuture<Execution> {
        self.host.execute(served, ctx, body)
    }

    /// Reserves a slot for a notified method.
    ///
    /// # Errors
    /// SERVER_BUSY at [`NOTIFIED_MAX`].
    pub(super) fn slot(self: &Arc<Self>) -> Result<Slot, RpcError> {
        let state = self.lock();
        if let Some(error) = &state.ended {
            return Err(RpcError { outcome: CallOutcome::NotExecuted, ..error.clone() });
        }
        // Checked under the lock, so that two calls cannot take the last slot.
        if self.slots.load(Ordering::Relaxed) >= NOTIFIED_MAX {
            let what = format!("{NOTIFIED_MAX} notified methods run for this peer");
            return Err(RpcError::not_executed(Code::ServerBusy, what));
        }
        self.slots.fetch_add(1, Ordering::Relaxed);
        Ok(Slot(Arc::clone(self)))
    }

    /// Returns whether no notified method is running.
    pub(crate) fn is_quiet(&self) -> bool {
        self.slots.load(Ordering::Relaxed) == 0
    }

    /// Schedules the stream `id`, which may have a message to send.
    pub(super) fn stir(self: &Arc<Self>, id: HandleId) {
        let mut state = self.lock();
        if state.ended.is_none() && state.stirred.insert(id) {
            self.pump(state);
        }
    }

    /// Ends the session after the connection was lost.
    pub(crate) fn end(&self, error: &RpcError) {
        let (passed, received, notified) = {
            let mut state = self.lock();
            state.ended.get_or_insert_with(|| error.clone());
            let State { passed, received, notified, .. } = &mut *state;
            (std::mem::take(passed), std::mem::take(received), std::mem::take(notified))
        };
        notified.values().for_each(Task::abort);
        self.wake.notify_one();
        for entry in passed.into_values().chain(received.into_values()) {
            entry.detach(error);
        }
    }

    /// Returns the number of services and streams in use that either side passed.
    pub(crate) fn handles(&self) -> usize {
        self.lock().handles()
    }

    /// Removes handles of answers from the unclaimed ones after the peer claimed them.
    pub(super) fn on_claimed(&self, ids: &[HandleId]) {
        self.lock().unclaimed.retain(|(_, id)| !ids.contains(id));
    }

    fn entry(&self, id: HandleId) -> Option<Arc<dyn Carried>> {
        let state = self.lock();
        state.passed.get(&id).or_else(|| state.received.get(&id)).cloned()
    }

    /// Returns the object behind `id` if it is a `T`: a stream end, or the table of a service.
    pub(super) fn find<T: Any + Send + Sync>(&self, id: HandleId) -> Option<Arc<T>> {
        let entry: Arc<dyn Any + Send + Sync> = self.entry(id)?;
        entry.downcast().ok()
    }

    pub(super) fn forget(self: &Arc<Self>, id: HandleId) {
        let mut state = self.lock();
        let entry = state.passed.remove(&id).or_else(|| state.received.remove(&id));
        self.pump(state);
        drop(entry);
    }

    /// Wakes the sending task. Starts it for the first message.
    fn pump(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let started = std::mem::replace(&mut state.pumping, true);
        drop(state);
        if started {
            self.wake.notify_one();
        } else {
            self.channel.runtime().spawn("session", speak::speak(Arc::clone(self)));
        }
    }
}

impl handle::Carry for Session {
    fn attach(self: Arc<Self>, call: CallId, answer: bool, cargo: &Cargo) -> Result<(), RpcError> {
        Self::attach(&self, call, answer, cargo)
    }

    fn detach(&self, call: CallId, answer: bool, cargo: &Cargo, error: &RpcError) {
        Self::detach(self, call, answer, cargo, error);
    }

    fn import(&self, id: HandleId, end: Arc<dyn Carried>) -> Result<(), &'static str> {
        Self::import(self, id, end)
    }

    fn claim(self: Arc<Self>, ids: Vec<HandleId>) {
        Self::claim(&self, ids);
    }

    fn stir(self: Arc<Self>, id: HandleId) {
        Self::stir(&self, id);
    }
}

/// Slot for one running notified method.
pub(super) struct Slot(Arc<Session>);

impl Slot {
    /// Continues the method that `call` notified in the background.
    pub(super) fn run_on(self, call: CallId, run: impl Future<Output = ()> + Send + 'static) {
        let session = Arc::clone(&self.0);
        let mut state = session.lock();
        if state.ended.is_some() {
            return;
        }
        let task = session.channel.runtime().spawn("notified", async move {
            run.await;
            let done = self.0.lock().notified.remove(&call);
            drop(done);
            drop(self);
        });
        state.notified.insert(call, task);
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.slots.fetch_sub(1, Ordering::Relaxed);
        self.0.host.on_slot_freed();
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Session({}, {} handles)", self.channel.address(), self.handles())
    }
}

#[cfg(test)]
mod tests;
