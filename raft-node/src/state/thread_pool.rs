//! Threads for work that blocks or takes long, so that it stays off the thread of consensus.
//!
//! Threads start on demand, and end with their pool. In a simulation they are tasks.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rpc_core::runtime::Runtime;
use tokio::sync::oneshot;

/// Threads that take jobs in the order of their arrival. The callers limit the number of jobs that wait.
pub(crate) struct ThreadPool {
    runtime: Runtime,
    name: &'static str,
    thread_count_max: usize,
    queue: Arc<Mutex<Queue>>,
}

/// Either jobs wait, or threads do.
#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    /// The thread that has worked last is at the end, and works next: its caches are warm.
    idle: Vec<oneshot::Sender<Job>>,
    thread_count: usize,
}

type Job = Box<dyn FnOnce() + Send>;

impl ThreadPool {
    pub(crate) fn new(runtime: Runtime, name: &'static str, thread_count_max: usize) -> Self {
        Self { runtime, name, thread_count_max, queue: Arc::default() }
    }

    /// Runs `job` on one of the threads, unless the returned future is dropped before its turn.
    ///
    /// # Errors
    /// Fails if the job does, if it panics, or if no thread can be started.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, result) = oneshot::channel();
        self.submit(Box::new(move || {
            if !sender.is_closed() {
                // The caller may have left meanwhile.
                let _ = sender.send(job());
            }
        }));
        result
            .await
            .unwrap_or_else(|_| Err(io::Error::other(format!("the thread `{}` has ended early", self.name))))
    }

    fn submit(&self, job: Job) {
        let mut queue = self.queue.lock();
        if let Some(thread) = queue.idle.pop() {
            drop(queue);
            // If the thread has ended with its node, the job is dropped, which its caller notices.
            let _ = thread.send(job);
        } else if queue.thread_count < self.thread_count_max {
            queue.thread_count += 1;
            drop(queue);
            self.runtime.spawn_thread(self.name, Worker(Arc::downgrade(&self.queue)).work(job));
        } else {
            queue.jobs.push_back(job);
        }
    }
}

/// Thread of a pool. It counts until it is dropped.
struct Worker(Weak<Mutex<Queue>>);

impl Worker {
    async fn work(self, first: Job) {
        first();
        while let Ok(job) = self.next_job().await {
            job();
        }
    }

    /// Returns the channel for the next job. It closes when the pool is gone.
    fn next_job(&self) -> oneshot::Receiver<Job> {
        let (sender, job) = oneshot::channel();
        if let Some(queue) = self.0.upgrade() {
            let mut queue = queue.lock();
            match queue.jobs.pop_front() {
                Some(job) => drop(sender.send(job)),
                None => queue.idle.push(sender),
            }
        }
        job
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let Some(queue) = self.0.upgrade() else { return };
        let mut queue = queue.lock();
        queue.thread_count -= 1;
        // Without a thread, these jobs would wait for ever.
        let orphans = if queue.thread_count == 0 { std::mem::take(&mut queue.jobs) } else { VecDeque::new() };
        drop(queue);
        drop(orphans);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use rpc_core::driver::system;

    use super::*;

    #[test]
    fn a_blocked_job_holds_up_only_its_thread_and_a_panic_only_its_caller() {
        let tokio = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let pool = ThreadPool::new(system::runtime(tokio.handle().clone()), "test", 2);
        let (release, released) = mpsc::channel();
        tokio.block_on(async {
            let (blocked, second, third) = tokio::join!(
                pool.run(move || Ok(released.recv())),
                pool.run(|| Ok(2)),
                pool.run(move || Ok(release.send(1))),
            );
            assert_eq!((blocked.unwrap(), second.unwrap(), third.unwrap()), (Ok(1), 2, Ok(())));
            assert!(pool.run::<()>(|| panic!("a bug")).await.is_err());
            assert_eq!(pool.run(|| Ok(4)).await.unwrap(), 4);
        });
    }
}
