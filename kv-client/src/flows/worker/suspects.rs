//! Flows that may end the process of their worker, and functions that block their thread.
//!
//! A worker runs the function of each flow through [`Suspects::poll`]. So it knows which functions are on a
//! thread, and can stop all others for a moment while it runs a flow that may have ended earlier workers.
//! A stopped function must hold nothing that other requests need, so such work runs in tasks of its own.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime, Task};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::flows::state::journal::Journal;

/// Functions of one worker.
pub(crate) struct Suspects {
    runtime: Runtime,
    state: Mutex<State>,
    /// One permit if no flow runs alone.
    free: Arc<Semaphore>,
    /// Notified when no function is on a thread.
    idle: Notify,
}

#[derive(Default)]
struct State {
    /// Flow that runs alone.
    alone: Option<Alone>,
    /// Flows whose functions are on a thread, since when, and with their steps.
    running: BTreeMap<String, (Instant, Arc<Journal>)>,
    /// Functions that wait until no flow runs alone.
    held: Vec<Waker>,
}

/// Flow that runs alone.
struct Alone {
    id: String,
    /// Continues the other flows after [`ALONE_TIME_MAX`].
    deadline: Task<()>,
    _turn: OwnedSemaphorePermit,
}

impl Suspects {
    pub(super) fn new(runtime: &Runtime) -> Self {
        let free = Arc::new(Semaphore::new(1));
        Self { runtime: runtime.clone(), state: Mutex::default(), free, idle: Notify::new() }
    }

    /// Polls the function of a flow, unless another flow runs alone.
    pub(super) fn poll<T>(
        &self,
        journal: &Arc<Journal>,
        cx: &mut Context<'_>,
        function: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        {
            let mut state = self.state();
            if state.alone.as_ref().is_some_and(|alone| alone.id != journal.id) {
                state.held.push(cx.waker().clone());
                return Poll::Pending;
            }
            state.running.insert(journal.id.clone(), (self.runtime.now(), Arc::clone(journal)));
        }
        let polled = function(cx);
        let mut state = self.state();
        if let Some((begun, _)) = state.running.remove(&journal.id) {
            let blocked = self.runtime.now().saturating_since(begun);
            if blocked >= BLOCKED_MIN {
                let step = journal.open_step();
                tracing::warn!(
                    flow = journal.id,
                    step,
                    ?blocked,
                    "the function of a flow blocked its thread"
                );
            }
        }
        if state.running.is_empty() {
            self.idle.notify_waiters();
        }
        polled
    }

    /// Stops the functions of all other flows until [`Suspects::release`], but at most for
    /// [`ALONE_TIME_MAX`]. One flow at a time can run alone, and the others wait for it here. Returns false if
    /// the function of another flow does not leave its thread.
    pub(super) async fn isolate(self: &Arc<Self>, id: &str) -> bool {
        // If this future is dropped during the rest, the turn goes to the next suspect.
        let Ok(turn) = Arc::clone(&self.free).acquire_owned().await else { return false };
        // Between two that run alone, the others continue.
        self.runtime.sleep(REST).await;
        let deadline = self.runtime.spawn("deadline of a trial", Arc::clone(self).expire(id.to_owned()));
        self.state().alone = Some(Alone { id: id.to_owned(), deadline, _turn: turn });
        let is_idle = async {
            loop {
                let mut idle = pin!(self.idle.notified());
                idle.as_mut().enable();
                if self.state().running.is_empty() {
                    return;
                }
                idle.await;
            }
        };
        self.runtime.timeout(BLOCKED_MIN, is_idle).await.is_ok()
    }

    /// Continues the other flows if this one runs alone.
    pub(super) fn release(&self, id: &str) {
        let mut state = self.state();
        let Some(alone) = state.alone.take_if(|alone| alone.id == id) else { return };
        for waker in state.held.drain(..) {
            waker.wake();
        }
        drop(state);
        alone.deadline.abort();
    }

    async fn expire(self: Arc<Self>, id: String) {
        self.runtime.sleep(ALONE_TIME_MAX).await;
        tracing::warn!(flow = id, "the flow no longer runs alone, because the store did not answer in time");
        self.release(&id);
    }

    pub(super) fn runs_alone(&self, id: &str) -> bool {
        self.state().alone.as_ref().is_some_and(|alone| alone.id == id)
    }

    /// Logs functions that block a thread, as long as they do.
    pub(super) async fn watch(&self) -> Infallible {
        loop {
            self.runtime.sleep(WATCH_PAUSE).await;
            let now = self.runtime.now();
            for (id, (begun, journal)) in &self.state().running {
                let (blocked, step) = (now.saturating_since(*begun), journal.open_step());
                if blocked >= BLOCKED_MIN {
                    tracing::warn!(flow = id, step, ?blocked, "the function of a flow blocks its thread");
                }
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Time on a thread after which a function blocks it.
const BLOCKED_MIN: Duration = Duration::from_secs(1);
/// Time after which the other flows continue in any case. It is shorter than the time in which a function must
/// reach its saved steps.
const ALONE_TIME_MAX: Duration = Duration::from_secs(4);
/// Time in which all functions run before one runs alone.
const REST: Duration = Duration::from_millis(100);
/// Pause between two searches for functions that block their thread.
const WATCH_PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;

    use super::*;

    #[test]
    fn a_suspect_that_is_dropped_before_its_trial_passes_its_turn_on() {
        let world = World::new(1);
        let runtime = world.observer();
        world.run(async move {
            let suspects = Arc::new(Suspects::new(&runtime));
            assert!(runtime.timeout(REST / 2, suspects.isolate("dropped")).await.is_err());
            suspects.release("dropped");
            assert_eq!(runtime.timeout(2 * REST, suspects.isolate("next")).await.ok(), Some(true));
        });
    }

    #[test]
    fn a_suspect_runs_alone_only_until_its_deadline() {
        let world = World::new(2);
        let runtime = world.observer();
        world.run(async move {
            let suspects = Arc::new(Suspects::new(&runtime));
            assert!(suspects.isolate("slow").await);
            runtime.sleep(ALONE_TIME_MAX - REST).await;
            assert!(suspects.runs_alone("slow"));
            runtime.sleep(2 * REST).await;
            assert!(!suspects.runs_alone("slow"));
        });
    }
}
