//! Scope of a handler: the deadline, trace and cancellation that its own calls inherit from the served call.
//!
//! A scope is set in a thread-local variable while a handler's future is polled, so its calls find it
//! automatically. They end at the earlier deadline, extend the trace by one hop, and are cancelled when the
//! handler is stopped, even if they were moved to another task. A task started by a handler is outside of the
//! scope unless it uses [`Scope::enter`]. [`Call::detached`](super::Call::detached) ignores the scope.

use std::any::Any;
use std::cell::RefCell;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::Shared;
use parking_lot::Mutex;
use rpc_core_runtime::{Instant, Runtime};
use tokio::sync::oneshot;

use super::meta::Trace;

/// Properties that calls inherit from the handler.
#[derive(Clone)]
pub struct Scope {
    deadline: Instant,
    trace: Option<Arc<Trace>>,
    /// Created with the first call. It signals that the handler was stopped before its end.
    stopped: Option<Arc<Stop>>,
    /// Dropped together with the answer.
    kept: Option<Guard>,
}

/// Guard that belongs to the answer of a handler.
pub(super) type Guard = Arc<dyn Any + Send + Sync>;

/// One-time signal for several receivers, which are woken in the order in which they started to wait.
struct Stop {
    sender: Mutex<Option<oneshot::Sender<()>>>,
    heard: Shared<oneshot::Receiver<()>>,
    /// Set by [`run_to_end`]: the handler continues there instead of being stopped.
    continuation: OnceLock<Runtime>,
}

impl Default for Stop {
    fn default() -> Self {
        let (sender, receiver) = oneshot::channel();
        Self { sender: Mutex::new(Some(sender)), heard: receiver.shared(), continuation: OnceLock::new() }
    }
}

impl Scope {
    /// Creates the scope of a handler that serves a call with this deadline. `trace` is passed on to its
    /// calls.
    pub(crate) const fn new(deadline: Instant, trace: Option<Arc<Trace>>) -> Self {
        Self { deadline, trace, stopped: None, kept: None }
    }

    /// Returns the scope of the handler being polled on this thread, if there is one.
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow_mut(|current| {
            let scope = current.as_mut()?;
            scope.stopped.get_or_insert_default();
            Some(Self { kept: None, ..scope.clone() })
        })
    }

    /// Returns the deadline of the served call.
    pub const fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the trace for calls made here, if the served call is traced.
    pub fn trace(&self) -> Option<&Trace> {
        self.trace.as_deref()
    }

    /// Completes when the handler is stopped before its end. Never completes otherwise.
    pub(crate) async fn stopped(&self) {
        let Some(stop) = &self.stopped else { return std::future::pending().await };
        if stop.heard.clone().await.is_err() {
            std::future::pending().await
        }
    }

    /// Signals that the handler was stopped before its end, which cancels the calls made from it.
    pub(super) fn stop(&self) {
        let Some(stop) = &self.stopped else { return };
        if let Some(sender) = stop.sender.lock().take() {
            let _ = sender.send(());
        }
    }

    /// Returns the runtime on which the handler continues without its caller, if it must.
    pub(super) fn continuation(&self) -> Option<Runtime> {
        self.stopped.as_ref()?.continuation.get().cloned()
    }

    /// Returns the guard that belongs to the answer.
    pub(super) fn into_kept(self) -> Option<Guard> {
        self.kept
    }

    /// Runs `future`, a task started by a handler, in the scope of the handler.
    pub fn enter<F: Future>(self, future: F) -> InScope<F> {
        InScope { scope: Some(self), future: Box::pin(future) }
    }
}

/// Returns the trace for calls made now: the trace of the call whose handler is being polled on this thread,
/// with its method as the last hop. `None` if the call is not traced or no handler is being polled.
pub fn trace() -> Option<Trace> {
    CURRENT.with_borrow(|current| current.as_ref()?.trace().cloned())
}

/// Keeps `guard` until the caller has received the answer of the handler that is being polled on this thread,
/// or no longer waits for it. Another guard replaces it. It is dropped under a lock of the peer, which its
/// destructor must therefore not use. Outside of a handler, it is dropped immediately.
pub fn keep_with_answer(guard: impl Any + Send + Sync) {
    let guard: Guard = Arc::new(guard);
    let replaced = CURRENT.with_borrow_mut(|current| match current {
        Some(scope) => scope.kept.replace(guard),
        None => Some(guard),
    });
    // The destructor may use the scope.
    drop(replaced);
}

/// Lets the handler that is being polled on this thread continue as a task of `runtime` if its call is cancelled or its
/// connection ends. The service must limit the number of such handlers. Outside of a handler, this does nothing.
#[doc(hidden)]
pub fn run_to_end(runtime: &Runtime) {
    CURRENT.with_borrow_mut(|current| {
        if let Some(scope) = current {
            scope.stopped.get_or_insert_default().continuation.get_or_init(|| runtime.clone());
        }
    });
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scope").field("deadline", &self.deadline).field("trace", &self.trace).finish()
    }
}

/// Future that runs in the scope of a handler.
#[derive(Debug)]
pub struct InScope<F> {
    scope: Option<Scope>,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for InScope<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        let _exit = Entered::new(&mut this.scope);
        this.future.as_mut().poll(cx)
    }
}

/// Sets the scope of the thread, and restores the previous one when dropped, even after a panic.
pub(super) struct Entered<'a> {
    home: &'a mut Option<Scope>,
    previous: Option<Scope>,
}

impl<'a> Entered<'a> {
    pub(super) fn new(home: &'a mut Option<Scope>) -> Self {
        let previous = CURRENT.replace(home.take());
        Self { home, previous }
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        *self.home = CURRENT.replace(self.previous.take());
    }
}

thread_local! {
    static CURRENT: RefCell<Option<Scope>> = const { RefCell::new(None) };
}
