//! Linearizable reads that catch up with the leader together.
//!
//! The thread of consensus has little else to do, so it would start a round of messages for every few reads that the workers
//! hand over. Here they are collected until the workers have run their other tasks, and the round is done for all of them.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kv_client::api::KvError;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::oneshot;

use crate::follow::Follow;
use crate::service::{Running, Service};

/// Number of reads that may catch up at once without waiting for each other.
const ALONE_COUNT_MAX: usize = 2;

/// Reads of one node that are catching up.
#[derive(Default)]
pub(crate) struct CatchUps(Mutex<State>);

#[derive(Default)]
struct State {
    /// Number of reads, whether they are alone or not.
    count: usize,
    /// Reads for the next round.
    waiting: Vec<Waiting>,
    has_task: bool,
    /// The last round had several reads. Their clients come back together, and the first of them should not go alone.
    was_shared: bool,
}

struct Waiting {
    deadline: Instant,
    caught_up: oneshot::Sender<()>,
}

impl Service {
    /// As [`Follow::catch_up`], for the frequent reads.
    pub(crate) async fn catch_up_together(
        &self,
        running: &Running,
        deadline: Instant,
    ) -> Result<(), KvError> {
        let (_counted, is_crowded) = self.catch_ups.count_in();
        if is_crowded {
            // The rest of the time is for an attempt of its own, whose error says what is wrong.
            let patience = deadline - (deadline - self.runtime.now()) / 2;
            let caught_up = self.catch_ups.join(self.workers.runtime(), &running.follow, patience);
            if self.runtime.timeout_at(patience, caught_up).await == Ok(Ok(())) {
                return Ok(());
            }
        }
        // Boxed so that the reads of a busy node are small.
        Box::pin(running.follow.catch_up(deadline)).await
    }
}

impl CatchUps {
    /// Counts a read, and returns whether it should join the others.
    fn count_in(&self) -> (Counted<'_>, bool) {
        let mut state = self.lock();
        state.count += 1;
        (Counted(self), state.was_shared || state.count > ALONE_COUNT_MAX)
    }

    /// Adds a read to the next round. The channel closes if that fails.
    fn join(
        self: &Arc<Self>,
        workers: &Runtime,
        follow: &Arc<Follow>,
        deadline: Instant,
    ) -> oneshot::Receiver<()> {
        let (caught_up, answer) = oneshot::channel();
        let mut state = self.lock();
        state.waiting.push(Waiting { deadline, caught_up });
        if !mem::replace(&mut state.has_task, true) {
            drop(state);
            workers.spawn("catch-up", Arc::clone(self).serve(Arc::clone(follow)));
        }
        answer
    }

    /// Does rounds until no read waits. A round begins after all of its reads, so what it has seen is new enough for each.
    async fn serve(self: Arc<Self>, follow: Arc<Follow>) {
        loop {
            tokio::task::yield_now().await;
            let round = self.take_round();
            let Some(deadline) = round.iter().map(|read| read.deadline).min() else { return };
            if follow.catch_up(deadline).await.is_ok() {
                for read in round {
                    // The read may have run out of time.
                    let _ = read.caught_up.send(());
                }
            }
        }
    }

    /// Returns the reads that wait. If there are none, the next one starts a new task.
    fn take_round(&self) -> Vec<Waiting> {
        let mut state = self.lock();
        state.has_task = !state.waiting.is_empty();
        if state.has_task {
            state.was_shared = state.waiting.len() > 1;
        }
        mem::take(&mut state.waiting)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Read that counts until this is dropped.
struct Counted<'a>(&'a CatchUps);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.lock().count -= 1;
    }
}
