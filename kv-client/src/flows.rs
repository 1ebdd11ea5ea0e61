//! Flows: functions that continue after a crash, and undo their steps after an error.
//!
//! A flow is an ordinary async function with named steps. The store keeps the result of each step. If the
//! worker dies, another one runs the function again: finished steps return their saved results, and the flow
//! continues where it stopped. If the function returns an error, its steps are undone, the last one first.
//! docs/guides/flows.md describes what is promised.
//!
//! ```no_run
//! # async fn run(client: kv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use kv_client::flows::{Flow, FlowOutcome, Flows, Kind, StepError};
//!
//! const ORDER: Kind<u32, String, String> = Kind::new("order/1");
//!
//! async fn order(flow: Flow, count: u32) -> Result<String, String> {
//!     let seat = flow.step("reserve", |once| reserve(once.to_string(), count))
//!         .undo(|once, seat: String| release(once.to_string(), seat))
//!         .await?;
//!     flow.step("pay", |once| pay(once.to_string(), count)).await?; // an error releases the seat
//!     Ok(seat)
//! }
//! # async fn reserve(_: String, _: u32) -> Result<String, StepError<String>> { Ok(String::new()) }
//! # async fn release(_: String, _: String) -> Result<(), StepError<String>> { Ok(()) }
//! # async fn pay(_: String, _: u32) -> Result<(), StepError<String>> { Ok(()) }
//!
//! let flows = Flows::new(&client).serve(ORDER, order);
//! match flows.run(ORDER, "order-4711", 2).await? {
//!     FlowOutcome::Done(seat) => println!("paid for {seat}"),
//!     FlowOutcome::Undone(error) => println!("nothing happened: {error}"),
//!     FlowOutcome::Stuck(stuck) => println!("an operator must help: {stuck}"),
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Modules, each of which uses only earlier ones:
//! - `kind`, `once`, `schedule`: kinds of flows, tokens of steps, and times at which flows start
//! - `state`: the records in the store
//! - `outcome`, `start`, `scheduler`, `receipts`: starting flows, their outcomes, and effects that happen once
//! - `steps`, `phased`: one run of a function, and changes of several services together
//! - `worker`: all flows of a process
//! - `operator`: lists and repairs

mod kind;
mod once;
mod operator;
mod outcome;
mod phased;
mod receipts;
mod schedule;
mod scheduler;
mod start;
mod state;
mod steps;
#[cfg(test)]
mod tests;
mod worker;

use std::fmt;
use std::future::{Future, ready};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rpc_core::runtime::Task;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::kind::Kind;
pub use self::once::Once;
pub use self::operator::cancel::Cancellation;
pub use self::operator::find::{FlowFilter, FlowSearch};
pub use self::operator::info::{FlowInfo, FlowState, FlowStatus, FoundFlow, StepInfo, StepState};
pub use self::operator::object::FlowObject;
pub use self::operator::operate::OperateError;
pub use self::operator::page::FlowPage;
pub use self::operator::place::FlowPlace;
pub use self::operator::settle::Settlement;
use self::operator::{cancel, find, operate, page, settle};
pub use self::outcome::{AttemptError, FlowError, FlowOutcome, StepError};
pub use self::phased::ballot::{Aborted, Ballot, Ballots, BallotsClient, Decision, Vote, ballots_services};
pub use self::phased::commit_error::{CommitError, PartyError};
pub use self::phased::participant::{Resource, serve_ballots};
pub use self::phased::vote::Party;
pub use self::receipts::Receipts;
pub use self::schedule::{BadSchedule, Schedule};
pub use self::scheduler::ScheduleInfo;
use self::state::record;
pub use self::state::record::{DATA_SIZE_MAX, NAME_SIZE_MAX, RESULT_SIZE_MAX, STEPS_MAX, Stuck};
pub use self::state::retention::KEEP_DEFAULT;
pub use self::steps::flow::{Flow, Step};
use self::steps::function;
pub use self::steps::pass::PATIENCE_DEFAULT;
pub use self::steps::undo::{Compensation, Keep, Undo};

use self::start::Started;
use self::state::store::{Saved, Store};
use self::worker::Worker;
use crate::Client;
use crate::Refusal;
use crate::TTL_DEFAULT;

