//! Runs one flow from its claim to its end.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use rpc_core::gather;
use rpc_core::runtime::{BoxFuture, panic_message};
use tokio::select;
use tokio::sync::Notify;

use super::suspects::Suspects;
use crate::api::{Attach, Operation, Transaction};
use crate::flows::state::journal::Journal;
use crate::flows::state::record::{Active, EndedFlow, FlowEnd, StepRecord, Stuck, pack};
use crate::flows::state::report::{Report, Unsettled};
use crate::flows::state::sleep;
use crate::flows::state::store::{DENIED_PAUSE, RETRY_PAUSE, Saved, Store};
use crate::flows::steps::flow::Flow;
use crate::flows::steps::function::{Function, Returned};
use crate::flows::steps::pass::{Goal, Halt, Pass};
use crate::plant::{CANCEL_WITHOUT_UNDO, WORKER_WITHOUT_FENCE};

/// Flow that this worker has claimed.
pub(super) struct Run {
    pub(super) store: Store,
    /// Lease of the worker.
    pub(super) lease: u64,
    pub(super) function: Arc<Function>,
    pub(super) report: Arc<Report>,
    pub(super) suspects: Arc<Suspects>,
    pub(super) recall: Arc<Recall>,
    pub(super) patience: Duration,
    pub(super) id: String,
}

/// Part of undoing a flow.
type Undoing<'a> = Pin<Box<dyn Future<Output = Result<(), Halt>> + Send + 'a>>;

/// The claim is lost, or a write is not known to be committed. The state must be read again.
struct Interrupted;

impl Run {
    /// Runs the flow until it has ended. Returns `None` if another worker or an operator has taken it.
    pub(super) async fn until_end(&self, mut token: u64, mut saved: Option<Saved>) -> Option<EndedFlow> {
        loop {
            if let Ok(ended) = self.proceed(token, saved.take()).await {
                return ended;
            }
            // The new token fences off every write that is still on its way.
            token = loop {
                self.store.runtime().sleep(RETRY_PAUSE).await;
                match self.store.claim_again(&self.id, self.lease).await {
                    Ok(claimed) => break claimed?,
                    Err(error) if error.is_denial() => self.store.runtime().sleep(DENIED_PAUSE).await,
                    Err(_) => {}
                }
            };
        }
    }

    async fn proceed(&self, token: u64, saved: Option<Saved>) -> Result<Option<EndedFlow>, Interrupted> {
        let saved = match saved {
            Some(saved) => Some(saved),
            None => self.store.load(&self.id).await.map_err(|_| Interrupted)?,
        };
        let Some(Saved { mut flow, input, steps }) = saved else { return Ok(None) };
        let mut journal = self.journal(token, &flow, steps);
        // Only after this does the run remove its claim itself.
        let concluded = select! {
            biased;
            () = self.recall.unclaimed_after(token) => {
                self.recall.call();
                return Ok(None);
            }
            concluded = self.conclude(&mut journal, &mut flow, &input) => concluded,
        };
        let end = match concluded {
            Ok(end) => end,
            Err(Halt::Stuck(stuck)) => {
                tracing::warn!(flow = self.id, kind = flow.kind, %stuck, "the flow is stuck");
                FlowEnd::Stuck(stuck)
            }
            Err(Halt::Unknown(stuck)) => return self.leave(&journal, flow, stuck).await,
            Err(Halt::Asleep(alarms)) => {
                let left = sleep::leave(&journal, &alarms).await;
                return left.map(|()| None).map_err(|_| Interrupted);
            }
            Err(Halt::Interrupted | Halt::Met) => return Err(Interrupted),
        };
        if !matches!(end, FlowEnd::Stuck(_)) {
            flow.returned = None;
        }
        let ended = journal.store.end([journal.fence()], &self.id, flow, end).await;
        ended.map(Some).map_err(|_| Interrupted)
    }

