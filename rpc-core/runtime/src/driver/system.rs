//! Runtime for production: tokio's timers and tasks, and the clocks and randomness of the system.

#![expect(
    clippy::disallowed_methods,
    reason = "this is the driver that hands time, tasks and randomness out"
)]

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, SystemTime};

use tokio::sync::oneshot;

use super::pauses::Pauses;
use super::platform::{monotonic_ns, since_boot};
use crate::{Abort, Backend, BootTime, BoxFuture, Instant, Runtime};

/// Returns the runtime of this process. Tasks are spawned on the tokio runtime of `handle`.
pub fn runtime(handle: tokio::runtime::Handle) -> Runtime {
    Runtime::new(Arc::new(System::new(handle, None)))
}

/// As [`runtime()`], but also returns a channel that closes when the last clone of the runtime is dropped.
/// The tokio runtime must live until then, since its timers may still be in use.
#[doc(hidden)]
pub fn kept_runtime(handle: tokio::runtime::Handle) -> (Runtime, oneshot::Receiver<()>) {
    let (kept, dropped) = oneshot::channel();
    let system = System::new(handle, Some(kept));
    (Runtime::new(Arc::new(system)), dropped)
}

struct System {
    origin: std::time::Instant,
    /// [`monotonic_ns`] just before `origin`, so that no sleep ends before its deadline.
    origin_ns: Option<u64>,
    handle: tokio::runtime::Handle,
    /// Started on first use, because most programs do not need its thread.
    pauses: OnceLock<Arc<Pauses>>,
    /// Closes the channel when this value is dropped.
    _kept: Option<oneshot::Sender<()>>,
}

impl System {
    fn new(handle: tokio::runtime::Handle, kept: Option<oneshot::Sender<()>>) -> Self {
        let origin_ns = monotonic_ns();
        Self { origin: std::time::Instant::now(), origin_ns, handle, pauses: OnceLock::new(), _kept: kept }
    }
}

impl Backend for System {
    fn now(&self) -> Instant {
        Instant::from_nanos(match (monotonic_ns(), self.origin_ns) {
            (Some(now), Some(origin)) => now.saturating_sub(origin),
            _ => u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX),
        })
    }

    fn boot_time(&self) -> BootTime {
        // Without a boot clock, suspensions are not noticed.
        BootTime::new(since_boot().unwrap_or_else(|| self.origin.elapsed()))
    }

    fn wall_ms(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<()> {
        let deadline = self.origin + Duration::from_nanos(deadline.as_nanos());
        let _guard = self.handle.enter();
        Box::pin(tokio::time::sleep_until(deadline.into()))
    }

    fn spawn(&self, _name: &'static str, task: BoxFuture<()>) -> Abort {
        let abort = self.handle.spawn(task).abort_handle();
        Box::new(move || abort.abort())
    }

    fn spawn_thread(&self, name: &'static str, task: BoxFuture<()>) {
        let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || block_on(task));
        if let Err(error) = spawned {
            // The task is dropped, and with it the channel that it reads, which its users notice.
            tracing::error!(name, %error, "thread not started");
        }
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the system's random generator works");
    }

    fn pause_count(&self) -> Option<u64> {
        Some(self.pauses.get_or_init(Pauses::start).look())
    }

    /// This generator has no state in memory, so neither a fork nor the snapshot of a machine copies it.
    #[cfg(target_arch = "x86_64")]
    fn hardware_random(&self) -> Option<u64> {
        // The check of the processor is slow in a virtual machine.
        static GENERATOR: OnceLock<Option<rdrand::RdRand>> = OnceLock::new();
        let mut generator = (*GENERATOR.get_or_init(|| rdrand::RdRand::new().ok()))?;
        // Faulty processors report success with these two numbers.
        rand_core::TryRng::try_next_u64(&mut generator).ok().filter(|number| ![0, u64::MAX].contains(number))
    }
}

/// Polls `future` on this thread until it is done. The thread sleeps in between.
#[doc(hidden)]
pub fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let mut future = pin!(future);
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut cx = Context::from_waker(&waker);
    loop {
        match future.as_mut().poll(&mut cx) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::park(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn work_that_blocks_has_a_thread_of_its_own() {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let runtime = runtime(tokio.handle().clone());
        let (answer, question) = mpsc::channel();
        // Blocks its thread until a task of the runtime has run.
        let is_done = runtime.on_thread("blocked", move || question.recv());
        let heard = tokio.block_on(async {
            let task = runtime.spawn("answer", async move { answer.send(7) });
            task.await.unwrap().unwrap();
            is_done.await.unwrap()
        });
        assert_eq!(heard, Ok(7));
    }
}
