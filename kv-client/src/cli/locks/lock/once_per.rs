//! `lock --once-per`: decides which machine runs a job in a period.
//!
//! Periods are aligned to the Unix epoch, and each machine finds the present one by its own clock. Cron starts the job
//! by the same clock, so machines whose clocks differ still mean the same period. A time to live would not do: it ends
//! a little late, and cron comes back on time.
//!
//! The key `NAME.last-run` has the start of the last run. The machine that replaces it first has the period, and only
//! that one asks for the lock. So the others end at once, instead of waiting for the job.

use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{Condition, Consistency, Item, Operation, Test, Transaction};
use kv_client::calendar::{parse_rfc3339, rfc3339};
use kv_client::{Reason, WriteError, terminal};

use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::read;
use crate::cli::io::input;
use crate::cli::io::output::note;
use crate::cli::io::signals::Signals;
use crate::cli::locks::hold::Name;

/// Right of this process to run the job in the present period.
#[derive(Debug)]
pub(super) struct Turn {
    key: Bytes,
    /// Revision at which this process wrote the key.
    revision: u64,
    /// Value of the key before that.
    previous: Option<Bytes>,
    /// Wall clock when it was taken, in milliseconds since the Unix epoch.
    taken_ms: u64,
}

/// Place of the last run, seen from the present period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastRun {
    Earlier,
    /// In the present period, or in the next one by a clock that is a little ahead.
    Present,
    /// Too far ahead to be explained by clocks that work. It would keep the job from running until then.
    Future,
}

impl Turn {
    /// Takes the present period for `process`. Returns `None` if the job has started in it already.
    pub(super) async fn take(
        name: &Name,
        period: Duration,
        process: &str,
        signals: &mut Signals,
        context: &Context,
    ) -> Result<Option<Self>, Exit> {
        let key = Bytes::from([name.as_bytes(), LAST_RUN_SUFFIX].concat());
        let now_ms = context.runtime.wall_ms();
        loop {
            let page =
                signals.until(read::key(&context.client, &key, None, Consistency::Linearizable)).await?;
            let page =
                page.map_err(|refusal| context.refused(format_args!("{name} is not run"), &refusal))?;
            let last = page.items.into_iter().next();
            if let Some(last) = &last
                && !is_due(last, now_ms, period, name, context)?
            {
                return Ok(None);
            }
            let modified = last.as_ref().map_or(0, |last| last.modified);
            let take = Transaction::default()
                .when(Condition::equal(key.clone(), Test::Modified(modified)))
                .then(Operation::put(key.clone(), format!("{} by {process}", rfc3339(now_ms))));
            match context.client.commit(take).await.committed() {
                Ok(performed) => {
                    let previous = last.and_then(|last| last.value);
                    return Ok(Some(Self { key, revision: performed.revision, previous, taken_ms: now_ms }));
                }
                // Another machine was faster, perhaps for another period.
                Err(WriteError::NotCommitted(Reason::ConditionFailed { .. })) => {}
                Err(error) => return Err(not_taken(name, &error, context)),
            }
        }
    }

    /// Returns whether a later period has begun.
    pub(super) fn is_over(&self, period: Duration, context: &Context) -> bool {
        place(self.taken_ms, context.runtime.wall_ms(), period) == LastRun::Earlier
    }

    /// Gives the period back, because the job has not started. A later caller may then run it.
    pub(super) async fn give_back(self, context: &Context) {
        let Self { key, revision, previous, .. } = self;
        let undo = match previous {
            Some(previous) => Operation::put(key.clone(), previous),
            None => Operation::delete(key.clone()),
        };
        let undo = Transaction::default().when(Condition::equal(key, Test::Modified(revision))).then(undo);
        match context.client.with_timeout(GIVE_BACK_PATIENCE).commit(undo).await.committed() {
            // After a failed condition, a later period has begun.
            Ok(_) | Err(WriteError::NotCommitted(Reason::ConditionFailed { .. })) => {}
            Err(_) => note("the command has not run, but its period may count as used"),
        }
    }
}

/// Returns whether the last run belongs to an earlier period. Otherwise, says why the job does not run.
fn is_due(last: &Item, now_ms: u64, period: Duration, name: &Name, context: &Context) -> Result<bool, Exit> {
    let value = last.value.as_deref().unwrap_or_default();
    let problem = match started_ms(value).map(|started_ms| place(started_ms, now_ms, period)) {
        Some(LastRun::Earlier) => return Ok(true),
        Some(LastRun::Present) => {
            if !context.quiet {
                note(format_args!(
                    "skipped: {name} was started in this period, at {}",
                    terminal::field(value)
                ));
            }
            return Ok(false);
        }
        Some(LastRun::Future) => format!(
            "says that it was started at {}, which is in the future. Check both clocks, and delete that key if it is wrong",
            terminal::field(value)
        ),
        None => "is needed for the time of its last run, but has another value".to_owned(),
    };
    let message = format!("{name} is not run: the key {} {problem}", terminal::field(&last.key));
    Err(context.fail(Exit::Failure, "last_run", message))
}

/// Returns the time in a value of the key, in milliseconds since the Unix epoch.
fn started_ms(value: &[u8]) -> Option<u64> {
    let time = str::from_utf8(value).ok()?.split(' ').next()?;
    parse_rfc3339(time)
}

fn place(started_ms: u64, now_ms: u64, period: Duration) -> LastRun {
    let period_ms = input::milliseconds(period);
    let begin_ms = now_ms - now_ms % period_ms;
    if started_ms < begin_ms {
        LastRun::Earlier
    } else if started_ms < begin_ms + period_ms + SKEW_MS_MAX {
        LastRun::Present
    } else {
        LastRun::Future
    }
}

fn not_taken(name: &Name, error: &WriteError, context: &Context) -> Exit {
    match error {
        WriteError::NotCommitted(reason) => {
            let message = format!("{name} is not run: {}", context.explain_reason(reason));
            context.fail(Exit::of_reason(reason), reason.code(), message)
        }
        WriteError::Unknown(token) => {
            let line = context.resolve_line(token);
            let message =
                format!("{name} is not run, but its period may count as used. To find out:\n  {line}");
            context.fail(Exit::Unknown, "unknown", message)
        }
    }
}

/// End of the key. It is not below `NAME/`, where etcd clients would take it for a holder of the lock.
pub(crate) const LAST_RUN_SUFFIX: &[u8] = b".last-run";
/// Maximum time by which the clock of another machine may be ahead without an error, in milliseconds.
const SKEW_MS_MAX: u64 = 15 * 60_000;
/// Maximum time for giving a period back.
const GIVE_BACK_PATIENCE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_are_aligned_and_do_not_count_from_the_last_run() {
        let at = |time: &str| started_ms(format!("2026-03-01T{time}Z by process 7 on a").as_bytes()).unwrap();
        for (last, now, expected) in [
            // Cron was late an hour ago, and is on time now.
            ("13:00:59.000", "14:00:00.000", LastRun::Earlier),
            ("13:59:59.999", "14:00:00.000", LastRun::Earlier),
            ("14:00:00.000", "14:59:59.999", LastRun::Present),
            // The clock of the other machine is ahead.
            ("14:00:30.000", "14:00:00.000", LastRun::Present),
            ("15:00:00.000", "14:58:00.000", LastRun::Present),
            ("16:00:00.000", "14:00:00.000", LastRun::Future),
        ] {
            assert_eq!(place(at(last), at(now), Duration::from_secs(3_600)), expected, "{last} at {now}");
        }
    }
}
