//! Saved steps of a flow, as the worker that claimed it knows them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::record::{Active, StepRecord, last_open, pack};
use super::store::Store;
use crate::api::{Condition, KvError, Operation, Relation, Test, Transaction};
use crate::plant::WORKER_WITHOUT_FENCE;
use crate::{Refusal, WriteError};

/// Steps of one flow during one claim. Each write has the condition that the claim still holds.
#[derive(Debug)]
pub(crate) struct Journal {
    pub(crate) store: Store,
    pub(crate) id: String,
    pub(crate) kind: String,
    pub(crate) once: u128,
    /// As [`Active::resumed_ms`].
    resumed_ms: u64,
    fence: Condition,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    steps: BTreeMap<String, StepRecord>,
    /// Number of the next step.
    next: u64,
    /// Steps whose results the function has got, in this order, until this is saved.
    seen: Vec<u64>,
    /// Changes of the function that this run has met, and whether they apply to this flow.
    changes: BTreeMap<String, bool>,
    /// Decisions that all services have recorded, by step. The end of the step removes them.
    recorded: BTreeMap<String, Bytes>,
    /// Leases of the timers that began during this claim, by step.
    timers: BTreeMap<String, u64>,
}

impl Journal {
    pub(crate) fn new(
        store: Store,
        id: String,
        flow: &Active,
        fence: Condition,
        steps: Vec<(String, StepRecord)>,
    ) -> Self {
        let next = steps.iter().map(|(_, step)| step.began + 1).max().unwrap_or(0);
        let state = State {
            steps: steps.into_iter().collect(),
            next,
            seen: Vec::new(),
            changes: BTreeMap::new(),
            recorded: BTreeMap::new(),
            timers: BTreeMap::new(),
        };
        let (kind, once, resumed_ms) = (flow.kind.clone(), flow.once, flow.resumed_ms);
        Self { store, id, kind, once, resumed_ms, fence, state: Mutex::new(state) }
    }

    /// Returns the condition of every write of the flow.
    pub(crate) fn fence(&self) -> Condition {
        if WORKER_WITHOUT_FENCE.is_planted() {
            // This always holds.
            let (key, test) = (self.store.keys.claim(&self.id), Test::Lease(u64::MAX));
            return Condition { key, relation: Relation::NotEqual, test };
        }
        self.fence.clone()
    }

    pub(crate) fn step(&self, name: &str) -> Option<StepRecord> {
        self.state().steps.get(name).cloned()
    }

    /// Returns the step at which the flow is.
    pub(crate) fn open_step(&self) -> Option<String> {
        last_open(self.state().steps.iter().map(|(name, step)| (&**name, step))).map(str::to_owned)
    }

    /// Returns the names of all steps in the order in which they began.
    pub(crate) fn in_order(&self) -> BTreeMap<u64, String> {
        self.state().steps.iter().map(|(name, step)| (step.began, name.clone())).collect()
    }

    /// Returns the steps whose results the function had got when step `horizon` began, in this order, each
    /// with the number of the first step that began afterwards.
    pub(crate) fn results(&self, horizon: u64) -> VecDeque<(u64, u64)> {
        let state = self.state();
        let mut steps: Vec<_> = state.steps.values().filter(|step| step.began <= horizon).collect();
        steps.sort_unstable_by_key(|step| step.began);
        let mut known = BTreeSet::new();
        let results = steps.iter().flat_map(|step| step.seen.iter().map(move |result| (*result, step.began)));
        results.filter(|(result, _)| known.insert(*result)).collect()
    }

    /// Returns whether the outcome of a step is not known.
    pub(crate) fn has_doubts(&self) -> bool {
        self.state().steps.values().any(StepRecord::is_in_doubt)
    }

    /// Returns whether an independent step is not undone.
    pub(crate) fn has_independent_steps(&self) -> bool {
        self.state().steps.values().any(|step| step.is_independent && step.is_open())
    }

