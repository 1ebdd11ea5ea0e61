//! Requests that share one round of messages, which costs about as much for a hundred of them as for one.
//!
//! A lone request begins its round at once. Under load, two rules make batches:
//! - A request wakes the batcher only after its thread has run its other tasks, which may add theirs.
//! - The next batch fills until the rounds before it have ended, for at most [`FILLING_TIME_MAX`]. A large one goes as
//!   soon as it has half the size of the last, so that clients, leader and followers each have a batch to work on.
//!
//! A round begins after all of its requests were added. Linearizable reads rely on that.

use std::future::poll_fn;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use rpc_core::runtime::{BoxFuture, Runtime};

/// Number of requests under way from which on the next batch waits for them. A few callers never wait for each other.
pub(super) const LOADED_COUNT: usize = 4;
/// Maximum time of that wait. With a slow disk or distant members, several rounds are under way.
pub(super) const FILLING_TIME_MAX: Duration = Duration::from_millis(5);
/// Minimum size of a batch that does not wait for the rounds before it.
const OVERLAPPING_COUNT_MIN: usize = 16;

/// Queue of requests, with the task that serves them. The task ends when this is dropped.
pub(super) struct Batcher<T>(Arc<Mutex<Queue<T>>>);

struct Queue<T> {
    waiting: Vec<T>,
    /// Set while the task is ready for another batch.
    task: Option<Waker>,
    /// Number of requests for which it wants to be woken.
    awaited_count: usize,
    /// The last batch was no lone request. Its clients come back together, and the first of them should not go alone.
    is_shared: bool,
    is_closed: bool,
}

impl<T: Send + 'static> Batcher<T> {
    /// Starts the task. It calls `round` for each batch, and has at most `rounds_max` of them under way.
    pub(super) fn start(
        runtime: &Runtime,
        name: &'static str,
        rounds_max: usize,
        round: impl Fn(Vec<T>) -> BoxFuture<()> + Send + 'static,
    ) -> Self {
        let queue =
            Queue { waiting: Vec::new(), task: None, awaited_count: 1, is_shared: false, is_closed: false };
        let queue = Arc::new(Mutex::new(queue));
        runtime.spawn(name, Self(Arc::clone(&queue)).serve(runtime.clone(), rounds_max, round));
        Self(queue)
    }

    /// Adds a request to the next batch. It is dropped if the task has ended.
    pub(super) fn add(&self, request: T) {
        let mut queue = self.0.lock();
        if queue.is_closed {
            return;
        }
        queue.waiting.push(request);
        if queue.waiting.len() < queue.awaited_count {
            return;
        }
        // The waker stays, so that no request depends on the thread of an earlier one.
        let Some(task) = queue.task.clone() else { return };
        let is_shared = queue.is_shared;
        drop(queue);
        if is_shared { wake_after_other_tasks(&task) } else { task.wake() }
    }

    /// Returns the number of requests that wait for their round.
    pub(super) fn count(&self) -> usize {
        self.0.lock().waiting.len()
    }

    async fn serve(self, runtime: Runtime, rounds_max: usize, round: impl Fn(Vec<T>) -> BoxFuture<()>) {
        let mut rounds = FuturesUnordered::new();
        loop {
            let batch = poll_fn(|cx| {
                while let Poll::Ready(Some(())) = rounds.poll_next_unpin(cx) {}
                if rounds.len() < rounds_max { self.poll_batch(cx, rounds.len()) } else { Poll::Pending }
            });
            let Some(batch) = batch.await else { return };
            let is_loaded = batch.len() + rounds.len() >= LOADED_COUNT;
            let full_count = (batch.len() / 2).max(OVERLAPPING_COUNT_MIN);
            rounds.push(round(batch));
            if is_loaded {
                let filled = poll_fn(|cx| {
                    while let Poll::Ready(Some(())) = rounds.poll_next_unpin(cx) {}
                    if rounds.is_empty() { Poll::Ready(()) } else { self.poll_full(cx, full_count) }
                });
                // Rounds that take longer go on beside the next one.
                let _ = runtime.timeout(FILLING_TIME_MAX, filled).await;
            }
        }
    }

    fn poll_full(&self, cx: &Context<'_>, count: usize) -> Poll<()> {
        let mut queue = self.0.lock();
        if queue.waiting.len() >= count {
            queue.task = None;
            return Poll::Ready(());
        }
        queue.awaited_count = count;
        queue.task = Some(cx.waker().clone());
        Poll::Pending
    }

    fn poll_batch(&self, cx: &Context<'_>, round_count: usize) -> Poll<Option<Vec<T>>> {
        let mut queue = self.0.lock();
        if queue.is_closed {
            return Poll::Ready(None);
        }
        if queue.waiting.is_empty() {
            queue.awaited_count = 1;
            queue.task = Some(cx.waker().clone());
            return Poll::Pending;
        }
        queue.task = None;
        queue.is_shared = queue.waiting.len() + round_count > 1;
        Poll::Ready(Some(mem::take(&mut queue.waiting)))
    }
}

