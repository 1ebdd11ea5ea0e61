//! Clock and background thread of a journaled store, as steps that the simulation takes.

use std::io;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::real::system::seams::{Job, Scheduler};

/// Scheduler that runs its job on request, or when the store waits for it. Clones share their state.
#[derive(Clone, Default)]
pub(in crate::sim) struct SimScheduler(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    now: Duration,
    /// Job that has not begun.
    job: Option<Job>,
    /// A job was spawned since [`SimScheduler::take_spawned`].
    has_spawned: bool,
    is_in_job: bool,
}

impl SimScheduler {
    /// Sets the time since the store was opened.
    pub(in crate::sim) fn set_time(&self, now: Duration) {
        self.0.lock().now = now;
    }

    /// Returns whether a job was spawned since the last call.
    pub(in crate::sim) fn take_spawned(&self) -> bool {
        mem::take(&mut self.0.lock().has_spawned)
    }

    /// Returns whether a job waits.
    pub(in crate::sim) fn has_job(&self) -> bool {
        self.0.lock().job.is_some()
    }

    /// Runs the job that waits, if there is one.
    pub(in crate::sim) fn run_job(&self) {
        let mut state = self.0.lock();
        assert!(!state.is_in_job, "a job would wait for itself");
        let Some(job) = state.job.take() else { return };
        state.is_in_job = true;
        drop(state);
        job();
        self.0.lock().is_in_job = false;
    }

    #[cfg(test)]
    pub(super) fn is_in_job(&self) -> bool {
        self.0.lock().is_in_job
    }
}

impl Scheduler for SimScheduler {
    fn now(&self) -> Duration {
        self.0.lock().now
    }

    fn spawn(&self, job: Job) -> io::Result<Job> {
        let mut state = self.0.lock();
        assert!(state.job.is_none(), "the store has not waited for its last job");
        state.job = Some(job);
        state.has_spawned = true;
        let scheduler = self.clone();
        Ok(Box::new(move || scheduler.run_job()))
    }

    fn while_syncing(
        &self,
        sync: &(dyn Fn() -> io::Result<()> + Sync),
        work: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        sync()?;
        work()
    }
}
