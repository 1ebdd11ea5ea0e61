//! Threads that serve the requests of clients.
//!
//! Each worker has its own tokio runtime, and a task stays on the worker on which it was started. So a connection and its
//! requests share one thread, and wake each other without system calls. Only a worker that is saturated passes new tasks on.

#![expect(clippy::disallowed_methods, reason = "this is a driver that hands time and tasks out")]

mod saturation;

use std::cell::Cell;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use rpc_core::driver::system;
use rpc_core::runtime::{Abort, Backend, BootTime, BoxFuture, Instant, Runtime};
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::{Builder, EnterGuard, Handle};
use tokio::sync::SetOnce;

use self::saturation::Saturation;

/// Number of descriptors that the runtime of one worker takes.
pub(crate) const DESCRIPTOR_COUNT: u64 = 4;
/// Number of polls after which a busy worker turns to its sockets and timers, and to the tasks that have yielded to form a batch.
const SWEEP_POLL_COUNT: u32 = 512;

thread_local! {
    /// Index of the worker that this thread is. A process has one set of workers.
    static OWN_INDEX: Cell<Option<usize>> = const { Cell::new(None) };
}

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
        let mut workers: Vec<Worker> = Vec::new();
        for index in 0..count.get() {
            let tokio =
                Builder::new_current_thread().enable_all().event_interval(SWEEP_POLL_COUNT).build()?;
            workers.push(Worker { tokio: tokio.handle().clone(), saturation: Saturation::default() });
            let (stop, has_stopped) = (Arc::clone(&stop), has_stopped.clone());
            thread::Builder::new().name("worker".to_owned()).spawn(move || {
                OWN_INDEX.set(Some(index));
                tokio.block_on(stop.wait());
                let _ = has_stopped.send(tokio);
            })?;
        }
        let system = system::runtime(workers[0].tokio.clone());
        let elapsed = Duration::from_nanos(system.now().as_nanos());
        let origin = std::time::Instant::now() - elapsed;
        Ok(Self {
            pool: Arc::new(Pool { workers, turn: AtomicUsize::new(0), system, origin }),
            stop,
            stopped,
            end_time_max,
        })
    }

    #[cfg(feature = "http")]
    pub(crate) fn count(&self) -> usize {
        self.pool.workers.len()
    }

    /// Returns the runtime whose tasks stay with the worker that starts them.
    pub(crate) fn nearby(&self) -> Runtime {
        Runtime::new(Arc::new(Spawner { pool: Arc::clone(&self.pool), place: Pool::nearby }))
    }

    /// Returns the runtime whose tasks go to the workers in turn.
    #[cfg(any(test, feature = "http"))]
    pub(crate) fn in_turn(&self) -> Runtime {
        Runtime::new(Arc::new(Spawner { pool: Arc::clone(&self.pool), place: Pool::in_turn }))
    }

    /// Lets the first worker watch the sockets that this thread opens meanwhile.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.pool.workers[0].tokio.enter()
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
        if stopped.len() < self.pool.workers.len() {
            return std::mem::forget(stopped);
        }
        for tokio in stopped {
            tokio.shutdown_timeout(left());
        }
    }
}

struct Worker {
    tokio: Handle,
    saturation: Saturation,
}

struct Pool {
    workers: Vec<Worker>,
    /// Number of tasks that were given to the workers in turn.
    turn: AtomicUsize,
    /// Clocks, random numbers and further threads.
    system: Runtime,
    /// Start of the clock of `system`, or a moment later, so that no sleep ends early.
    origin: std::time::Instant,
}

impl Pool {
    fn own(&self) -> Option<&Worker> {
        OWN_INDEX.get().map(|index| &self.workers[index])
    }

    fn nearby(&self) -> &Worker {
        let Some(own) = self.own() else { return self.in_turn() };
        if own.saturation.measure(self.system.now(), thread_cpu_time) { self.in_turn() } else { own }
    }

