//! Checks requests and their answers:
//!
//! 1. Each answer is what the model gives at the revision in its header, and a write made the changes of that revision.
//! 2. Revisions follow real time, except in answers to serializable reads.
//! 3. A refusal has a reason that was true during the call.
//! 4. Every other revision is the end of whole leases, or the effect of a write of unknown outcome, which takes effect
//!    at most once. So a request that was called *not done* has no effect.

use std::collections::{BTreeMap, BTreeSet};

use kv_http::testing::message::{RequestOp, ResponseOp};

use super::model::{self, Performed};
use super::show::{Changed, Shown};
use super::timeline::{Changes, Timeline};
use super::{Call, Evidence, Outcome, Refusal, Request};

/// Returns the violations.
pub(super) fn check(evidence: Evidence<'_>) -> Vec<String> {
    let mut replay = Replay::new(evidence);
    let mut found = Vec::new();
    for call in &evidence.seen.calls {
        if let Err(why) = replay.call(call) {
            found.push(format!("{why}: {call}"));
        }
    }
    // A wrong answer leaves its revision unexplained, which says nothing new.
    if found.is_empty() {
        found.extend(replay.other_revisions().err());
    }
    found
}

struct Replay<'a> {
    evidence: Evidence<'a>,
    /// Times of the answers, ascending, each with the highest revision that was answered until then.
    highest: Vec<(u64, i64)>,
    /// Revisions with the writes that are known to have made them.
    made: BTreeMap<i64, &'a Call>,
}

impl<'a> Replay<'a> {
    fn new(evidence: Evidence<'a>) -> Self {
        let answers = evidence.seen.calls.iter().filter_map(|call| Some((call.ret, revision_of(call)?)));
        let mut highest: Vec<_> = answers.collect();
        highest.sort_unstable();
        let mut so_far = 0;
        for (_, revision) in &mut highest {
            so_far = so_far.max(*revision);
            *revision = so_far;
        }
        Self { evidence, highest, made: BTreeMap::new() }
    }

    /// Returns the highest revision that was answered before `call` began.
    fn floor(&self, call: &Call) -> i64 {
        let earlier = self.highest.partition_point(|(ret, _)| *ret < call.call);
        self.highest[..earlier].last().map_or(0, |(_, revision)| *revision)
    }

    /// Returns a revision that the store had not passed when `call` ended.
    fn ceiling(&self, call: &Call) -> i64 {
        let is_later = |other: &&Call| match &other.request {
            Request::Keys(op) => other.call > call.ret && !is_serializable(op),
            Request::Revoke(_) | Request::Compact(_) => false,
        };
        let revisions = self.evidence.seen.calls.iter().filter(is_later).filter_map(revision_of);
        revisions.min().unwrap_or_else(|| self.evidence.last_revision())
    }

