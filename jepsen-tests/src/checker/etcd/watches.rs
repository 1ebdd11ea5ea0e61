//! Checks watches. Each answer must have exactly the events from the revision after the last answer up to its own
//! last revision. That makes them ordered, complete and atomic, and resumable if it holds for any first revision.

use kv_http::testing::message::event::EventType;
use kv_http::testing::message::watch_create_request::FilterType;
use kv_http::testing::message::{Event, KeyValue, WatchCreateRequest};

use super::show::Shown;
use super::timeline::is_in_range;
use super::{Evidence, Notice, Outcome, Request, Watched};

/// Checks one watch.
///
/// # Errors
/// Describes the first answer that is wrong.
pub(super) fn check(evidence: Evidence<'_>, watched: &Watched) -> Result<(), String> {
    let mut next = watched.first;
    for notice in &watched.notices {
        next = follow(evidence, &watched.request, next, notice).map_err(|why| format!("{why}: {watched}"))?;
    }
    Ok(())
}

/// Checks an answer to a watch that has had everything before revision `next`. Returns the next revision after it.
fn follow(
    evidence: Evidence<'_>,
    request: &WatchCreateRequest,
    next: i64,
    notice: &Notice,
) -> Result<i64, String> {
    let reached = match notice {
        Notice::Events(events) => check_events(evidence, request, next, events)?,
        // Clients continue after the revision of a notice, and would get events again.
        Notice::Progress(revision) if *revision < next - 1 => {
            return Err(format!("progress goes back from revision {} to {revision}", next - 1));
        }
        Notice::Progress(revision) => match expected(evidence, request, next, *revision).first() {
            Some(event) => return Err(format!("progress to revision {revision} overtakes {}", Shown(event))),
            None => *revision,
        },
        Notice::Compacted(time) if evidence.may_be_compacted(next, *time) => next - 1,
        Notice::Compacted(_) => return Err(format!("revision {next} is called compacted without a reason")),
        Notice::Canceled(reason) => return Err(format!("a watch is canceled with `{reason}`")),
    };
    if reached > evidence.last_revision() {
        return Err(format!("the store never reached revision {reached}"));
    }
    Ok(reached + 1)
}

/// Checks the events of one answer. Returns their last revision.
fn check_events(
    evidence: Evidence<'_>,
    request: &WatchCreateRequest,
    next: i64,
    events: &[Event],
) -> Result<i64, String> {
    if let Some(event) = events.iter().find(|event| revision_of(event) < next) {
        return Err(format!("an event is repeated or late: {} after revision {}", Shown(event), next - 1));
    }
    if let Some(pair) = events.windows(2).find(|pair| revision_of(&pair[0]) > revision_of(&pair[1])) {
        return Err(format!("events are out of order: {} before {}", Shown(&pair[0]), Shown(&pair[1])));
    }
    let last = events.last().map_or(next - 1, revision_of);
    let mut expected = expected(evidence, request, next, last);
    // etcd reads the previous value when it sends the event, and omits it after a compaction, also for an open watch.
    for event in expected.iter_mut().filter(|event| event.prev_kv.is_some()) {
        let is_omitted = events.iter().any(|sent| sent.prev_kv.is_none() && sent.kv == event.kv);
        if is_omitted && is_compacted_at(evidence, revision_of(event)) {
            event.prev_kv = None;
        }
    }
    let is_recorded = |event: &&Event| evidence.with_changes(revision_of(event)).is_some();
    let received: Vec<&Event> = events.iter().filter(is_recorded).collect();
    if let Some(event) = received.iter().find(|event| !expected.contains(event)) {
        return Err(format!("an event is wrong: {}", Shown(*event)));
    }
    if let Some(event) = expected.iter().find(|event| !received.contains(event)) {
        let has_sibling = received.iter().any(|other| revision_of(other) == revision_of(event));
        let what =
            if has_sibling { "an answer has only a part of a revision" } else { "an event is missing" };
        return Err(format!("{what}: {}", Shown(event)));
    }
    if received.len() > expected.len() {
        return Err(format!("an event is repeated within the answer up to revision {last}"));
    }
    Ok(last)
}

/// Returns whether a compaction may have made `revision` the oldest one.
fn is_compacted_at(evidence: Evidence<'_>, revision: i64) -> bool {
    evidence.seen.calls.iter().any(|call| {
        matches!(call.request, Request::Compact(first) if first == revision)
            && !matches!(call.outcome, Outcome::NotDone | Outcome::Refused(_))
    })
}

/// Returns the events for a watch from revision `first` to `last`, as far as they were recorded.
fn expected(evidence: Evidence<'_>, request: &WatchCreateRequest, first: i64, last: i64) -> Vec<Event> {
    let mut events = Vec::new();
    for timeline in &evidence.seen.timelines {
        for (revision, changes) in timeline.changes(first..=last) {
            for (key, state) in changes {
                let (kind, filter) = match state {
                    Some(_) => (EventType::Put, FilterType::Noput),
                    None => (EventType::Delete, FilterType::Nodelete),
                };
                if !is_in_range(key, &request.key, &request.range_end)
                    || request.filters.contains(&filter.into())
                {
                    continue;
                }
                let removed = || KeyValue { key: key.clone(), mod_revision: revision, ..KeyValue::default() };
                let kv = Some(state.clone().unwrap_or_else(removed));
                let prev_kv = timeline.get(revision - 1, key).filter(|_| request.prev_kv).cloned();
                events.push(Event { r#type: kind.into(), kv, prev_kv });
            }
        }
    }
    events
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}
