//! Status of the uploader, for operators.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use kv_client::api::BackupStatus;
use rpc_core::runtime::Runtime;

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
    /// Reason why this follower does not see the newest backups.
    unseen: Option<String>,
    /// Last error of each kind of [`Work`], until it succeeds.
    errors: [Option<String>; 2],
    failure_count: u64,
    earlier_clusters: Vec<String>,
}

impl Progress {
    pub(super) fn new(runtime: Runtime) -> Self {
        Self { runtime, state: Mutex::default() }
    }

    pub(super) fn set_uploading(&self, is_uploading: bool) {
        let mut state = self.lock();
        let since_ms = is_uploading.then(|| self.runtime.wall_ms());
        *state = State { since_ms, failure_count: state.failure_count, ..State::default() };
    }

    /// Sets the newest state that can be restored.
    pub(super) fn set_restorable(&self, covered: Option<Covered>) {
        self.lock().restorable = covered;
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

    /// Records why this follower does not see the newest backups. Only the first reason in a row is logged.
    pub(super) fn set_unseen(&self, reason: Option<String>) {
        let mut state = self.lock();
        match (&state.unseen, &reason) {
            (None, Some(reason)) => tracing::warn!("this node does not see the newest backups: {reason}"),
            (Some(_), None) => tracing::info!("this node sees the newest backups again"),
            _ => {}
        }
        state.unseen = reason;
    }

    /// Sets [`BackupStatus::earlier_clusters`]. Returns whether they have changed.
    pub(super) fn set_earlier_clusters(&self, series: &[String]) -> bool {
        std::mem::replace(&mut self.lock().earlier_clusters, series.to_vec()) != series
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
        status.age_ms = covered_ms.map_or(0, |covered_ms| self.runtime.wall_ms().saturating_sub(covered_ms));
        status.error = state.errors.iter().flatten().chain(&state.unseen).next().cloned();
        status.earlier_clusters.clone_from(&state.earlier_clusters);
        status
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
