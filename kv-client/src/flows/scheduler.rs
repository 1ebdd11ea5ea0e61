//! Starts the flows of schedules. Every worker that has a schedule tries to, and the record of the schedule lets
//! one of them start the flow of each time.

use std::time::Duration;

use rpc_core::rpc::codec;
use serde::{Deserialize, Serialize};

use super::schedule::Schedule;
use super::start;
use super::state::record::{check_name, pack, unpack};
use super::state::store::{Store, Trouble, pause_after};
use crate::api::{Condition, Operation, Test, Transaction};
use crate::calendar::rfc3339;
use crate::{Reason, Refusal, WriteError};

/// Schedule, as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleInfo {
    /// Name, which is also the kind of its flows.
    pub name: String,
    /// Its cron line or interval.
    pub schedule: String,
    /// Next time, in milliseconds since the Unix epoch. If it has passed, no worker has the schedule.
    pub next_ms: u64,
}

/// Record of a schedule.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ScheduleRecord {
    schedule: String,
    /// Last time that was dealt with, in milliseconds since the Unix epoch.
    last_ms: u64,
    next_ms: u64,
    /// Wall clock when this was saved.
    saved_ms: u64,
}

/// Starts the flow of each time of a schedule, unless another worker does. `delay` returns the time for which
/// this worker leaves that to others.
pub(super) async fn run(store: Store, name: &str, schedule: Schedule, delay: impl Fn() -> Duration) {
    if let Err(rule) = check_name(&flow_id(name, 0)) {
        tracing::error!(schedule = name, rule, "the schedule starts nothing, because of its name");
        return;
    }
    let runtime = store.runtime().clone();
    loop {
        match tend(&store, name, &schedule).await {
            Ok(next_ms) => {
                // The clock may be set meanwhile.
                while let Some(left_ms) =
                    next_ms.checked_sub(runtime.wall_ms()).filter(|left_ms| *left_ms > 0)
                {
                    runtime.sleep(Duration::from_millis(left_ms).min(CLOCK_PAUSE)).await;
                }
                runtime.sleep(delay()).await;
            }
            Err(error) => {
                tracing::warn!(schedule = name, %error, "the flows of the schedule are not started yet");
                let pause = pause_after(&*error);
                runtime.sleep(pause).await;
            }
        }
    }
}

/// Starts the flows that are due. Returns when to look again.
async fn tend(store: &Store, name: &str, schedule: &Schedule) -> Result<u64, Trouble> {
    let found = store.item(&store.keys.schedule(name)).await?.0;
    let now_ms = store.runtime().wall_ms();
    let saved = found.as_ref().and_then(|found| unpack::<ScheduleRecord>(found).ok());
    let mut last_ms = saved.as_ref().map_or(now_ms, |saved| saved.last_ms);
    if last_ms > now_ms + AHEAD_MS_MAX {
        tracing::warn!(schedule = name, last_ms, now_ms, "the clock of a worker was wrong");
        last_ms = now_ms;
    }
    let mut modified = found.map_or(0, |found| found.modified);
    let text = schedule.to_string();
    let renewed_ms = store.retention.keep().as_millis() as u64 / 2;
    let is_saved = saved.is_some_and(|saved| {
        saved.schedule == text && now_ms < saved.next_ms && now_ms < saved.saved_ms + renewed_ms
    });
    let due = schedule.due(last_ms, now_ms);
    let planned = due.iter().map(|time| Some(*time)).chain((due.is_empty() && !is_saved).then_some(None));
    for time in planned {
        let last_ms = time.unwrap_or(last_ms);
        let Some(next_ms) = schedule.next_after(last_ms.max(now_ms)) else { return Ok(u64::MAX) };
        let record = ScheduleRecord { schedule: text.clone(), last_ms, next_ms, saved_ms: now_ms };
        let mut save = Transaction::default()
            .when(Condition::equal(store.keys.schedule(name), Test::Modified(modified)));
        if let Some(time) = time {
            let input = codec::encode(&time)?;
            let flow = start::new(store, name, &input);
            // An operator may have started it.
            save =
                save.then(Operation::Nested(start::begin(store, &flow_id(name, time), &flow, &input, None)));
        }
        match store.commit_kept(save, store.keys.schedule(name), pack(&record)).await {
            Ok(saved) => modified = saved.revision,
            // Another worker was faster.
            Err(WriteError::NotCommitted(Reason::ConditionFailed { .. })) => return Ok(now_ms),
            Err(error) => return Err(error.into()),
        }
    }
    let next_ms = schedule.next_after(now_ms).unwrap_or(u64::MAX);
    Ok(next_ms.min(now_ms + renewed_ms))
}

/// Returns all schedules, in the order of their names.
pub(super) async fn list(store: &Store) -> Result<Vec<ScheduleInfo>, Refusal> {
    let (items, _) = store.items(store.keys.group("schedules")).await?;
    let info = |item| {
        let ScheduleRecord { schedule, next_ms, .. } = unpack(item).ok()?;
        let (_, name) = store.keys.split(&item.key)?;
        Some(ScheduleInfo { name: name.to_owned(), schedule, next_ms })
    };
    Ok(items.iter().filter_map(info).collect())
}

/// Returns the id of the flow for a time. An id has no `/`.
fn flow_id(name: &str, time_ms: u64) -> String {
    format!("{}@{}", name.replace('/', ":"), rfc3339(time_ms).replace(".000Z", "Z"))
}

/// Maximum time until the clock is read again.
const CLOCK_PAUSE: Duration = Duration::from_secs(60);
/// Maximum time by which the clocks of two workers differ, in milliseconds. A later record is of a wrong clock,
/// and must not stop the schedule.
const AHEAD_MS_MAX: u64 = 3_600_000;
