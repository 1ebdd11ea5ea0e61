//! Tasks and timers of hyper, from a [`Runtime`].

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{self, Duration};

use futures_util::FutureExt;
use hyper::rt::{Executor, Sleep, Timer};
use parking_lot::Mutex;
use rpc_core::runtime::{BoxFuture, Instant, Runtime};

/// Executor and timer for hyper.
#[derive(Clone, Debug)]
pub struct Tasks {
    runtime: Runtime,
    /// One moment as hyper's type of instant, and as that of the runtime.
    origin: (time::Instant, Instant),
}

impl Tasks {
    /// Creates an executor and a timer that use only `runtime`.
    #[expect(
        clippy::disallowed_methods,
        reason = "there is no other way to this type, and only differences count"
    )]
    pub fn new(runtime: Runtime) -> Self {
        Self { origin: (time::Instant::now(), runtime.now()), runtime }
    }
}

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Tasks {
    fn execute(&self, task: F) {
        drop(self.runtime.spawn_detached("http stream", task.map(drop)));
    }
}

impl Timer for Tasks {
    fn now(&self) -> time::Instant {
        self.origin.0 + (self.runtime.now() - self.origin.1)
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        Box::pin(Sleeping(Mutex::new(self.runtime.sleep(duration))))
    }

    fn sleep_until(&self, deadline: time::Instant) -> Pin<Box<dyn Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }
}

/// Running timer. The mutex is never locked: it only makes the type `Sync`, as hyper demands.
struct Sleeping(Mutex<BoxFuture<()>>);

impl Future for Sleeping {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.0.get_mut().as_mut().poll(cx)
    }
}

impl Sleep for Sleeping {}
