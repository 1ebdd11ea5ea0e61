//! One run of the function of a flow.
//!
//! A function runs from its top whenever a worker takes over, and once more for each step that is undone. It
//! gets the saved results in the order of the first run, each between the same steps. So steps side by side
//! meet the same state again, and of two that race, the same one wins.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::{IntoFuture, pending};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::rpc::codec;
use rpc_core::rpc::retry::Backoff;
use rpc_core::runtime::{Elapsed, Instant};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::select;
use tokio::sync::Notify;

use super::erased::AnyUndo;
use crate::api::Item;
use crate::flows::once::Once;
use crate::flows::outcome::{AttemptError, StepError};
use crate::flows::start::is_beyond_limits;
use crate::flows::state::journal::Journal;
use crate::flows::state::record::{
    STEPS_MAX, StepEnd, StepRecord, Stuck, check_name, encode_result, shortened,
};
use crate::flows::state::report::{Report, Unsettled};
use crate::flows::state::sleep::Alarms;
use crate::flows::state::store::DENIED_PAUSE;
use crate::flows::state::wait_leases::PARKED_MAX;
use crate::plant::RESULT_SAVED_LATE;
use crate::{Reason, Refusal, WriteError};

/// Run of a function, with or without a goal.
#[derive(Debug)]
pub(crate) struct Pass {
    pub(crate) journal: Arc<Journal>,
    report: Arc<Report>,
    /// Default time for a step to get a definite outcome.
    pub(crate) patience: Duration,
    goal: Option<Goal>,
    /// Names of the saved steps, by number.
    names: BTreeMap<u64, String>,
    /// Steps whose results this run repeats.
    repeated: BTreeSet<u64>,
    state: Mutex<State>,
    /// Notified after each change of the state.
    changed: Notify,
}

/// Step for which the function runs again. No other step runs.
#[derive(Clone, Debug)]
pub(crate) struct Goal {
    pub(crate) step: String,
    /// Its number. What came later is not repeated.
    pub(crate) began: u64,
    /// True if the step is undone, false if only its outcome is determined.
    pub(crate) undo: bool,
}

#[derive(Debug, Default)]
struct State {
    /// Saved steps that this run has not reached.
    missing: BTreeSet<u64>,
    /// Steps whose results it has not repeated yet, in order, each with the number of the first step that
    /// began afterwards.
    results: VecDeque<(u64, u64)>,
    reached: BTreeSet<String>,
    /// Number of steps for which the function waits.
    awaited: usize,
    /// Those of them that need no worker for it.
    asleep: BTreeMap<String, Alarm>,
    /// Times at which the patience with steps ends.
    deadlines: BTreeMap<String, Instant>,
    halt: Option<Halt>,
}

/// Event for which a step waits.
#[derive(Debug)]
enum Alarm {
    /// Its timer ends, at this time if it began in this run.
    Timer(Option<Instant>),
    /// This key exists.
    Key(Bytes),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Sort {
    /// The step calls something, which may take effect.
    Call {
        /// Time to get a definite outcome.
        patience: Duration,
        /// As [`StepRecord::is_independent`].
        is_independent: bool,
    },
    /// It computes a value, which is saved only at its end.
    Value,
    /// It waits for the store.
    Wait,
    /// It waits for a timer, which begins with it.
    Timer(Duration),
}

/// Reason to end a run before its function returns.
#[derive(Clone, Debug)]
pub(crate) enum Halt {
    /// The goal is met.
    Met,
    /// The flow cannot continue without an operator.
    Stuck(Stuck),
    /// The function does not know a saved step or its result. That of another worker may.
    Unknown(Stuck),
    /// The function waits only for timers and keys.
    Asleep(Alarms),
    /// A write is not known to be committed, so the worker must read the state again.
    Interrupted,
}

impl Sort {
    const fn patience(self) -> Duration {
        match self {
            Self::Call { patience, .. } => patience,
            Self::Value | Self::Wait | Self::Timer(_) => Duration::MAX,
        }
    }
}

impl Pass {
    pub(crate) fn new(
        journal: Arc<Journal>,
        report: Arc<Report>,
        patience: Duration,
        goal: Option<Goal>,
    ) -> Self {
        let names = journal.in_order();
        let results = journal.results(goal.as_ref().map_or(u64::MAX, |goal| goal.began));
        let repeated = results.iter().map(|(step, _)| *step).collect();
        let missing = names.keys().copied().collect();
        let state = Mutex::new(State { missing, results, ..State::default() });
        Self { journal, report, patience, goal, names, repeated, state, changed: Notify::new() }
    }