    /// Leaves the flow to a worker whose function knows its steps. If none takes it in time, it is stuck.
    async fn leave(
        &self,
        journal: &Journal,
        flow: Active,
        stuck: Stuck,
    ) -> Result<Option<EndedFlow>, Interrupted> {
        tracing::warn!(flow = self.id, kind = flow.kind, %stuck, "the flow is left to a worker with other code");
        let slot = self.report.slot();
        slot.show(Unsettled {
            flow: self.id.clone(),
            step: stuck.step.clone().unwrap_or_default(),
            began_ms: self.store.runtime().wall_ms(),
            took_effect: false,
            failures: 1,
            trouble: stuck.reason.clone(),
        });
        let waiting = self.store.keys.waiting(&self.id);
        let leave = Transaction::default()
            .when(journal.fence())
            .then(Operation::delete(self.store.keys.claim(&self.id)))
            .then(Operation::put(waiting.clone(), flow.kind.clone()));
        let left = self.store.client.commit(leave).await.committed().map_err(|_| Interrupted)?;
        let (mut revision, mut looks) = (left.revision, 0);
        while looks < LOOKS_MAX {
            self.store.runtime().sleep(LOOK_PAUSE).await;
            match self.store.item(&waiting).await {
                Ok((None, _)) => return Ok(None),
                Ok((Some(item), _)) if item.modified == revision => looks += 1,
                // Another worker has left it as well.
                Ok((Some(item), _)) => (revision, looks) = (item.modified, 0),
                Err(_) => {}
            }
        }
        let Some(token) = self.store.claim(&self.id, self.lease, None).await.map_err(|_| Interrupted)? else {
            return Ok(None);
        };
        // It may have been cancelled meanwhile.
        let Some(Saved { flow, .. }) = self.store.load(&self.id).await.map_err(|_| Interrupted)? else {
            return Ok(None);
        };
        let fence = self.store.fence(&self.id, token);
        let ended = self.store.end([fence], &self.id, flow, FlowEnd::Stuck(stuck)).await;
        ended.map(Some).map_err(|_| Interrupted)
    }

    fn journal(&self, token: u64, flow: &Active, steps: Vec<(String, StepRecord)>) -> Arc<Journal> {
        // The requests of a flow are traced under its id.
        let store = Store { client: self.store.client.with_trace(flow.once), ..self.store.clone() };
        let fence = self.store.fence(&self.id, token);
        Arc::new(Journal::new(store, self.id.clone(), flow, fence, steps))
    }

    /// Runs the function, and undoes its steps if it returns an error.
    async fn conclude(
        &self,
        journal: &mut Arc<Journal>,
        flow: &mut Active,
        input: &Bytes,
    ) -> Result<FlowEnd, Halt> {
        let returned = match flow.returned.clone() {
            Some(returned) => returned,
            None => {
                let returned = self.pass(journal, None, input).await?;
                if returned.is_err() || journal.has_doubts() {
                    flow.returned = Some(returned.clone());
                    flow.resumed_ms = self.store.runtime().wall_ms();
                    *journal = self.close(journal, flow).await.ok_or(Halt::Interrupted)?;
                }
                returned
            }
        };
        match returned {
            Ok(result) => {
                self.visit_steps(journal, input, false, |_| true).await?;
                Ok(FlowEnd::Done(result))
            }
            Err(error) => {
                if flow.cancelled.is_none() || !CANCEL_WITHOUT_UNDO.is_planted() {
                    self.undo(journal, input).await?;
                }
                Ok(match &flow.cancelled {
                    Some(reason) => FlowEnd::Abandoned(Stuck::new(None, reason)),
                    None => FlowEnd::Undone(error),
                })
            }
        }
    }

    /// Undoes all steps that took effect. The independent ones wait for nothing. Of the others, all outcomes
    /// are definite before anything is undone.
    async fn undo(&self, journal: &Arc<Journal>, input: &Bytes) -> Result<(), Halt> {
        let ordered = async {
            let is_ordered = |step: &StepRecord| !step.is_independent;
            self.visit_steps(journal, input, false, is_ordered).await?;
            self.visit_steps(journal, input, true, is_ordered).await
        };
        let mut undoing: Vec<Undoing<'_>> = vec![Box::pin(ordered)];
        for (began, step) in journal.in_order() {
            if journal.step(&step).is_some_and(|record| record.is_independent && record.is_open()) {
                undoing.push(Box::pin(self.visit(journal, Goal { step, began, undo: true }, input)));
            }
        }
        // One that is stuck does not stop the others.
        let undoing = undoing.into_iter().map(|undoing| async {
            match undoing.await {
                Ok(()) => Ok(None),
                Err(Halt::Stuck(stuck)) => Ok(Some(stuck)),
                Err(halt) => Err(halt),
            }
        });
        let undoing: Vec<_> = undoing.collect();
        match gather::quorum(undoing.len(), undoing).await {
            Ok(undone) => {
                let stuck = undone.values().find_map(|(_, stuck)| stuck.clone());
                stuck.map_or(Ok(()), |stuck| Err(Halt::Stuck(stuck)))
            }
            Err(short) => {
                let halt = short.replies.failures().next().map(|(_, halt)| halt.clone());
                Err(halt.unwrap_or(Halt::Interrupted))
            }
        }
    }