    /// Returns the next worker that is not saturated. If all are, passing a task on would only add work.
    fn in_turn(&self) -> &Worker {
        let next = || &self.workers[self.turn.fetch_add(1, Ordering::Relaxed) % self.workers.len()];
        let now = self.system.now();
        let mut round = std::iter::repeat_with(next).take(self.workers.len());
        round.find(|worker| !worker.saturation.holds(now)).or_else(|| self.own()).unwrap_or_else(next)
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

struct Spawner {
    pool: Arc<Pool>,
    /// Chooses the worker for a new task.
    place: fn(&Pool) -> &Worker,
}

impl Backend for Spawner {
    fn now(&self) -> Instant {
        self.pool.system.now()
    }

    fn boot_time(&self) -> BootTime {
        self.pool.system.boot_time()
    }

    fn wall_ms(&self) -> u64 {
        self.pool.system.wall_ms()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<()> {
        let _entered = self.pool.own().is_none().then(|| self.pool.workers[0].tokio.enter());
        let deadline = self.pool.origin + Duration::from_nanos(deadline.as_nanos());
        Box::pin(tokio::time::sleep_until(deadline.into()))
    }

    fn spawn(&self, _name: &'static str, task: BoxFuture<()>) -> Abort {
        let abort = (self.place)(&self.pool).tokio.spawn(task).abort_handle();
        Box::new(move || abort.abort())
    }

    fn spawn_thread(&self, name: &'static str, task: BoxFuture<()>) {
        self.pool.system.spawn_thread(name, task);
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.pool.system.fill_random(bytes);
    }

    fn hardware_random(&self) -> Option<u64> {
        Some(self.pool.system.nonce())
    }

    fn pause_count(&self) -> Option<u64> {
        self.pool.system.pause_count()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tokio::sync::oneshot;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    /// Starts four tasks, and returns the workers that they ran on.
    async fn places(runtime: &Runtime) -> BTreeSet<usize> {
        let mut places = BTreeSet::new();
        for _ in 0..4 {
            places.insert(runtime.spawn("test", async { OWN_INDEX.get().unwrap() }).await.unwrap());
        }
        places
    }

    /// Gives a worker a measurement that lasts for an hour.
    fn set_load(pool: &Pool, index: usize, percent: u32) {
        let (later, second) = (pool.system.now() + HOUR, Duration::from_secs(1));
        let saturation = &pool.workers[index].saturation;
        saturation.measure(later, || Duration::ZERO);
        saturation.measure(later + second, || second * percent / 100);
    }

    #[test]
    fn a_task_stays_with_its_worker_unless_that_is_saturated_and_another_is_not() {
        let caller = Builder::new_current_thread().build().unwrap();
        for (percents, expected) in
            [([0, 0, 0], &[0][..]), ([90, 0, 0], &[1, 2]), ([90, 90, 0], &[2]), ([90; 3], &[0])]
        {
            let workers = Workers::start(NonZeroUsize::new(3).unwrap(), HOUR).unwrap();
            assert_eq!(caller.block_on(places(&workers.in_turn())).len(), 3);
            for (index, percent) in percents.into_iter().enumerate() {
                set_load(&workers.pool, index, percent);
            }
            let nearby = workers.nearby();
            let found = workers.pool.workers[0].tokio.spawn(async move { places(&nearby).await });
            assert!(caller.block_on(found).unwrap().iter().eq(expected), "{percents:?}");
        }
    }

    #[test]
    fn their_end_drops_their_tasks() {
        let workers = Workers::start(NonZeroUsize::new(2).unwrap(), HOUR).unwrap();
        let (held, mut released) = oneshot::channel::<()>();
        let sleep = workers.nearby().sleep(HOUR);
        workers.in_turn().spawn("test", async move {
            sleep.await;
            drop(held);
        });
        drop(workers);
        assert_eq!(released.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }
}