/// The task has a handle too, so the end of either side closes the queue.
impl<T> Drop for Batcher<T> {
    fn drop(&mut self) {
        let mut queue = self.0.lock();
        queue.is_closed = true;
        let (task, _unserved) = (queue.task.take(), mem::take(&mut queue.waiting));
        drop(queue);
        if let Some(task) = task {
            task.wake();
        }
    }
}

/// Wakes a task once this thread has run the tasks that are ready, and has polled its sockets.
fn wake_after_other_tasks(task: &Waker) {
    // The first poll of a yield arranges just that. Outside of tokio, it wakes the task at once.
    let yielded = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(task));
    assert!(yielded.is_pending(), "a yield takes two polls");
}

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;

    use super::*;

    /// Adds one request at each of these times in ms, and returns the start and the size of each round.
    fn rounds_of(arrivals: &[u64], round_ms: u64, rounds_max: usize) -> Vec<(u64, usize)> {
        let arrivals = arrivals.to_vec();
        let world = World::new(1);
        let runtime = world.observer();
        world.run(async move {
            let begun = Arc::new(Mutex::new(Vec::new()));
            let (log, clock) = (Arc::clone(&begun), runtime.clone());
            let batcher = Batcher::start(&runtime, "test", rounds_max, move |batch: Vec<()>| {
                log.lock().push((clock.now().as_micros() / 1_000, batch.len()));
                clock.sleep(Duration::from_millis(round_ms))
            });
            let start = runtime.now();
            for together in arrivals.chunk_by(u64::eq) {
                runtime.sleep_until(start + Duration::from_millis(together[0])).await;
                together.iter().for_each(|_| batcher.add(()));
            }
            runtime.sleep(Duration::from_secs(1)).await;
            begun.lock().clone()
        })
    }

    #[test]
    fn a_few_callers_do_not_wait_for_each_other() {
        assert_eq!(rounds_of(&[0, 1, 2], 100, 4), [(0, 1), (1, 1), (2, 1)]);
    }

    #[test]
    fn under_load_a_batch_fills_until_the_last_round_ends_or_takes_too_long() {
        assert_eq!(rounds_of(&[0, 0, 0, 0, 1, 2], 3, 4), [(0, 4), (3, 2)]);
        assert_eq!(rounds_of(&[0, 0, 0, 0, 1, 2], 100, 4), [(0, 4), (5, 2)]);
    }

    #[test]
    fn a_batch_of_half_the_size_overlaps_the_last_one() {
        let arrivals = [&[0; 40][..], &[1; 19], &[2], &[3]].concat();
        assert_eq!(rounds_of(&arrivals, 4, 4), [(0, 40), (2, 20), (6, 1)]);
    }

    #[test]
    fn rounds_that_hang_do_not_pile_up() {
        assert_eq!(rounds_of(&[0, 10, 20, 30], 100, 2), [(0, 1), (10, 1), (100, 2)]);
    }
}