/// Settings of [`Flows::with`].
#[derive(Clone, Debug)]
pub struct Settings {
    /// Prefix of all keys. All workers and callers of a flow must use the same. Default: `flows`.
    pub prefix: String,
    /// Time after which the flows of a worker that died are taken over, from a second to 400 days. Default:
    /// [`TTL_DEFAULT`].
    pub ttl: Duration,
    /// Time for which the outcome of a flow is kept, from a minute to a year. Default: [`KEEP_DEFAULT`].
    pub keep: Duration,
    /// Time after which a flow is stuck if one of its steps has no definite outcome, or cannot be undone, or
    /// if its function waits for something that is not a step. At least a second. Default:
    /// [`PATIENCE_DEFAULT`]. A step can have [another one](Step::patience).
    pub patience: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        let prefix = "flows".to_owned();
        Self { prefix, ttl: TTL_DEFAULT, keep: KEEP_DEFAULT, patience: PATIENCE_DEFAULT }
    }
}

/// Starts flows, and runs those of the kinds that it serves. Cheap to clone. When the last clone is dropped,
/// its flows stop, and other workers continue them.
#[derive(Clone)]
pub struct Flows {
    shared: Arc<Shared>,
}

struct Shared {
    worker: Arc<Worker>,
    /// Task of the worker, once it serves a kind.
    task: Mutex<Option<Task<()>>>,
    schedules: Mutex<Vec<Task<()>>>,
}

impl Flows {
    /// Creates an interface with the default settings.
    pub fn new(client: &Client) -> Self {
        Self::with(client, Settings::default())
    }

    /// Creates an interface with these settings.
    pub fn with(client: &Client, settings: Settings) -> Self {
        let Settings { prefix, ttl, keep, patience } = settings;
        let worker = Worker::new(Store::new(client, &prefix, keep), ttl, patience);
        let (task, schedules) = (Mutex::new(None), Mutex::default());
        Self { shared: Arc::new(Shared { worker: Arc::new(worker), task, schedules }) }
    }

    /// Runs the flows of a kind with this function, also those that other processes have started, and those
    /// whose worker died. A worker runs up to 4,094 flows at a time, and those that only wait do not count.
    #[must_use = "the flows stop when it is dropped"]
    pub fn serve<I, T, E, F, C>(self, kind: Kind<I, T, E>, function: F) -> Self
    where
        I: DeserializeOwned + Send + 'static,
        T: Serialize + 'static,
        E: Serialize + 'static,
        F: Fn(Flow, I) -> C + Send + Sync + 'static,
        C: Future<Output = Result<T, E>> + Send + 'static,
    {
        let worker = &self.shared.worker;
        worker.serve(kind.name(), function::encoded(function));
        let start = || worker.store.runtime().spawn("worker of flows", Arc::clone(worker).work());
        self.shared.task.lock().get_or_insert_with(start);
        self
    }