    /// Saves what the function returned, and claims the flow again. So the function can save no more steps,
    /// and those that it did not wait for are read again. Returns `None` if this is not known to be done.
    async fn close(&self, journal: &Journal, flow: &Active) -> Option<Arc<Journal>> {
        let keys = &self.store.keys;
        let close = Transaction::default()
            .when(journal.fence())
            .then(Operation::put(keys.active(&self.id), pack(flow)))
            // Naming the lease would be a second fence, and hide the planted lack of the first.
            .then(Operation::put_with(keys.claim(&self.id), Bytes::new(), Attach::Keep));
        let token = journal.store.client.commit(close).await.committed().ok()?.revision;
        let Saved { steps, .. } = self.store.load(&self.id).await.ok()??;
        Some(self.journal(token, flow, steps))
    }

    /// Determines the outcome of each step that has none, or undoes all that took effect, the last one first.
    async fn visit_steps(
        &self,
        journal: &Arc<Journal>,
        input: &Bytes,
        undo: bool,
        is_meant: impl Fn(&StepRecord) -> bool,
    ) -> Result<(), Halt> {
        for (began, step) in journal.in_order().into_iter().rev() {
            let is_open = if undo { StepRecord::is_in_effect } else { StepRecord::is_in_doubt };
            if journal.step(&step).is_some_and(|step| is_open(&step) && is_meant(&step)) {
                self.visit(journal, Goal { step, began, undo }, input).await?;
            }
        }
        Ok(())
    }

    /// Runs the function until it has met a goal.
    async fn visit(&self, journal: &Arc<Journal>, goal: Goal, input: &Bytes) -> Result<(), Halt> {
        match self.pass(journal, Some(goal), input).await {
            Ok(_) | Err(Halt::Met) => Ok(()),
            Err(halt) => Err(halt),
        }
    }

    /// Runs the function once. Returns its result, or the reason why it was stopped. With a goal, it always
    /// is.
    async fn pass(
        &self,
        journal: &Arc<Journal>,
        goal: Option<Goal>,
        input: &Bytes,
    ) -> Result<Result<Bytes, Bytes>, Halt> {
        let has_goal = goal.is_some();
        let report = Arc::clone(&self.report);
        let pass = Arc::new(Pass::new(Arc::clone(journal), report, self.patience, goal));
        let function = (self.function)(Flow::new(Arc::clone(&pass)), input.clone());
        let returned = select! {
            biased;
            halt = pass.until_halted() => return Err(halt),
            returned = self.guarded(journal, function) => returned,
        };
        if let Some(halt) = pass.halted() {
            return Err(halt);
        }
        let result = returned.map_err(|reason| Halt::Stuck(Stuck::new(None, &reason)))?;
        match pass.missing() {
            Some(stuck) if has_goal || result.is_ok() => Err(Halt::Unknown(stuck)),
            _ => Ok(result),
        }
    }

    /// Runs a function, and converts its panic to an error.
    async fn guarded(&self, journal: &Arc<Journal>, mut function: BoxFuture<Returned>) -> Returned {
        poll_fn(|cx| {
            self.suspects.poll(journal, cx, |cx| {
                match catch_unwind(AssertUnwindSafe(|| function.as_mut().poll(cx))) {
                    Ok(poll) => poll,
                    Err(panic) => {
                        Poll::Ready(Err(format!("the function panicked: {}", panic_message(&*panic))))
                    }
                }
            })
        })
        .await
    }
}

/// News about a flow for its present run.
#[derive(Debug, Default)]
pub(super) struct Recall {
    is_called: AtomicBool,
    /// Last revision at which this worker is known to have had no claim of the flow.
    unclaimed_at: AtomicU64,
    unclaimed: Notify,
}

impl Recall {
    /// Has the flow taken again after the present run, which ends by itself or with its claim.
    pub(super) fn call(&self) {
        self.is_called.store(true, Relaxed);
    }

    /// Returns whether the worker must take the flow again when it no longer runs it.
    pub(super) fn is_called(&self) -> bool {
        self.is_called.load(Relaxed)
    }

    /// Records that this worker had no claim of the flow at a revision, which may be before the present claim.
    pub(super) fn note_unclaimed(&self, revision: u64) {
        self.unclaimed_at.fetch_max(revision, Relaxed);
        self.unclaimed.notify_one();
    }

    /// Waits until the claim with this fencing token is known to be gone.
    async fn unclaimed_after(&self, token: u64) {
        while self.unclaimed_at.load(Relaxed) <= token || WORKER_WITHOUT_FENCE.is_planted() {
            self.unclaimed.notified().await;
        }
    }
}

/// Pause between two checks whether another worker has taken a flow that this one has left.
const LOOK_PAUSE: Duration = Duration::from_secs(30);
/// Number of checks after which no worker knows the steps of the flow. A rolling update takes less time.
const LOOKS_MAX: u32 = 20;