    fn call(&mut self, call: &'a Call) -> Result<(), String> {
        match (&call.request, &call.outcome) {
            (_, Outcome::Answered { revision, .. } | Outcome::Resolved(revision))
                if *revision > self.evidence.last_revision() =>
            {
                Err(format!("the store never reached revision {revision}"))
            }
            (Request::Keys(op), Outcome::Answered { revision, response }) => {
                self.answered(call, op, *revision, response)
            }
            (Request::Keys(op), Outcome::Resolved(revision)) => self.resolved(call, op, *revision),
            (Request::Revoke(lease), Outcome::Answered { revision, .. } | Outcome::Resolved(revision)) => {
                let timeline = self.evidence.with_state(*revision);
                match timeline.and_then(|timeline| timeline.keys_of(*revision, *lease).next()) {
                    Some(key) => Err(format!("{} outlives its lease", key.escape_ascii())),
                    None => Ok(()),
                }
            }
            (_, Outcome::Refused(refusal)) if !self.has_reason(call, refusal) => {
                Err("a request is refused without a reason".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn answered(
        &mut self,
        call: &'a Call,
        op: &RequestOp,
        revision: i64,
        response: &ResponseOp,
    ) -> Result<(), String> {
        let has_written = has_written(response);
        let before = revision - i64::from(has_written);
        let floor = self.floor(call);
        if before < floor && !is_serializable(op) {
            return Err(format!("an answer misses revision {floor}, which was answered before its call"));
        }
        let past = past_revision(op);
        if past.is_some_and(|past| self.is_compacted_before(past, call)) {
            return Err("a revision is read after its compaction was answered".to_owned());
        }
        let read = past.unwrap_or(before);
        let timeline = match has_written {
            true => self.evidence.with_changes(revision),
            false => self.evidence.with_state(read),
        };
        let Some(timeline) = timeline else { return Ok(()) };
        let Ok(Performed { response: expected, changes }) = model::perform(timeline, read, op) else {
            return Err("a put keeps the value or the lease of a missing key".to_owned());
        };
        if without_headers(response.clone()) != expected {
            return Err(format!("an answer is wrong, and should be `{}`", Shown(&expected)));
        }
        if has_written {
            self.claim(call, timeline, revision, &changes)?;
        }
        Ok(())
    }

    fn resolved(&mut self, call: &'a Call, op: &RequestOp, revision: i64) -> Result<(), String> {
        let Some(timeline) = self.evidence.with_changes(revision) else { return Ok(()) };
        // A request that changed nothing has the revision of the write before it.
        if changes_of(timeline, revision, op).is_empty() {
            return Ok(());
        }
        self.claim(call, timeline, revision, &changes_of(timeline, revision - 1, op))
    }

    /// Notes that `call` made `changes` at `revision`.
    fn claim(
        &mut self,
        call: &'a Call,
        timeline: &Timeline,
        revision: i64,
        changes: &Changes,
    ) -> Result<(), String> {
        let recorded = timeline.changes_at(revision);
        if recorded != *changes {
            return Err(format!("a write should make {}, but made {}", Changed(changes), Changed(&recorded)));
        }
        match self.made.insert(revision, call) {
            Some(other) => Err(format!("two writes have one revision: {other}, and")),
            None => Ok(()),
        }
    }

    /// Returns whether a compaction of `revision` was answered before `call` began.
    fn is_compacted_before(&self, revision: i64, call: &Call) -> bool {
        self.evidence.seen.calls.iter().any(|other| match (&other.request, &other.outcome) {
            (Request::Compact(first), Outcome::Answered { .. }) => revision < *first && other.ret < call.call,
            _ => false,
        })
    }

    fn has_reason(&self, call: &Call, refusal: &Refusal) -> bool {
        match (refusal, &call.request) {
            (Refusal::KeyNotFound, Request::Keys(op)) => {
                (self.floor(call)..=self.ceiling(call)).any(|revision| {
                    let timeline = self.evidence.with_state(revision);
                    timeline.is_none_or(|timeline| model::perform(timeline, revision, op).is_err())
                })
            }
            // The checker of leases says whether it may have ended.
            (Refusal::LeaseNotFound, Request::Keys(op)) => names_lease(op),
            (Refusal::LeaseNotFound, Request::Revoke(_)) => true,
            (Refusal::Compacted, Request::Keys(op)) => {
                past_revision(op).is_some_and(|past| self.evidence.may_be_compacted(past, call.ret))
            }
            // The same compaction is refused the second time.
            (Refusal::Compacted, Request::Compact(first)) => {
                self.evidence.may_be_compacted(first - 1, call.ret)
            }
            _ => false,
        }
    }

    /// Checks the revisions that no answer accounts for.
    fn other_revisions(&self) -> Result<(), String> {
        let calls = &self.evidence.seen.calls;
        let mut matching = Matching::default();
        for timeline in &self.evidence.seen.timelines {
            for (revision, changes) in timeline.changes(timeline.first()..=timeline.last()) {
                if self.made.contains_key(&revision) || ends_leases(timeline, revision, changes) {
                    continue;
                }
                let fits = |call: &Call| match &call.request {
                    Request::Keys(op) => {
                        self.floor(call) < revision && changes_of(timeline, revision - 1, op) == *changes
                    }
                    Request::Revoke(_) | Request::Compact(_) => false,
                };
                let may_be_here = |call: &Call| match call.outcome {
                    Outcome::Unknown => true,
                    Outcome::Resolved(resolved) => resolved == revision,
                    _ => false,
                };
                let makers =
                    (0..calls.len()).filter(|index| may_be_here(&calls[*index]) && fits(&calls[*index]));
                if matching.add(revision, makers.collect()) {
                    continue;
                }
                let what = format!("revision {revision} made {}", Changed(changes));
                return Err(match calls.iter().rfind(|call| fits(call)) {
                    Some(call) => {
                        format!("a write took effect against its outcome, or twice: {what}, as would {call}")
                    }
                    None => format!("no request and no end of a whole lease explains that {what}"),
                });
            }
        }
        Ok(())
    }
}

/// Assignment of revisions to the calls that made them. Values are unique, but several deletes may fit one revision.
#[derive(Default)]
struct Matching {
    /// Calls that fit, by revision.
    makers: BTreeMap<i64, Vec<usize>>,
    /// Revisions by call.
    assigned: BTreeMap<usize, i64>,
}

impl Matching {
    /// Adds a revision. Returns false if there are not enough calls for all revisions.
    fn add(&mut self, revision: i64, makers: Vec<usize>) -> bool {
        self.makers.insert(revision, makers);
        self.assign(revision, &mut BTreeSet::new())
    }

    /// Finds a call for `revision`: a free one, or one whose revision can have another.
    fn assign(&mut self, revision: i64, tried: &mut BTreeSet<usize>) -> bool {
        for call in self.makers[&revision].clone() {
            if tried.insert(call)
                && self.assigned.get(&call).copied().is_none_or(|other| self.assign(other, tried))
            {
                self.assigned.insert(call, revision);
                return true;
            }
        }
        false
    }
}

/// Returns whether the changes of `revision` are the removal of all keys of some leases.
fn ends_leases(timeline: &Timeline, revision: i64, changes: &Changes) -> bool {
    changes.iter().all(|(key, state)| {
        let lease = timeline.get(revision - 1, key).map_or(0, |kv| kv.lease);
        state.is_none() && lease != 0 && timeline.keys_of(revision, lease).next().is_none()
    })
}

/// Returns the changes that a request makes to the state at `revision`.
fn changes_of(timeline: &Timeline, revision: i64, op: &RequestOp) -> Changes {
    model::perform(timeline, revision, op).map_or_else(|_| Changes::new(), |performed| performed.changes)
}

fn revision_of(call: &Call) -> Option<i64> {
    if let Outcome::Answered { revision, .. } = call.outcome { Some(revision) } else { None }
}

/// Returns the revision that a range asks for, unless it is the present one.
fn past_revision(op: &RequestOp) -> Option<i64> {
    op.request_range.as_ref().map(|range| range.revision).filter(|revision| *revision > 0)
}

/// Returns whether a request may be answered from the state of any node.
fn is_serializable(op: &RequestOp) -> bool {
    let is_local = |op: &RequestOp| op.request_range.as_ref().is_some_and(|range| range.serializable);
    is_local(op)
        || op.request_txn.as_ref().is_some_and(|txn| txn.success.iter().chain(&txn.failure).all(is_local))
}

fn names_lease(op: &RequestOp) -> bool {
    op.request_put.as_ref().is_some_and(|put| put.lease != 0)
        || op.request_txn.as_ref().is_some_and(|txn| txn.success.iter().chain(&txn.failure).any(names_lease))
}

fn has_written(response: &ResponseOp) -> bool {
    response.response_put.is_some()
        || response.response_delete_range.as_ref().is_some_and(|delete| delete.deleted > 0)
        || response.response_txn.as_ref().is_some_and(|txn| txn.responses.iter().any(has_written))
}

fn without_headers(mut response: ResponseOp) -> ResponseOp {
    if let Some(range) = &mut response.response_range {
        range.header = None;
    }
    if let Some(put) = &mut response.response_put {
        put.header = None;
    }
    if let Some(delete) = &mut response.response_delete_range {
        delete.header = None;
    }
    if let Some(txn) = &mut response.response_txn {
        txn.header = None;
        txn.responses = txn.responses.drain(..).map(without_headers).collect();
    }
    response
}
