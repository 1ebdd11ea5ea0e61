//! Choice of the worker for each task.
//!
//! A connection and its requests share one worker, and wake each other without system calls. While one processor is enough, all
//! connections share the first worker, which then wakes once for many requests. Otherwise they spread over all workers, and a worker
//! that is still saturated passes new requests on.

use std::cell::Cell;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::abortable;
use nix::time::ClockId;
use rpc_core::driver::system;
use rpc_core::runtime::{Abort, Backend, BootTime, BoxFuture, Instant, Runtime};
use tokio::runtime::Handle;

use super::saturation::Saturation;

/// Time for which a saturated worker passes requests on.
const PASSING_TIME: Duration = Duration::from_millis(100);
/// Time for which connections stay spread. It is longer, because moving one takes system calls.
const SPREAD_TIME: Duration = Duration::from_secs(1);

thread_local! {
    /// Index of the worker that this thread is. A process has one set of workers.
    static OWN_INDEX: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Makes this thread the worker with that index.
pub(super) fn become_worker(index: usize) {
    OWN_INDEX.set(Some(index));
}

struct Worker {
    tokio: Handle,
    saturation: Saturation,
}

pub(super) struct Pool {
    workers: Vec<Worker>,
    /// Load of all workers together. Connections are spread while it holds.
    saturation: Saturation,
    /// Number of tasks that were given to the workers in turn.
    turn: AtomicUsize,
    /// Clocks, random numbers and further threads.
    system: Runtime,
    /// Start of the clock of `system`, or a moment later, so that no sleep ends early.
    origin: std::time::Instant,
}

impl Pool {
    pub(super) fn new(handles: Vec<Handle>) -> Self {
        let system = system::runtime(handles[0].clone());
        let elapsed = Duration::from_nanos(system.now().as_nanos());
        let origin = std::time::Instant::now() - elapsed;
        let worker = |tokio| Worker { tokio, saturation: Saturation::new(PASSING_TIME) };
        let workers = handles.into_iter().map(worker).collect();
        Self { workers, saturation: Saturation::new(SPREAD_TIME), turn: AtomicUsize::new(0), system, origin }
    }

    pub(super) fn count(&self) -> usize {
        self.workers.len()
    }

    pub(super) fn first(&self) -> &Handle {
        &self.workers[0].tokio
    }

    pub(super) fn nearby(self: &Arc<Self>) -> Runtime {
        Runtime::new(Arc::new(Spawner { pool: Arc::clone(self), start: Self::start_nearby }))
    }

    pub(super) fn moving(self: &Arc<Self>) -> Runtime {
        Runtime::new(Arc::new(Spawner { pool: Arc::clone(self), start: Self::start_moving }))
    }

    fn own(&self) -> Option<&Worker> {
        OWN_INDEX.get().map(|index| &self.workers[index])
    }

    fn next_index(&self) -> usize {
        self.turn.fetch_add(1, Ordering::Relaxed) % self.workers.len()
    }

    /// Returns this worker, or else the next one that is not saturated.
    fn nearest(&self) -> &Worker {
        let now = self.system.now();
        if let Some(own) = self.own()
            && !own.saturation.holds(now)
        {
            return own;
        }
        for _ in 0..self.count() {
            let other = &self.workers[self.next_index()];
            if !other.saturation.holds(now) {
                return other;
            }
        }
        // All are saturated, so passing a task on would only add work.
        self.own().unwrap_or(&self.workers[0])
    }

    fn start_nearby(self: &Arc<Self>, task: BoxFuture<()>) -> Abort {
        let abort = self.nearest().tokio.spawn(task).abort_handle();
        Box::new(move || abort.abort())
    }

    fn start_moving(self: &Arc<Self>, task: BoxFuture<()>) -> Abort {
        let (task, abort) = abortable(task);
        let home = self.next_index();
        self.move_to(self.place(home, self.system.now()), home, Box::pin(task.map(drop)));
        Box::new(move || abort.abort())
    }

    /// Returns the index of the worker for a moving task. `home` is its worker while such tasks are spread.
    fn place(&self, home: usize, now: Instant) -> usize {
        if self.saturation.holds(now) { home } else { 0 }
    }

    /// Runs a task on the worker `here`, until it ends or belongs to another worker.
    fn move_to(self: &Arc<Self>, here: usize, home: usize, mut task: BoxFuture<()>) {
        let pool = Arc::clone(self);
        self.workers[here].tokio.spawn(async move {
            let next = poll_fn(|cx| {
                let now = pool.system.now();
                pool.measure(&pool.workers[here], now);
                match pool.place(home, now) {
                    place if place == here => task.poll_unpin(cx).map(|()| None),
                    place => Poll::Ready(Some(place)),
                }
            });
            if let Some(next) = next.await {
                pool.move_to(next, home, task);
            }
        });
    }

    /// Measures the load if that is due. `own` is the worker that this thread is.
    fn measure(&self, own: &Worker, now: Instant) {
        if own.saturation.measure(now, thread_cpu_time) {
            let of_all = || self.workers.iter().map(|worker| worker.saturation.cpu_time()).sum();
            self.saturation.measure(now, of_all);
        }
    }
}

fn thread_cpu_time() -> Duration {
    // rustix would look for the vDSO, which crashes under valgrind.
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from).unwrap_or_default()
}

