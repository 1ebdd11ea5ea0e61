//! Threads that serve the requests of clients. Each has its own tokio runtime, so no task may block.
//!
//! 1. [`saturation`] measures their load.
//! 2. [`pool`] gives each task to one of them.

#![expect(clippy::disallowed_methods, reason = "this is a driver that hands time and tasks out")]

mod pool;
mod saturation;

use std::num::NonZeroUsize;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use rpc_core::runtime::Runtime;
use tokio::runtime::{Builder, EnterGuard, Handle};
use tokio::sync::SetOnce;

use self::pool::Pool;

/// Number of descriptors that the runtime of one worker takes.
pub(crate) const DESCRIPTOR_COUNT: u64 = 4;
/// Number of polls after which a busy worker turns to its sockets and timers, and to the tasks that have yielded to form a batch.
const SWEEP_POLL_COUNT: u32 = 512;

/// The workers of this process.
pub(crate) struct Workers {
    pool: Arc<Pool>,
    stop: Arc<SetOnce<()>>,
    /// Each worker sends its runtime here when it has stopped.
    stopped: mpsc::Receiver<tokio::runtime::Runtime>,
    /// Time limit for their end.
    end_time_max: Duration,
}

impl Workers {
    pub(crate) fn start(count: NonZeroUsize, end_time_max: Duration) -> io::Result<Self> {
        let stop = Arc::new(SetOnce::new());
        let (has_stopped, stopped) = mpsc::channel();
        let mut handles: Vec<Handle> = Vec::new();
        for index in 0..count.get() {
            let tokio =
                Builder::new_current_thread().enable_all().event_interval(SWEEP_POLL_COUNT).build()?;
            handles.push(tokio.handle().clone());
            let stop = Arc::clone(&stop);
            let has_stopped = has_stopped.clone();
            thread::Builder::new().name("worker".to_owned()).spawn(move || {
                pool::become_worker(index);
                tokio.block_on(stop.wait());
                let _ = has_stopped.send(tokio);
            })?;
        }
        Ok(Self { pool: Arc::new(Pool::new(handles)), stop, stopped, end_time_max })
    }

    #[cfg(feature = "http")]
    pub(crate) fn count(&self) -> usize {
        self.pool.count()
    }

    /// Returns the runtime whose tasks stay with the worker that starts them.
    pub(crate) fn nearby(&self) -> Runtime {
        self.pool.nearby()
    }

    /// Returns the runtime for connections, whose tasks move between the workers with the load.
    #[cfg_attr(
        not(any(test, feature = "http")),
        expect(dead_code, reason = "only the HTTP port has connections")
    )]
    pub(crate) fn moving(&self) -> Runtime {
        self.pool.moving()
    }

    /// Lets the first worker watch the sockets that this thread opens meanwhile.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.pool.first().enter()
    }
}

impl Drop for Workers {
    /// Drops all tasks, unless a worker is blocked for too long.
    fn drop(&mut self) {
        let deadline = std::time::Instant::now() + self.end_time_max;
        self.stop.set(()).expect("the workers end once");
        let left = || deadline.saturating_duration_since(std::time::Instant::now());
        // A task may wait for a timer of another worker, so no runtime ends before all have stopped.
        let stopped: Vec<_> = std::iter::from_fn(|| self.stopped.recv_timeout(left()).ok()).collect();
        if stopped.len() < self.pool.count() {
            return std::mem::forget(stopped);
        }
        for tokio in stopped {
            tokio.shutdown_timeout(left());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn their_end_drops_their_tasks() {
        let workers = Workers::start(NonZeroUsize::new(2).unwrap(), HOUR).unwrap();
        let (held, mut released) = oneshot::channel::<()>();
        let sleep = workers.nearby().sleep(HOUR);
        workers.moving().spawn("test", async move {
            sleep.await;
            drop(held);
        });
        drop(workers);
        assert_eq!(released.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }
}
