//! Status of the uploader and the verifier, for operators.

use std::fmt;

use kv_backup::Series;
use kv_client_protocol::api::BackupStatus;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};

/// State that the backups have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Covered {
    pub(super) revision: u64,
    /// Wall clock at which that was the newest state of the cluster.
    pub(super) time_ms: u64,
}

/// Kind of work that can fail.
#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    Changes,
    Snapshots,
    Retention,
}

pub(super) struct Progress {
    runtime: Runtime,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Wall clock at which this node began to upload; `None` while it does not.
    since_ms: Option<u64>,
    restorable: Option<Covered>,
    /// Index of the log up to which the segments have all changes.
    uploaded_index: u64,
    /// Last error of each kind of [`Work`], until it succeeds.
    errors: [Option<String>; 3],
    failure_count: u64,
    series: Option<Series>,
    /// `None` unless this node verifies.
    verification: Option<Verification>,
}

struct Verification {
    /// Newest revision that this node has read from the target, with all that it needs.
    revision: Option<u64>,
    /// End of the last round that has found nothing wrong, or the beginning of the first one.
    since: Instant,
    /// Finding of the last round.
    problem: Option<String>,
}

impl Progress {
    pub(super) fn new(runtime: Runtime) -> Self {
        Self { runtime, state: Mutex::default() }
    }

    pub(super) fn set_uploading(&self, is_uploading: bool) {
        let mut state = self.lock();
        let since_ms = is_uploading.then(|| self.runtime.wall_ms());
        let verification = state.verification.take();
        *state = State { since_ms, failure_count: state.failure_count, verification, ..State::default() };
    }

    /// Sets the newest state that can be restored.
    pub(super) fn set_restorable(&self, covered: Option<Covered>) {
        self.lock().restorable = covered;
    }

    pub(super) fn set_series(&self, series: Series) {
        self.lock().series = Some(series);
    }

    pub(super) fn set_uploaded(&self, index: u64) {
        self.lock().uploaded_index = index;
    }

    /// Returns whether this node uploads to a target that works, and has not reached the entry at `index`.
    pub(super) fn is_on_its_way(&self, index: u64) -> bool {
        let state = self.lock();
        state.since_ms.is_some()
            && state.errors[Work::Changes as usize].is_none()
            && state.uploaded_index < index
    }

    pub(super) fn set_verifying(&self, is_verifying: bool) {
        let begun = Verification { revision: None, since: self.runtime.now(), problem: None };
        self.lock().verification = is_verifying.then_some(begun);
    }

    pub(super) fn set_verified(&self, revision: u64) {
        let verified = Verification { revision: Some(revision), since: self.runtime.now(), problem: None };
        if self.lock().verification.replace(verified).is_some_and(|before| before.problem.is_some()) {
            tracing::info!("this node verifies the newest backups again");
        }
    }

    /// Withdraws earlier findings, but does not count as a verification.
    pub(super) fn set_nothing_to_verify(&self) {
        if let Some(verification) = &mut self.lock().verification {
            verification.revision = None;
            verification.problem = None;
        }
    }

    /// Records why the backups cannot be verified. Only the first reason in a row is logged.
    pub(super) fn set_unverified(&self, reason: String) {
        let mut state = self.lock();
        let Some(verification) = &mut state.verification else { return };
        if verification.problem.is_none() {
            tracing::warn!("this node cannot verify the newest backups: {reason}");
        }
        verification.problem = Some(reason);
    }

    pub(super) fn succeeded(&self, work: Work) {
        if self.lock().errors[work as usize].take().is_some() {
            tracing::info!(?work, "backups work again");
        }
    }

    /// Records an error. Only the first one in a row is logged.
    pub(super) fn failed(&self, work: Work, error: &dyn fmt::Display) {
        let mut state = self.lock();
        state.failure_count += 1;
        if state.errors[work as usize].replace(error.to_string()).is_none() {
            tracing::warn!(?work, %error, "a backup has failed, and is tried again");
        }
    }

    pub(super) fn failure_count(&self) -> u64 {
        self.lock().failure_count
    }

    pub(super) fn status(&self) -> BackupStatus {
        let state = self.lock();
        let covered_ms = state.restorable.map(|covered| covered.time_ms).or(state.since_ms);
        let mut status = BackupStatus::default();
        status.is_uploading = state.since_ms.is_some();
        status.revision = state.restorable.map(|covered| covered.revision);
        // A clock that has gone back must not make old backups look current.
        status.age_ms = covered_ms.map_or(0, |covered_ms| self.runtime.wall_ms().abs_diff(covered_ms));
        status.error = state.errors.iter().flatten().next().cloned();
        if let Some(verification) = &state.verification {
            status.verified_revision = verification.revision;
            status.verified_age_ms = Some((self.runtime.now() - verification.since).as_millis() as u64);
            status.error = status.error.or_else(|| verification.problem.clone());
        }
        status.moved_to = state.series.filter(|series| series.rollbacks > 0).map(|series| series.to_string());
        status
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
