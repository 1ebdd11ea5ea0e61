//! Moves a balance up and down between its bounds, and then replays all outcomes in the order of their revisions.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::join_all;
use kv_client::api::{Increment, Resolved};
use kv_client::{Outcome, Reason, WriteError};

use super::{LAST_WAIT, read};
use crate::workload::Worker;

const BOUNDS: RangeInclusive<i64> = -3..=12;
/// Longer than any run, so that the balance does not expire.
const TTL: Duration = Duration::from_secs(86_400);

/// Increment that the log has decided. A failed one sorts after the write whose revision it saw.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Step {
    revision: u64,
    has_failed: bool,
    by: i64,
}

pub(super) async fn run(worker: &Worker, writers: [Worker; 2]) {
    let key = worker.recorder.key("balance");
    let written = join_all(writers.map(|writer| write(writer, &key))).await;
    // Without all outcomes, only the bounds of each answer can be checked.
    let Some(written) = written.into_iter().collect::<Option<Vec<_>>>() else { return };
    let mut steps: Vec<Step> = written.into_iter().flatten().collect();
    steps.sort_unstable();

    let mut balance = 0;
    for step in &steps {
        if step.has_failed == BOUNDS.contains(&(balance + step.by)) {
            return worker.recorder.contradiction(format!("{key} was {balance} before {step:?}"));
        }
        if !step.has_failed {
            balance += step.by;
        }
    }

    let summary = format!("{key} should be {balance} after {} bounded increments", steps.len());
    match read(worker, &key).await {
        Ok((value, _)) if value == balance => worker.recorder.clock().trace(|| summary.clone()),
        found => worker.recorder.contradiction(format!("{summary}, but a read gives {found:?}")),
    }
}

/// Returns the steps of one writer, or `None` if an outcome stays unknown.
async fn write(mut worker: Worker, key: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    while !worker.is_over() {
        let by = worker.random.below(15).cast_signed() - 7;
        let increment = Increment::new(key.to_owned(), by).min(*BOUNDS.start()).max(*BOUNDS.end()).ttl(TTL);
        let (_, client) = worker.any_node();
        let outcome = match client.increment_with(increment).await {
            Ok(done) => {
                if !BOUNDS.contains(&done.value) {
                    worker.recorder.contradiction(format!("{key} became {}, outside {BOUNDS:?}", done.value));
                }
                Ok(done.revision)
            }
            Err(WriteError::Unknown(token)) => {
                let resolved = worker.client.with_timeout(LAST_WAIT).resolve(&token).await;
                let Ok(Resolved::Settled(reply)) = resolved else { return None };
                Outcome::from(reply).committed().map(|done| done.revision)
            }
            Err(error) => Err(error),
        };
        match outcome {
            Ok(revision) => steps.push(Step { revision, has_failed: false, by }),
            Err(WriteError::NotCommitted(Reason::ConditionFailed { revision, .. })) => {
                steps.push(Step { revision, has_failed: true, by });
            }
            Err(_) => {}
        }
        worker.rest().await;
    }
    Some(steps)
}
