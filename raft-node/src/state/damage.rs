//! Reports of damaged data, from the readers that find it to the one task that repairs it or stops the node.
//!
//! A failed checksum is reported where it is computed, so a caller that drops the error cannot hide it.

use std::collections::BTreeSet;
use std::{fmt, io};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Maximum number of suspects that are known at once. Further ones are found again afterwards.
pub(crate) const SUSPECTS_MAX: usize = 16_384;

/// Data that a reader could not verify. It may also have been removed during the read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Suspect {
    /// Row of the state, by its key in the tree.
    Row(Bytes),
    /// Log entry, by its index.
    Entry(u64),
}

/// Reports of one node.
#[derive(Default)]
pub(crate) struct DamageReports {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    suspects: BTreeSet<Suspect>,
    /// First damage for which the node must stop.
    fatal: Option<String>,
    is_widespread: bool,
    /// A task takes care of the reports. The commands for stopped nodes have none.
    has_repairer: bool,
    repair_count: u64,
    /// Requests that were not taken yet.
    purge: Option<u64>,
    wants_compaction: bool,
}

/// Error of a read whose suspect was reported.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Reported(io::Error);

/// Returns whether a read may succeed after a repair.
pub(crate) fn is_repairable(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Reported>())
}

impl DamageReports {
    /// Reports the error of a read if it means damage. Returns the error for the caller.
    #[cold]
    pub(crate) fn suspect(&self, suspect: Suspect, error: io::Error) -> io::Error {
        if error.kind() != io::ErrorKind::InvalidData {
            return error;
        }
        self.add([suspect]);
        io::Error::new(error.kind(), Reported(error))
    }

    pub(crate) fn add(&self, suspects: impl IntoIterator<Item = Suspect>) {
        self.change(|state| {
            let room = SUSPECTS_MAX - state.suspects.len();
            state.suspects.extend(suspects.into_iter().take(room));
        });
    }

    /// Stops the node if an error means damage for which there is no repair.
    pub(crate) fn report(&self, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData && !is_repairable(error) {
            self.give_up(error);
        }
    }

    /// Stops the node because its data is damaged.
    pub(crate) fn give_up(&self, what: impl fmt::Display) {
        self.change(|state| _ = state.fatal.get_or_insert_with(|| what.to_string()));
    }

    /// Waits until a read that has failed with `error` can be repeated. Returns that error if it never can.
    pub(crate) async fn recover_from(&self, error: io::Error) -> io::Result<()> {
        self.report(&error);
        if is_repairable(&error) && self.all_repaired().await { Ok(()) } else { Err(error) }
    }

    /// Waits until no suspect is left. Returns false if that will not happen.
    pub(crate) async fn all_repaired(&self) -> bool {
        self.wait_until(|state| state.suspects.is_empty() || !state.has_repairer).await;
        self.has_repairer()
    }

    /// Waits for a report.
    pub(crate) async fn reported(&self) {
        self.wait_until(State::has_reports).await;
    }

    pub(crate) fn has_reports(&self) -> bool {
        self.state.lock().has_reports()
    }

    pub(crate) fn suspects(&self) -> Vec<Suspect> {
        self.state.lock().suspects.iter().cloned().collect()
    }

    pub(crate) fn fatal(&self) -> Option<String> {
        self.state.lock().fatal.clone()
    }

    /// Returns whether the last round of repairs has met a row of which the other members have only damaged copies. They
    /// could not send a whole state then.
    pub(crate) fn is_widespread(&self) -> bool {
        self.state.lock().is_widespread
    }

    pub(crate) fn set_widespread(&self, is_widespread: bool) {
        self.state.lock().is_widespread = is_widespread;
    }

    /// Removes a suspect that is intact or gone.
    pub(crate) fn dismiss(&self, suspect: &Suspect) {
        self.change(|state| _ = state.suspects.remove(suspect));
    }

    /// Asks for a purge of the log up to a damaged entry that has no repair.
    pub(crate) fn ask_for_purge(&self, index: u64) {
        self.change(|state| state.purge = state.purge.max(Some(index)));
    }

    /// Waits for such a request, and returns its index.
    pub(crate) async fn purge_asked(&self) -> u64 {
        self.wait_until(|state| state.purge.is_some()).await;
        self.state.lock().purge.take().unwrap_or_default()
    }

    /// Asks for a compaction of the history that drops the lost versions.
    pub(crate) fn ask_for_compaction(&self) {
        self.change(|state| state.wants_compaction = true);
    }

    /// Waits for such a request.
    pub(crate) async fn compaction_asked(&self) {
        self.wait_until(|state| state.wants_compaction).await;
        self.state.lock().wants_compaction = false;
    }

    pub(crate) fn has_repairer(&self) -> bool {
        self.state.lock().has_repairer
    }

    pub(crate) fn set_repairer(&self, has_repairer: bool) {
        self.change(|state| state.has_repairer = has_repairer);
    }

    /// Logs and counts a repair.
    pub(crate) fn note_repair(&self, what: &str, source: &str) {
        tracing::warn!(%what, %source, "damaged data was repaired: check this node's disk");
        self.count_repairs(1);
    }

    pub(crate) fn count_repairs(&self, count: u64) {
        self.state.lock().repair_count += count;
    }

    pub(crate) fn repair_count(&self) -> u64 {
        self.state.lock().repair_count
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.notify_waiters();
    }

    async fn wait_until(&self, is_reached: fn(&State) -> bool) {
        loop {
            // Created before the check, so that a change in between is not missed.
            let changed = self.changed.notified();
            if is_reached(&self.state.lock()) {
                return;
            }
            changed.await;
        }
    }
}

impl State {
    fn has_reports(&self) -> bool {
        !self.suspects.is_empty() || self.fatal.is_some()
    }
}

/// Result of one step through the saved rows or the log.
pub(crate) struct Scanned<P> {
    pub(crate) suspects: Vec<Suspect>,
    /// Position of the next step, unless this was the last one.
    pub(crate) next: Option<P>,
}