    /// Performs a step, or returns its saved result.
    pub(crate) async fn step<T, E, X, F, C>(
        &self,
        name: &str,
        sort: Sort,
        mut call: F,
        undo: Option<&dyn AnyUndo>,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: Serialize + DeserializeOwned,
        X: AttemptError<Failed = E>,
        F: FnMut(Once) -> C,
        C: IntoFuture<Output = Result<T, X>>,
    {
        self.state().awaited += 1;
        let _awaited = Awaited(self);
        self.reach(name).await;
        match (self.journal.step(name), &self.goal) {
            (Some(step), Some(goal)) if goal.step == name => {
                if step.end.is_none() {
                    let _: Result<T, E> = self.settle(name, step, sort.patience(), &mut call).await;
                }
                self.undo(name, sort.patience(), undo).await;
                self.halt(Halt::Met).await
            }
            (Some(StepRecord { began, end: Some(end), .. }), goal)
                if goal.is_none() || self.repeated.contains(&began) =>
            {
                self.turn(name, Some(began)).await;
                self.decode(name, &end).await
            }
            (step, None) => {
                self.turn(name, None).await;
                let is_new = step.is_none();
                let step = match step {
                    Some(step) => step,
                    None => self.begin(name, sort).await,
                };
                let began = step.began;
                let asleep = match sort {
                    Sort::Timer(time) => {
                        let end = is_new.then(|| self.journal.store.runtime().now() + time);
                        Some(Asleep::new(self, name, Alarm::Timer(end)))
                    }
                    _ => None,
                };
                let result = self.settle(name, step, sort.patience(), &mut call).await;
                drop(asleep);
                self.turn(name, Some(began)).await;
                result
            }
            // This came after the goal.
            _ => pending().await,
        }
    }

    /// Waits in a step until a key exists, and returns it. The flow may leave its worker meanwhile.
    pub(crate) async fn until_exists(&self, step: &str, key: &Bytes) -> Result<Item, Refusal> {
        let mut asleep = None;
        let found = self.journal.store.until(key, |item| {
            if item.is_none() && asleep.is_none() {
                asleep = Some(Asleep::new(self, step, Alarm::Key(key.clone())));
            }
            item
        });
        found.await
    }

    /// Returns whether a change of the function applies to this flow.
    pub(crate) fn has_change(&self, name: &str) -> bool {
        let has_later_steps = !self.state().missing.is_empty();
        self.journal.has_change(name, has_later_steps)
    }

    /// Returns whether the function has returned before, and runs again for one step.
    pub(crate) fn has_goal(&self) -> bool {
        self.goal.is_some()
    }

    /// Ends this run. The function is dropped, so this future never completes.
    pub(crate) async fn halt<T>(&self, halt: Halt) -> T {
        self.state().halt.get_or_insert(halt);
        self.changed.notify_waiters();
        pending().await
    }

    pub(crate) async fn stuck<T>(&self, step: &str, reason: impl AsRef<str>) -> T {
        self.halt(Halt::Stuck(Stuck::new(Some(step), reason.as_ref()))).await
    }

    /// Returns the reason to end this run, if there is one.
    pub(crate) fn halted(&self) -> Option<Halt> {
        self.state().halt.clone()
    }

    /// Returns the error for a function that has returned without its goal, or without a saved step.
    pub(crate) fn missing(&self) -> Option<Stuck> {
        let missing = match &self.goal {
            Some(goal) => Some(goal.began),
            None => self.state().missing.first().copied(),
        };
        missing.map(|step| self.not_reached(step))
    }

    /// Waits for a reason to end this run. One is that it does not reach its goal, that it only waits for
    /// timers and keys, or that it waits for something else than a step.
    pub(crate) async fn until_halted(&self) -> Halt {
        let runtime = self.journal.store.runtime();
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if let Some(halt) = self.halted() {
                return halt;
            }
            let goal = self.goal.as_ref().filter(|goal| !self.state().reached.contains(&goal.step));
            let (limit, halt) = match goal {
                Some(goal) => (STILL_MAX, Halt::Unknown(self.not_reached(goal.began))),
                None => self.state().idle(runtime.now(), self.patience, self.has_goal()),
            };
            let is_due = async {
                runtime.sleep(limit).await;
                while matches!(&halt, Halt::Asleep(alarms) if !alarms.keys.is_empty()) && !self.may_wait() {
                    runtime.sleep(KEPT_PAUSE).await;
                }
            };
            select! {
                biased;
                () = changed => {}
                () = is_due => return halt,
            }
        }
    }