    /// Returns the wall clock since which a step, or its compensation, is being attempted. Compensations run
    /// one after the other.
    pub(crate) fn attempted_since(&self, step: &StepRecord) -> u64 {
        let undone = self.state().steps.values().filter_map(|step| step.undone_ms).max();
        self.resumed_ms.max(step.began_ms).max(undone.unwrap_or(0))
    }

    /// Returns whether a change of the function applies to this flow. If later steps have begun, their
    /// records tell.
    pub(crate) fn has_change(&self, name: &str, has_later_steps: bool) -> bool {
        let mut state = self.state();
        let applies = !has_later_steps || state.steps.values().any(|step| step.changes.contains(name));
        *state.changes.entry(name.to_owned()).or_insert(applies)
    }

    /// Returns the record of a step that begins now.
    pub(crate) fn begin(&self, has_effect: bool, is_independent: bool) -> StepRecord {
        let mut state = self.state();
        state.next += 1;
        let changes = state.changes.iter().filter(|(_, applies)| **applies);
        StepRecord {
            began: state.next - 1,
            began_ms: self.store.runtime().wall_ms(),
            seen: state.seen.clone(),
            changes: changes.map(|(name, _)| name.clone()).collect(),
            has_effect,
            is_independent,
            failures: 0,
            trouble: None,
            end: None,
            undone_ms: None,
            undo_failures: 0,
            is_settled: false,
        }
    }

    fn put(&self, name: &str, step: &StepRecord) -> Operation {
        Operation::put(self.store.keys.step(&self.id, name), pack(step))
    }

    /// Returns the lease of the timer of a step, if it began during this claim.
    pub(crate) fn timer(&self, step: &str) -> Option<u64> {
        self.state().timers.get(step).copied()
    }

    /// Notes that the function gets the result of a step.
    pub(crate) fn note_seen(&self, step: u64) {
        self.state().seen.push(step);
    }

    /// Removes a decision at the end of the step that made it.
    pub(crate) fn remove_with(&self, step: &str, decision: Bytes) {
        self.state().recorded.insert(step.to_owned(), decision);
    }

    /// Saves a step, together with the timer that it waits for, if any.
    pub(crate) async fn save(
        &self,
        name: &str,
        step: StepRecord,
        timer: Option<Duration>,
    ) -> Result<(), WriteError> {
        let mut save = Transaction::default().when(self.fence()).then(self.put(name, &step));
        if let Some(decision) = self.state().recorded.remove(name) {
            save = save.then(Operation::delete(decision));
        }
        let mut lease = None;
        if let Some(time) = timer {
            // A task, because other flows wait for the lease that it grants, and this function may be stopped.
            let key = self.store.keys.timer(&self.id, name);
            let saving = save_with_timer(self.store.clone(), save, key, time);
            let saved = self.store.runtime().spawn("save of a timer", saving).await;
            lease = saved.unwrap_or_else(|_| Err(Refusal::Node(KvError::Unknown).into()))?;
        } else if !self.store.saves.share(&save).await? {
            self.store.client.commit(save).with_bound_lease().await.committed()?;
        }
        let mut state = self.state();
        state.timers.extend(lease.map(|lease| (name.to_owned(), lease)));
        state.seen.retain(|result| !step.seen.contains(result));
        state.steps.insert(name.to_owned(), step);
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Commits a save together with the timer `key`. Returns the lease of the timer.
async fn save_with_timer(
    store: Store,
    save: Transaction,
    key: Bytes,
    time: Duration,
) -> Result<Option<u64>, WriteError> {
    let lease = store.timers.lease(store.runtime(), time).await;
    let timer = Operation::put_with(key, Bytes::new(), lease.attach);
    let save = Transaction { grant_ms: lease.grant_ms, ..save }.then(timer);
    // If the flow ends first, it removes its timers, and their leases go with the last one.
    let saved = store.client.commit(save).with_bound_lease().await.committed();
    let lease = lease.answered(&saved);
    saved.map(|_| lease)
}