struct Spawner {
    pool: Arc<Pool>,
    start: fn(&Arc<Pool>, BoxFuture<()>) -> Abort,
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
        let _entered = self.pool.own().is_none().then(|| self.pool.first().enter());
        let deadline = self.pool.origin + Duration::from_nanos(deadline.as_nanos());
        Box::pin(tokio::time::sleep_until(deadline.into()))
    }

    fn spawn(&self, _name: &'static str, task: BoxFuture<()>) -> Abort {
        (self.start)(&self.pool, task)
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
    use std::num::NonZeroUsize;

    use tokio::runtime::Builder;
    use tokio::sync::oneshot;

    use super::super::Workers;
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

    /// Adds a measurement that lasts for an hour.
    fn set_load(pool: &Pool, saturation: &Saturation, percent: u32) {
        let later = pool.system.now() + HOUR;
        let second = Duration::from_secs(1);
        saturation.measure(later, || Duration::ZERO);
        saturation.measure(later + second, || second * percent / 100);
    }

    fn three_workers() -> Workers {
        Workers::start(NonZeroUsize::new(3).unwrap(), HOUR).unwrap()
    }

    #[test]
    fn a_task_stays_with_its_worker_unless_that_is_saturated_and_another_is_not() {
        let caller = Builder::new_current_thread().build().unwrap();
        for (percents, expected) in
            [([0, 0, 0], &[0][..]), ([90, 0, 0], &[1, 2]), ([90, 90, 0], &[2]), ([90; 3], &[0])]
        {
            let workers = three_workers();
            for (worker, percent) in workers.pool.workers.iter().zip(percents) {
                set_load(&workers.pool, &worker.saturation, percent);
            }
            let nearby = workers.nearby();
            let found = workers.pool.workers[0].tokio.spawn(async move { places(&nearby).await });
            assert!(caller.block_on(found).unwrap().iter().eq(expected), "{percents:?}");
        }
    }

    /// Starts a moving task that tells its worker each time it is asked.
    fn connection(workers: &Workers) -> impl Fn() -> usize + use<> {
        let (ask, mut questions) = tokio::sync::mpsc::unbounded_channel::<oneshot::Sender<usize>>();
        workers.moving().spawn("test", async move {
            while let Some(answer) = questions.recv().await {
                // It moves only between two polls.
                tokio::task::yield_now().await;
                answer.send(OWN_INDEX.get().unwrap()).unwrap();
            }
        });
        move || {
            let (answer, answered) = oneshot::channel();
            ask.send(answer).unwrap();
            answered.blocking_recv().unwrap()
        }
    }

    #[test]
    fn connections_share_a_worker_except_while_one_processor_is_not_enough() {
        let workers = three_workers();
        let connections = [connection(&workers), connection(&workers), connection(&workers)];
        let places = || connections.each_ref().map(|place| place());
        set_load(&workers.pool, &workers.pool.saturation, 0);
        assert_eq!(places(), [0, 0, 0]);

        workers.pool.saturation.hold_until(workers.pool.system.now() + HOUR);
        assert_eq!(places(), [0, 1, 2]);

        workers.pool.saturation.hold_until(workers.pool.system.now());
        assert_eq!(places(), [0, 0, 0]);
    }
}