    /// Returns whether the flow may wait for keys without a worker.
    fn may_wait(&self) -> bool {
        // Independent steps are undone in other runs at the same time.
        !(self.has_goal() && self.journal.has_independent_steps())
    }

    async fn reach(&self, name: &str) {
        if let Err(reason) = check_name(name) {
            return self.stuck(name, reason).await;
        }
        let is_new = {
            let mut state = self.state();
            if let Some(step) = self.journal.step(name) {
                state.missing.remove(&step.began);
            }
            state.reached.insert(name.to_owned())
        };
        if !is_new {
            return self.stuck(name, "the function has two steps with this name").await;
        }
        self.changed.notify_waiters();
    }

    /// Waits until the function may get the result of step `number`, or may begin a step that is not saved or
    /// has no result (`None`): until it has met everything that came before in the first run.
    ///
    /// So a new step waits in vain if it comes before a saved one. It could be that one with another name,
    /// and then its effect would happen twice.
    async fn turn(&self, name: &str, number: Option<u64>) {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            let Some(first) = self.state().first_before(number) else { break };
            if self.journal.store.runtime().timeout(STILL_MAX, changed).await.is_err() {
                let mut stuck = self.not_reached(first);
                if self.journal.step(name).is_none() {
                    stuck.reason += &format!(": the new step `{name}` comes first, without `has_change`");
                }
                return self.halt(Halt::Unknown(stuck)).await;
            }
        }
        let Some(number) = number else { return };
        if self.state().results.pop_front().is_none() {
            self.journal.note_seen(number);
        }
        self.changed.notify_waiters();
    }

    /// Returns the reason for a saved step that the function does not reach, or whose result it no longer
    /// takes.
    fn not_reached(&self, step: u64) -> Stuck {
        let name = self.names.get(&step).map(String::as_str);
        Stuck::new(name, "it has begun, but the function no longer reaches it")
    }

    async fn begin(&self, name: &str, sort: Sort) -> StepRecord {
        let is_independent = matches!(sort, Sort::Call { is_independent: true, .. });
        let step = self.journal.begin(matches!(sort, Sort::Call { .. }), is_independent);
        if step.began >= STEPS_MAX as u64 {
            return self.stuck(name, format!("the flow has {STEPS_MAX} steps, which is the limit")).await;
        }
        match sort {
            Sort::Value => {}
            Sort::Timer(timer) => self.save(name, step.clone(), Some(timer)).await,
            Sort::Call { .. } | Sort::Wait => self.save(name, step.clone(), None).await,
        }
        step
    }

    /// Calls a step until its outcome is definite, and saves it.
    async fn settle<T, E, X, C>(
        &self,
        name: &str,
        mut step: StepRecord,
        patience: Duration,
        call: &mut impl FnMut(Once) -> C,
    ) -> Result<T, E>
    where
        T: Serialize,
        E: Serialize,
        X: AttemptError<Failed = E>,
        C: IntoFuture<Output = Result<T, X>>,
    {
        let once = Once { flow: self.journal.once, step: step.began * 2 };
        let result = self.attempt(name, &mut step, patience, || call(once)).await;
        let encoded = match encode_result(&result) {
            Ok(encoded) => encoded,
            Err(reason) => return self.stuck(name, format!("its result cannot be saved: {reason}")).await,
        };
        step.end = Some(StepEnd { ended_ms: self.journal.store.runtime().wall_ms(), result: encoded });
        if RESULT_SAVED_LATE.is_planted() {
            let (journal, name) = (Arc::clone(&self.journal), name.to_owned());
            let save = async move {
                journal.store.runtime().sleep(PAUSE_MIN).await;
                journal.save(&name, step, None).await.is_ok()
            };
            drop(self.journal.store.runtime().spawn("late result", save));
            return result;
        }
        self.save(name, step, None).await;
        result
    }