    /// Starts a flow with this function at each time of a schedule, once for all workers that have it. `name` is
    /// the kind of the flows, and each gets its time in milliseconds since the Unix epoch. The first is started
    /// at the first time after the schedule was new.
    ///
    /// The record of a schedule is removed if no worker has had it for [`Settings::keep`].
    ///
    /// ```no_run
    /// # async fn run(client: kv_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use kv_client::flows::{Flow, Flows, Schedule, StepError};
    ///
    /// # async fn send(_: u64) -> Result<(), StepError<String>> { Ok(()) }
    /// let each_morning = Schedule::cron("30 6 * * *")?; // in UTC
    /// let flows = Flows::new(&client).every("daily/report", each_morning, async |flow: Flow, time_ms| {
    ///     flow.step("send", |_| send(time_ms)).await
    /// });
    /// # Ok(())
    /// # }
    /// ```
    #[must_use = "the flows stop when it is dropped"]
    pub fn every<T, E, F, C>(self, name: &'static str, schedule: Schedule, function: F) -> Self
    where
        T: Serialize + 'static,
        E: Serialize + 'static,
        F: Fn(Flow, u64) -> C + Send + Sync + 'static,
        C: Future<Output = Result<T, E>> + Send + 'static,
    {
        let flows = self.serve(Kind::new(name), function);
        let worker = Arc::clone(&flows.shared.worker);
        let store = worker.store.clone();
        let starts = scheduler::run(store.clone(), name, schedule, move || worker.delay(name));
        let task = store.runtime().spawn("schedule of flows", starts);
        flows.shared.schedules.lock().push(task);
        flows
    }

    /// Starts a flow, unless its id is in use, and waits for its outcome. Continues while no node answers. If
    /// the future is dropped, the flow continues, and the same call waits for it again.
    ///
    /// # Errors
    /// Fails if the flow cannot be started, for example because the id belongs to a flow of another kind, or to one
    /// with [another input](FlowError::OtherInput).
    pub async fn run<I, T, E>(
        &self,
        kind: Kind<I, T, E>,
        id: impl Into<String>,
        input: I,
    ) -> Result<FlowOutcome<T, E>, FlowError>
    where
        I: Serialize,
        T: DeserializeOwned,
        E: DeserializeOwned,
    {
        let id = id.into();
        let running = self.begin(kind, &id, &input).await?;
        let ended = match running {
            Some(running) => running.await.ok().flatten(),
            None => None,
        };
        let ended = match ended {
            Some(ended) => ended,
            None => start::ended(&self.shared.worker.store, &id).await?,
        };
        start::decode(&id, ended)
    }

    /// Starts a flow, unless its id is in use. Returns when it is saved: it will run, whatever happens to
    /// this process.
    ///
    /// # Errors
    /// As [`Flows::run`].
    pub async fn start<I: Serialize, T, E>(
        &self,
        kind: Kind<I, T, E>,
        id: impl Into<String>,
        input: I,
    ) -> Result<(), FlowError> {
        self.begin(kind, &id.into(), &input).await.map(drop)
    }

    /// Starts a flow of a kind whose types this program does not have. The input is encoded by
    /// [`rpc_core::rpc::codec`]. Returns false if the flow was started before, with the same input.
    ///
    /// # Errors
    /// Fails if the flow cannot be started, also because it was started with another input.
    pub async fn submit(&self, kind: &str, id: &str, input: &Bytes) -> Result<bool, FlowError> {
        start::submit(&self.shared.worker.store, kind, id, input).await
    }

    /// Waits until a flow of any kind has ended or is stuck. Continues while no node answers, and while there is
    /// no flow with this id.
    ///
    /// # Errors
    /// Fails if the outcome cannot be read, because a later version wrote it, or the user may not read it.
    pub async fn ended(&self, id: &str) -> Result<FoundFlow, FlowError> {
        let ended = start::ended(&self.shared.worker.store, id).await?;
        Ok(FoundFlow::ended(id, ended))
    }

    /// Returns the flows that have not ended, and those that are stuck.
    ///
    /// # Errors
    /// Fails if a read was not served in time.
    pub async fn list(&self) -> Result<Vec<FlowInfo>, Refusal> {
        let (mut flows, mut search) = (Vec::new(), self.find(FlowFilter::default()).await?);
        while let Some(flow) = search.next().await? {
            flows.push(flow.info);
        }
        Ok(flows)
    }

    /// Searches for flows, also among those that have ended.
    ///
    /// # Errors
    /// Fails if a read was not served in time.
    pub async fn find(&self, filter: FlowFilter) -> Result<FlowSearch, Refusal> {
        FlowSearch::new(&self.shared.worker.store, filter, None).await
    }

    /// Returns up to `limit` of the flows that a filter selects, from the place `from` on. `limit` is at least 1.
    /// A page can have fewer flows, or none, though others follow: one request searches a part of them.
    ///
    /// # Errors
    /// Fails if a read was not served in time.
    pub async fn page(
        &self,
        filter: FlowFilter,
        from: Option<&FlowPlace>,
        limit: usize,
    ) -> Result<FlowPage, Refusal> {
        page::read(&self.shared.worker.store, filter, from, limit).await
    }

    /// Returns the schedules, in the order of their names.
    ///
    /// # Errors
    /// Fails if a read was not served in time.
    pub async fn schedules(&self) -> Result<Vec<ScheduleInfo>, Refusal> {
        scheduler::list(&self.shared.worker.store).await
    }

    /// Returns a flow with its steps, in the order in which they began. The steps of a flow are removed when
    /// it ends, but not while it is stuck.
    ///
    /// # Errors
    /// Fails if a read was not served in time.
    pub async fn show(&self, id: &str) -> Result<Option<(FlowInfo, Vec<StepInfo>)>, Refusal> {
        Ok(self.inspect(id).await?.map(|(flow, steps)| (flow.info, steps)))
    }

    /// As [`Flows::show`], and tells whether the flow sleeps.
    ///
    /// # Errors
    /// Fails if a read was not served in time.
    pub async fn inspect(&self, id: &str) -> Result<Option<(FoundFlow, Vec<StepInfo>)>, Refusal> {
        find::show(&self.shared.worker.store, id).await
    }

    /// Continues a flow that is stuck, at the step where it stopped.
    ///
    /// # Errors
    /// Fails if the flow is not stuck, or if the change is not known to be made.
    pub async fn retry(&self, id: &str) -> Result<(), OperateError> {
        operate::retry(&self.shared.worker.store, id).await
    }

    /// Settles a step whose outcome is not known, and continues the flow. The step is not called again. Only
    /// someone who has asked its service can know the outcome: with a wrong one, the effect remains, or an
    /// effect is undone that never was.
    ///
    /// # Errors
    /// Fails if the outcome of the step is known, or if the change is not known to be made.
    pub async fn settle(&self, id: &str, step: &str, outcome: Settlement) -> Result<(), OperateError> {
        settle::settle(&self.shared.worker.store, id, step, outcome).await
    }

    /// Undoes the steps of a flow, as after an error of its function. The flow then ends as
    /// [abandoned](FlowState::Abandoned), with this reason, because there is no error for
    /// [`FlowOutcome::Undone`]. A flow that has nothing to undo ends even if no worker serves its kind.
    ///
    /// # Errors
    /// Fails if the flow has ended, if its function has returned, or if the change is not known to be made.
    pub async fn cancel(&self, id: &str, reason: &str) -> Result<(), OperateError> {
        self.cancel_and_report(id, reason).await.map(drop)
    }

    /// As [`Flows::cancel`], and returns what happens to the flow next.
    pub async fn cancel_and_report(&self, id: &str, reason: &str) -> Result<Cancellation, OperateError> {
        cancel::cancel(&self.shared.worker.store, id, reason).await
    }

    /// Ends a flow as it is: no step runs any more, and none is undone. Its outcome remains *stuck*.
    ///
    /// # Errors
    /// Fails if the flow has ended, or if the change is not known to be made.
    pub async fn abandon(&self, id: &str) -> Result<(), OperateError> {
        operate::abandon(&self.shared.worker.store, id).await
    }

    /// Starts a flow. Returns its task if it runs in this process.
    async fn begin<I: Serialize, T, E>(
        &self,
        kind: Kind<I, T, E>,
        id: &str,
        input: &I,
    ) -> Result<Option<Task<Option<record::EndedFlow>>>, FlowError> {
        let worker = &self.shared.worker;
        let input = record::encode(input).map_err(FlowError::Input)?;
        let own = worker.is_ready(kind.name());
        let own =
            own.and_then(|(function, lease)| Some((function, lease, worker.enter(id, kind.name(), true)?)));
        let lease = own.as_ref().map(|(_, lease, _)| lease.id());
        let started = start::start(&worker.store, kind.name(), id, &input, lease).await?;
        let has_other_input = started.has_other_input();
        if let Some((function, lease, mut entry)) = own {
            entry.is_unsure =
                !matches!(started, Started::New(_, Some(_)) | Started::Exists { is_unsure: false, .. });
            if let Started::New(flow, Some(token)) = started {
                let saved = Saved { flow, input, steps: Vec::new() };
                return Ok(Some(entry.run(function, lease, ready(Some((token, Some(saved)))))));
            }
        }
        if has_other_input {
            return Err(FlowError::OtherInput { id: id.to_owned() });
        }
        Ok(None)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(task) = self.task.get_mut() {
            task.abort();
        }
        let schedules = self.schedules.get_mut();
        schedules.iter().for_each(Task::abort);
        self.worker.stop();
    }
}

impl fmt::Debug for Flows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flows").finish_non_exhaustive()
    }
}
