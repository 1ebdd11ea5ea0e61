//! Threads that serve the requests of clients.

use std::io;
use std::num::NonZeroUsize;

use rpc_core::driver::system;
use rpc_core::runtime::Runtime;
use tokio::runtime::Builder;

/// Number of polls after which a busy worker turns to its sockets and timers, and to the tasks that have yielded to form a batch.
const SWEEP_POLL_COUNT: u32 = 512;
/// Number of polls after which a task that another thread has woken is next. By default, tokio adapts it to about 200 µs.
const FOREIGN_TASK_INTERVAL: u32 = 61;

/// Starts the workers. They end with the tokio runtime.
pub(crate) fn start(count: NonZeroUsize) -> io::Result<(tokio::runtime::Runtime, Runtime)> {
    let tokio = Builder::new_multi_thread()
        .enable_all()
        .thread_name("worker")
        .worker_threads(count.get())
        .event_interval(SWEEP_POLL_COUNT)
        .global_queue_interval(FOREIGN_TASK_INTERVAL)
        .build()?;
    let workers = system::runtime(tokio.handle().clone());
    Ok((tokio, workers))
}