    /// Undoes a step if it took effect and has a compensation. It does so once, with a token of its own.
    async fn undo(&self, name: &str, patience: Duration, undo: Option<&dyn AnyUndo>) {
        let Some(undo) = undo else { return };
        let is_wanted = self.goal.as_ref().is_some_and(|goal| goal.undo);
        let Some(mut step) = self.journal.step(name).filter(|_| is_wanted) else {
            return;
        };
        let Some(StepEnd { result: Ok(value), .. }) = step.end.clone() else { return };
        let token = step.began * 2 + 1 + (u64::from(step.undo_failures) << 32);
        let once = Once { flow: self.journal.once, step: token };
        let undone = self.attempt(name, &mut step, patience, || undo.attempt(once, value.clone())).await;
        if let Err(reason) = undone {
            // The service repeats its answer to this token. An operator who retries needs another one.
            step.undo_failures += 1;
            self.save(name, step, None).await;
            return self.stuck(name, format!("it cannot be undone: {reason}")).await;
        }
        step.undone_ms = Some(self.journal.store.runtime().wall_ms());
        self.save(name, step, None).await;
    }

    /// Repeats a call until its outcome is definite. After the time `patience`, the flow is stuck.
    async fn attempt<T, E, X, C>(
        &self,
        name: &str,
        step: &mut StepRecord,
        patience: Duration,
        mut call: impl FnMut() -> C,
    ) -> Result<T, E>
    where
        X: AttemptError<Failed = E>,
        C: IntoFuture<Output = Result<T, X>>,
    {
        let runtime = self.journal.store.runtime();
        let deadline = self.deadline(name, step, patience);
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut slot = None;
        loop {
            let attempted = runtime.timeout_at(deadline, call().into_future()).await;
            let pause = backoff.exact();
            let (reason, is_last) = match attempted.map(|result| result.map_err(X::into_step_error)) {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(StepError::Failed(error))) => return Err(error),
                Ok(Err(StepError::Stuck(reason))) => (reason, true),
                Ok(Err(StepError::Retry(reason))) if runtime.now() + pause < deadline => (reason, false),
                Ok(Err(StepError::Retry(reason))) => (format!("no definite outcome in time: {reason}"), true),
                Err(Elapsed) => {
                    ("no definite outcome in time: the last attempt did not end".to_owned(), true)
                }
            };
            step.failures += 1;
            step.trouble = Some(shortened(&reason));
            if is_last {
                self.save(name, step.clone(), None).await;
                return self.stuck(name, reason).await;
            }
            if step.failures >= FAILURES_QUIET && step.failures.is_power_of_two() {
                slot.get_or_insert_with(|| self.report.slot()).show(Unsettled {
                    flow: self.journal.id.clone(),
                    step: name.to_owned(),
                    began_ms: step.began_ms,
                    took_effect: step.end.is_some(),
                    failures: step.failures,
                    trouble: reason,
                });
            }
            runtime.sleep(pause).await;
            // An operator may have ended the flow.
            if self.journal.store.has_ended(&self.journal.id).await == Ok(true) {
                return self.halt(Halt::Interrupted).await;
            }
        }
    }

    /// Returns when a step, or its compensation, must have a definite outcome. The time also counts while the
    /// flow has another worker or none, but each worker has a part of it for its own attempts.
    fn deadline(&self, name: &str, step: &StepRecord, patience: Duration) -> Instant {
        let runtime = self.journal.store.runtime();
        let passed = runtime.wall_ms().saturating_sub(self.journal.attempted_since(step));
        let left = patience.saturating_sub(Duration::from_millis(passed));
        let deadline = runtime.now() + left.max(patience.min(ATTEMPTS_MIN));
        self.state().deadlines.insert(name.to_owned(), deadline);
        deadline
    }

    async fn save(&self, name: &str, step: StepRecord, timer: Option<Duration>) {
        match self.journal.save(name, step, timer).await {
            Ok(()) => {}
            Err(WriteError::NotCommitted(Reason::Refused(refusal))) if is_beyond_limits(&refusal) => {
                self.stuck(name, refusal.to_string()).await
            }
            Err(error) => {
                if error.is_denial() {
                    tracing::error!(flow = self.journal.id, %error, "the step cannot be saved");
                    self.journal.store.runtime().sleep(DENIED_PAUSE).await;
                }
                self.halt(Halt::Interrupted).await
            }
        }
    }

    async fn decode<T: DeserializeOwned, E: DeserializeOwned>(
        &self,
        name: &str,
        end: &StepEnd,
    ) -> Result<T, E> {
        let decoded = match &end.result {
            Ok(value) => codec::decode(value).map(Ok),
            Err(error) => codec::decode(error).map(Err),
        };
        match decoded {
            Ok(result) => result,
            Err(error) => {
                let reason = format!("its saved result does not fit its type: {error}");
                self.halt(Halt::Unknown(Stuck::new(Some(name), &reason))).await
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Step for which the function waits, until this is dropped.
struct Awaited<'a>(&'a Pass);

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.0.state().awaited -= 1;
        self.0.changed.notify_waiters();
    }
}

