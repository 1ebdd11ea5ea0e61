//! Threads that serve the requests of clients.
//!
//! After a task, tokio runs the one that it has woken. That is fastest for a single request. But a busy worker would take each
//! request through all of its stages before the next one, whose code does not fit into the caches of the processor, and make a
//! system call for every few answers. So it runs its tasks in order instead, and its connections last.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use rpc_core::driver::system;
use rpc_core::runtime::{Abort, Backend, BootTime, BoxFuture, Instant, Runtime};
use tokio::runtime::{Builder, Handle};

/// Number of polls without a pause from which on a worker is busy. A single request needs fewer.
const BUSY_POLL_COUNT: u32 = 16;
/// Number of polls after which a busy worker turns to its sockets, timers and connections.
const SWEEP_POLL_COUNT: u32 = 512;
/// Number of polls after which a task that another thread has woken is next. By default, tokio adapts it to about 200 µs.
const FOREIGN_TASK_INTERVAL: u32 = 61;
/// Name of the port's task for one connection, which sends the answers of all of its streams.
const CONNECTION_TASK: &str = "http connection";

thread_local! {
    /// Number of polls since this worker last had nothing to do.
    static POLL_COUNT: Cell<u32> = const { Cell::new(0) };
}

/// Starts the workers. They end with the tokio runtime.
pub(crate) fn start(count: NonZeroUsize) -> io::Result<(tokio::runtime::Runtime, Runtime)> {
    let tokio = Builder::new_multi_thread()
        .enable_all()
        .thread_name("worker")
        .worker_threads(count.get())
        .event_interval(SWEEP_POLL_COUNT)
        .global_queue_interval(FOREIGN_TASK_INTERVAL)
        .on_thread_park(|| POLL_COUNT.set(0))
        .build()?;
    let handle = tokio.handle().clone();
    let workers = Workers { system: system::runtime(handle.clone()), handle };
    Ok((tokio, Runtime::new(Arc::new(workers))))
}

/// Runtime of the system, with another order of tasks.
struct Workers {
    system: Runtime,
    handle: Handle,
}

impl Backend for Workers {
    fn now(&self) -> Instant {
        self.system.now()
    }

    fn boot_time(&self) -> BootTime {
        self.system.boot_time()
    }

    fn wall_ms(&self) -> u64 {
        self.system.wall_ms()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<()> {
        self.system.sleep_until(deadline)
    }

    fn spawn(&self, name: &'static str, task: BoxFuture<()>) -> Abort {
        let place = if name == CONNECTION_TASK { Place::AfterSweep } else { Place::EndOfQueue };
        let abort = self.handle.spawn(queueing(place, task)).abort_handle();
        Box::new(move || abort.abort())
    }

    fn spawn_thread(&self, name: &'static str, task: BoxFuture<()>) {
        self.system.spawn_thread(name, task);
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.system.fill_random(bytes);
    }
}

/// Place that a task takes when it is woken on a busy worker.
#[derive(Clone, Copy)]
enum Place {
    /// Behind the tasks that are ready.
    EndOfQueue,
    /// Also behind those that they wake, for at most [`SWEEP_POLL_COUNT`] polls.
    AfterSweep,
}

/// Runs `task`, which first goes to its place each time it is woken on a busy worker.
fn queueing(place: Place, mut task: BoxFuture<()>) -> impl Future<Output = ()> {
    let mut has_queued = false;
    poll_fn(move |cx| {
        if !has_queued && POLL_COUNT.get() >= BUSY_POLL_COUNT {
            has_queued = true;
            return match place {
                Place::EndOfQueue => {
                    // tokio does not prefer a task that has woken itself.
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
                Place::AfterSweep => {
                    let deferred = pin!(tokio::task::yield_now()).poll(cx);
                    assert!(deferred.is_pending(), "the first poll of a yield only arranges the next one");
                    Poll::Pending
                }
            };
        }
        has_queued = false;
        POLL_COUNT.set(POLL_COUNT.get().saturating_add(1));
        task.as_mut().poll(cx)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_busy_worker_runs_its_tasks_in_order_and_its_connections_last() {
        let (_tokio, workers) = start(NonZeroUsize::MIN).unwrap();
        let (log, logged) = mpsc::channel();
        let spawner = workers.clone();
        workers.spawn("busy", async move {
            POLL_COUNT.set(BUSY_POLL_COUNT);
            let connection_log = log.clone();
            spawner.spawn(CONNECTION_TASK, async move { connection_log.send("connection") });
            for _ in 0..3 {
                let (log, next) = (log.clone(), spawner.clone());
                spawner.spawn("stream", async move {
                    log.send("stream").unwrap();
                    next.spawn("request", async move { log.send("request") });
                });
            }
        });
        let order: Vec<_> = logged.iter().collect();
        assert_eq!(order, ["stream", "stream", "stream", "request", "request", "request", "connection"]);
    }
}
