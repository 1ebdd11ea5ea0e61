//! Steps that have no definite outcome after several attempts, as operators see them.
//!
//! A worker shows all of them in one key of the store. So attempts cost a flow no writes, and a service that
//! does not answer does not load the store.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::record::pack;
use super::store::{DENIED_PAUSE, Store};
use crate::api::{Attach, Operation, Transaction};

/// Step that has no definite outcome, or whose compensation has none.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Unsettled {
    pub(crate) flow: String,
    pub(crate) step: String,
    pub(crate) began_ms: u64,
    /// True if the step took effect and is being undone.
    pub(crate) took_effect: bool,
    /// Number of attempts.
    pub(crate) failures: u32,
    /// Error of the last one.
    pub(crate) trouble: String,
}

/// Steps of one worker.
#[derive(Debug, Default)]
pub(crate) struct Report {
    state: Mutex<State>,
    /// Notified after each change.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Number of the next place.
    next: u64,
    steps: BTreeMap<u64, Unsettled>,
}

/// Place of one step in the report. The step is removed when this is dropped.
pub(crate) struct ReportSlot<'a> {
    report: &'a Report,
    number: u64,
}

impl Report {
    /// Returns a place for a step, which is empty at first.
    pub(crate) fn slot(&self) -> ReportSlot<'_> {
        let mut state = self.state();
        state.next += 1;
        ReportSlot { report: self, number: state.next }
    }

    /// Saves the report after each change, with a pause in between. It ends with this lease.
    pub(crate) async fn publish(&self, store: &Store, lease: u64) -> Infallible {
        let key = store.keys.report(lease);
        let mut is_saved = false;
        loop {
            self.changed.notified().await;
            let steps: Vec<_> = self.state().steps.values().take(STEPS_SHOWN_MAX).cloned().collect();
            let change = if !steps.is_empty() {
                Operation::put_with(key.clone(), pack(&steps), Attach::To(lease))
            } else if is_saved {
                Operation::delete(key.clone())
            } else {
                continue;
            };
            let saved = store.client.commit(Transaction::default().then(change)).await.committed();
            if let Err(error) = &saved {
                tracing::debug!(%error, "the steps in trouble are not shown yet");
                self.changed.notify_one();
            }
            is_saved = saved.is_err() || !steps.is_empty();
            let is_denied = saved.is_err_and(|error| error.is_denial());
            store.runtime().sleep(if is_denied { DENIED_PAUSE } else { PAUSE }).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl ReportSlot<'_> {
    pub(crate) fn show(&self, mut step: Unsettled) {
        step.trouble.truncate(step.trouble.floor_char_boundary(TROUBLE_SIZE_MAX));
        self.report.state().steps.insert(self.number, step);
        self.report.changed.notify_one();
    }
}

impl Drop for ReportSlot<'_> {
    fn drop(&mut self) {
        self.report.state().steps.remove(&self.number);
        self.report.changed.notify_one();
    }
}

/// Pause between two writes of the report.
const PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of steps in a report: those that have been in it for the longest time.
const STEPS_SHOWN_MAX: usize = 1_000;
/// Maximum length of an error in a report, in bytes. With it, the longest report fits into a value.
const TROUBLE_SIZE_MAX: usize = 200;