/// Step that waits for an alarm, until this is dropped.
struct Asleep<'a> {
    pass: &'a Pass,
    step: &'a str,
}

impl<'a> Asleep<'a> {
    fn new(pass: &'a Pass, step: &'a str, alarm: Alarm) -> Self {
        pass.state().asleep.insert(step.to_owned(), alarm);
        pass.changed.notify_waiters();
        Self { pass, step }
    }
}

impl Drop for Asleep<'_> {
    fn drop(&mut self) {
        self.pass.state().asleep.remove(self.step);
        self.pass.changed.notify_waiters();
    }
}

impl State {
    /// Returns the reason to end a run if nothing happens in it for some time, and that time.
    fn idle(&self, now: Instant, patience: Duration, has_goal: bool) -> (Duration, Halt) {
        if self.awaited == 0 {
            let reason = "the function waits for something that is not a step";
            return (patience, Halt::Stuck(Stuck::new(None, reason)));
        }
        // With a goal, no other step runs.
        let running = if has_goal { 1 } else { self.awaited };
        let (mut time, mut alarms) = (AWAKE, Alarms::default());
        if running != self.asleep.len() {
            return (Duration::MAX, Halt::Asleep(alarms));
        }
        for (step, alarm) in &self.asleep {
            time = time.max(match alarm {
                Alarm::Timer(Some(end)) if *end < now + SLEEP_SHORT => Duration::MAX,
                Alarm::Timer(Some(_)) => AWAKE,
                // Only a worker notices the end of the patience.
                Alarm::Key(_) if self.deadlines.get(step).is_some_and(|end| *end < now + PARKED_MAX) => {
                    Duration::MAX
                }
                Alarm::Key(_) if alarms.keys.len() == WAITS_MAX => Duration::MAX,
                Alarm::Timer(None) | Alarm::Key(_) => AWAKE_LONG,
            });
            match alarm {
                Alarm::Timer(_) => alarms.timers.extend([step.clone()]),
                Alarm::Key(key) => alarms.keys.extend([(step.clone(), key.clone())]),
            }
        }
        (time, Halt::Asleep(alarms))
    }

    /// Returns a saved step that the function must reach, or whose result it must get, before the result of
    /// step `number`, or before anything new.
    fn first_before(&self, number: Option<u64>) -> Option<u64> {
        let missing = self.missing.first().copied();
        match self.results.front() {
            Some((step, before)) if Some(*step) == number => missing.filter(|missing| missing < before),
            Some((step, _)) => missing.or(Some(*step)),
            None => missing,
        }
    }
}

/// Time without progress after which a saved step is not reached any more. Code between the steps of a
/// function takes no time.
const STILL_MAX: Duration = Duration::from_secs(5);
/// Time for which a worker keeps a flow that only sleeps. The function may begin other steps at the same time.
const AWAKE: Duration = Duration::from_millis(100);
/// As [`AWAKE`], if the wait may end soon: it is for a key, or for a timer that began before this run.
const AWAKE_LONG: Duration = Duration::from_secs(1);
/// Maximum number of keys for which a flow waits without a worker. One transaction saves all its waits.
const WAITS_MAX: usize = 100;
/// Pause between two checks whether a flow that waits for keys may leave its worker.
const KEPT_PAUSE: Duration = Duration::from_secs(60);
/// Time of a sleep for which the worker keeps the flow. Another run of the function would cost more.
const SLEEP_SHORT: Duration = Duration::from_secs(3);
/// Pause after the first attempt without a definite outcome.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Maximum pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Number of failed attempts after which operators see them.
const FAILURES_QUIET: u32 = 4;
/// Default time for a step to get a definite outcome. After it, the flow is stuck.
pub const PATIENCE_DEFAULT: Duration = Duration::from_secs(24 * 3_600);
/// Minimum time for the attempts of each worker, unless the patience is shorter.
const ATTEMPTS_MIN: Duration = Duration::from_secs(600);
