//! Witness checker: checks whether the order given by the revisions of the answers explains the history.
//!
//! It checks all keys at once, in O(n log n):
//!
//! 1. No two writes share a revision, except the parts of one transaction.
//! 2. Revisions follow real time: if A returned before B was called, `rev(A) <= rev(B)`, and `<` if B writes.
//! 3. Replaying each key in the order of revisions gives every answer: an operation at revision r sees the
//!    last write with a revision up to r (a write: below r). A cas mismatch is checked at its revision, like
//!    a read.
//!
//! **Writes of unknown outcome.** If such a write has a revision (a later read of the log found it), it took
//! effect there, and its call obeys rule 2. Without a revision it takes effect only if an answer proves it:
//! where an answer does not fit the state of the key, unknown writes that explain it are inserted immediately
//! before it, between the revisions. Each write is used at most once, and only before an answer whose
//! revision is above that of every operation that returned before the write was called, so the order still
//! follows real time. An answer that fits needs no insertion: a write inserted before it could also be
//! inserted after it, or would be overwritten by it. With unique values there is at most one explanation;
//! otherwise all are tried, within a limit on the steps.
//!
//! **Failed writes** have no effect, so an answer that returns the value of one is a violation.
//!
//! If the check passes, the order it built is a linearization. If it fails, the revisions are wrong, and the
//! values may be wrong too.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::model::{Model, Register};
use super::verdict::{HistoryVerdict, Violation};
use crate::history::{Action, Completion, History, Operation, Semantics, Shown};

/// Checks `history` by its revisions, with at most `steps_max` steps per key.
pub fn check(history: &History, steps_max: u64) -> HistoryVerdict {
    match Revisions::of(history) {
        Ok(revisions) => match revisions.check(steps_max) {
            Ok(()) => HistoryVerdict::Linearizable { operations: history.operations.len() },
            Err(HistoryVerdict::Violation(mut violation)) => {
                violation.show_failed_writes(&history.operations);
                HistoryVerdict::Violation(violation)
            }
            Err(verdict) => verdict,
        },
        Err(why) => HistoryVerdict::Undecided { why },
    }
}

/// Operation with a known position in the order.
#[derive(Clone, Copy)]
struct Placed<'a> {
    operation: &'a Operation,
    rev: u64,
}

impl Placed<'_> {
    fn writes(&self) -> bool {
        self.operation.action.writes()
    }
}

/// Write that took effect at some point after revision `after`, or never.
#[derive(Clone, Copy)]
struct Unplaced<'a> {
    operation: &'a Operation,
    after: u64,
}

struct Revisions<'a> {
    /// Sorted by revision; the write of a revision comes before the reads at it.
    placed: Vec<Placed<'a>>,
    unplaced: Vec<Unplaced<'a>>,
}

impl<'a> Revisions<'a> {
    /// Sorts the operations of a history, or returns the reason why this checker cannot handle it.
    fn of(history: &'a History) -> Result<Self, String> {
        if history.semantics != Semantics::Register {
            return Err("the order of revisions is checked for registers only".to_owned());
        }
        let (mut placed, mut unplaced) = (Vec::new(), Vec::new());
        for operation in &history.operations {
            match (operation.action.result(), operation.rev) {
                (_, _) if matches!(operation.action, Action::Append { .. }) => {
                    return Err("the order of revisions is checked for registers only".to_owned());
                }
                (Completion::Ok(()), Some(rev)) => placed.push(Placed { operation, rev }),
                (Completion::Ok(()), None) => {
                    return Err(format!("an answer carries no revision: {operation}"));
                }
                (Completion::Info, Some(rev)) if operation.action.writes() => {
                    placed.push(Placed { operation, rev })
                }
                (Completion::Info, None) if operation.action.writes() => {
                    unplaced.push(Unplaced { operation, after: 0 });
                }
                (Completion::Fail | Completion::Info, _) => {}
            }
        }
        placed.sort_by_key(|placed| (placed.rev, !placed.writes(), &*placed.operation.key));
        Ok(Self { placed, unplaced })
    }

    fn check(mut self, steps_max: u64) -> Result<(), HistoryVerdict> {
        self.no_revision_twice()?;
        self.real_time()?;
        let mut keys: BTreeMap<&str, (Vec<Placed<'a>>, Vec<Unplaced<'a>>)> = BTreeMap::new();
        for placed in self.placed {
            keys.entry(&placed.operation.key).or_default().0.push(placed);
        }
        for unplaced in self.unplaced {
            keys.entry(&unplaced.operation.key).or_default().1.push(unplaced);
        }
        let mut undecided = None;
        for (key, (placed, unplaced)) in keys {
            match Replay::new(placed, unplaced, steps_max).run(key) {
                Ok(()) => {}
                Err(HistoryVerdict::Undecided { why }) => {
                    undecided = undecided.or(Some(HistoryVerdict::Undecided { why }))
                }
                Err(verdict) => return Err(verdict),
            }
        }
        undecided.map_or(Ok(()), Err)
    }

    /// Checks that writes of one revision are parts of one transaction: on different keys, with the same call
    /// time.
    fn no_revision_twice(&self) -> Result<(), HistoryVerdict> {
        for pair in self.placed.windows(2) {
            let [first, second] = [pair[0].operation, pair[1].operation];
            let is_txn = first.key != second.key && first.call == second.call;
            if pair[0].rev == pair[1].rev && pair[0].writes() && pair[1].writes() && !is_txn {
                return Err(violation(
                    pair[1].operation,
                    format!("two writes carry revision {}", pair[1].rev),
                    vec![("first", pair[0].operation), ("second", pair[1].operation)],
                ));
            }
        }
        Ok(())
    }

    /// Checks rule 2, and sets the lower bound of each unplaced write.
    fn real_time(&mut self) -> Result<(), HistoryVerdict> {
        let mut returns: Vec<(u64, Placed<'a>)> =
            self.placed.iter().filter_map(|placed| Some((placed.operation.ended()?, *placed))).collect();
        returns.sort_by_key(|&(ended, _)| ended);
        let mut calls: Vec<&Placed<'a>> = self.placed.iter().collect();
        calls.sort_by_key(|placed| placed.operation.call);
        self.unplaced.sort_by_key(|unplaced| unplaced.operation.call);

        let mut highest = Highest::new(&returns);
        for later in calls {
            let Some(earlier) = highest.before(later.operation.call) else { continue };
            if earlier.rev < later.rev || earlier.rev == later.rev && !later.writes() {
                continue;
            }
            let relation = if earlier.rev == later.rev { "no higher" } else { "a lower" };
            return Err(violation(
                later.operation,
                format!(
                    "`{}` has {relation} revision than what returned before it was called",
                    later.operation.action
                ),
                vec![("earlier", earlier.operation), ("later", later.operation)],
            ));
        }
        let mut highest = Highest::new(&returns);
        for unplaced in &mut self.unplaced {
            unplaced.after = highest.before(unplaced.operation.call).map_or(0, |placed| placed.rev);
        }
        Ok(())
    }
}

/// Iterator over the returns in order of time, which keeps the highest revision.
struct Highest<'r, 'a> {
    returns: &'r [(u64, Placed<'a>)],
    highest: Option<Placed<'a>>,
}

impl<'r, 'a> Highest<'r, 'a> {
    fn new(returns: &'r [(u64, Placed<'a>)]) -> Self {
        Self { returns, highest: None }
    }

    /// Returns the operation with the highest revision among those that returned before `instant`. `instant`
    /// must not decrease between calls.
    fn before(&mut self, instant: u64) -> Option<Placed<'a>> {
        while let [(ended, placed), remaining @ ..] = self.returns {
            if *ended >= instant {
                break;
            }
            if self.highest.is_none_or(|highest| highest.rev < placed.rev) {
                self.highest = Some(*placed);
            }
            self.returns = remaining;
        }
        self.highest
    }
}

type State = Option<Bytes>;

/// Replay of one key. It backtracks where unknown writes explain an answer in more than one way.
struct Replay<'a> {
    placed: Vec<Placed<'a>>,
    unplaced: Vec<Unplaced<'a>>,
    /// Indexes of the unplaced writes, by the value that they leave.
    leaving: BTreeMap<State, Vec<usize>>,
    /// Unplaced writes that have taken effect so far, in order; `is_taken` is the same set by index.
    taken: Vec<usize>,
    is_taken: Vec<bool>,
    choices: Vec<Choice>,
    steps: u64,
    steps_max: u64,
    /// Set if some explanations were skipped because there are too many.
    cut: bool,
}

/// Group of answers that did not fit, and the explanations not tried yet.
struct Choice {
    start: usize,
    state: State,
    taken_count: usize,
    /// Each is a list of unplaced writes in the order of their effect. The last list is tried first.
    explanations: Vec<Vec<usize>>,
}

impl<'a> Replay<'a> {
    fn new(placed: Vec<Placed<'a>>, unplaced: Vec<Unplaced<'a>>, steps_max: u64) -> Self {
        let mut leaving: BTreeMap<State, Vec<usize>> = BTreeMap::new();
        for (index, unplaced) in unplaced.iter().enumerate() {
            if let Some(value) = unplaced.operation.action.leaves() {
                leaving.entry(value.cloned()).or_default().push(index);
            }
        }
        Self {
            is_taken: vec![false; unplaced.len()],
            placed,
            unplaced,
            leaving,
            taken: Vec::new(),
            choices: Vec::new(),
            steps: 0,
            steps_max,
            cut: false,
        }
    }

    fn run(mut self, key: &str) -> Result<(), HistoryVerdict> {
        let mut state = Register.initial();
        let mut start = 0;
        let mut furthest: Option<(usize, State)> = None;
        while start < self.placed.len() {
            self.steps += 1;
            if self.steps > self.steps_max {
                let why = format!(
                    "key \"{}\": no verdict by revisions within {} steps",
                    key.escape_debug(),
                    self.steps_max
                );
                return Err(HistoryVerdict::Undecided { why });
            }
            // No write can be inserted between the operations of one revision.
            let rev = self.placed[start].rev;
            let end = start + self.placed[start..].partition_point(|placed| placed.rev == rev);
            let Err((misfit, seen)) = self.replay_group(start, end, &mut state) else {
                start = end;
                continue;
            };
            if furthest.as_ref().is_none_or(|(index, _)| *index < misfit) {
                furthest = Some((misfit, seen));
            }
            // The value that the write of a revision leaves does not depend on the state before it.
            let explanations = if misfit > start && self.placed[start].writes() {
                Vec::new()
            } else {
                self.explanations(&state, self.placed[misfit])
            };
            self.choices.push(Choice { start, state, taken_count: self.taken.len(), explanations });
            match self.next_explanation() {
                Some(next) => (start, state) = next,
                None if self.cut => {
                    let why =
                        format!("key \"{}\": too many unknown writes explain one answer", key.escape_debug());
                    return Err(HistoryVerdict::Undecided { why });
                }
                None => return Err(self.no_explanation(furthest.unwrap_or_default())),
            }
        }
        Ok(())
    }

    /// Replays the operations of one revision. If one does not fit, returns its index and the value of the
    /// key at that point, and leaves `state` as it was before the group.
    fn replay_group(&self, start: usize, end: usize, state: &mut State) -> Result<(), (usize, State)> {
        let mut after = state.clone();
        for (index, placed) in (start..).zip(&self.placed[start..end]) {
            match Register.step(&after, &placed.operation.action) {
                Some(next) => after = next,
                None => return Err((index, after)),
            }
        }
        *state = after;
        Ok(())
    }

    /// Backtracks to the latest choice with an explanation left and applies it. Returns the index and the
    /// state from which the replay continues.
    fn next_explanation(&mut self) -> Option<(usize, State)> {
        loop {
            let choice = self.choices.last_mut()?;
            for index in self.taken.drain(choice.taken_count..) {
                self.is_taken[index] = false;
            }
            let Some(explanation) = choice.explanations.pop() else {
                self.choices.pop();
                continue;
            };
            let start = choice.start;
            let mut state = choice.state.clone();
            for index in explanation {
                self.is_taken[index] = true;
                self.taken.push(index);
                // Explanations are built so that each write fits the value that the previous one leaves.
                state = Register.step(&state, &self.unplaced[index].operation.action).unwrap_or(state);
            }
            return Some((start, state));
        }
    }

    /// Returns the sequences of unplaced writes that make `misfit` possible. If `misfit` accepts any value
    /// except the current one, they change that value. The best sequence is last.
    fn explanations(&mut self, state: &State, misfit: Placed<'a>) -> Vec<Vec<usize>> {
        let mut found = Vec::new();
        match Wanted::of(&misfit.operation.action) {
            Wanted::Value(value) => self.chains_to(&value, state, misfit.rev, &mut Vec::new(), &mut found),
            Wanted::Change => {
                let mut seen = BTreeSet::new();
                for index in 0..self.unplaced.len() {
                    let action = &self.unplaced[index].operation.action;
                    if !self.is_free(index, misfit.rev) {
                        continue;
                    }
                    let Some(after) = Register.step(state, action) else { continue };
                    if after != *state && seen.insert((after, matches!(action, Action::Cas { .. }))) {
                        found.push(vec![index]);
                    }
                }
            }
        }
        found.reverse();
        found
    }

    /// Adds to `found` the sequences of free writes that lead from `state` to `value`. `later` holds the
    /// writes that follow them, in reverse order.
    fn chains_to(
        &mut self,
        value: &State,
        state: &State,
        rev: u64,
        later: &mut Vec<usize>,
        found: &mut Vec<Vec<usize>>,
    ) {
        let Some(candidates) = self.leaving.get(value).cloned() else { return };
        let mut expected = BTreeSet::new();
        let mut unconditional = false;
        for index in candidates {
            if !self.is_free(index, rev) || later.contains(&index) {
                continue;
            }
            self.steps += 1;
            if found.len() >= EXPLANATIONS_MAX
                || later.len() >= CHAIN_LENGTH_MAX
                || self.steps > self.steps_max
            {
                self.cut = true;
                return;
            }
            let action = &self.unplaced[index].operation.action;
            later.push(index);
            match action {
                // Equal writes that are free here are interchangeable: all of them remain free later.
                Action::Cas { expect, .. } if expected.insert(expect.clone()) => {
                    let leaves_expected = |&index: &usize| {
                        self.unplaced[index].operation.action.leaves() == Some(expect.as_ref())
                    };
                    if expect == state {
                        found.push(later.iter().rev().copied().collect());
                    } else if !later.iter().any(leaves_expected) {
                        // A sequence that reaches the same value twice is no better than one without the
                        // loop.
                        let expect = expect.clone();
                        self.chains_to(&expect, state, rev, later, found);
                    }
                }
                Action::Put { .. } | Action::Delete { .. } if !unconditional => {
                    unconditional = true;
                    found.push(later.iter().rev().copied().collect());
                }
                _ => {}
            }
            later.pop();
        }
    }

    fn is_free(&self, index: usize, rev: u64) -> bool {
        !self.is_taken[index] && self.unplaced[index].after < rev
    }

    fn no_explanation(&self, (misfit, held): (usize, State)) -> HistoryVerdict {
        let Placed { operation, rev } = self.placed[misfit];
        let mut evidence = Vec::new();
        let before = self.placed[..misfit].iter().rev().find(|placed| placed.writes());
        evidence.extend(before.map(|placed| ("before", placed.operation)));
        evidence.push(("impossible", operation));
        if let Wanted::Value(wanted) = Wanted::of(&operation.action) {
            let after = self.placed[misfit + 1..].iter().filter(|placed| placed.writes());
            let elsewhere = after.map(|placed| ("later", placed.operation));
            let unknown = self.unplaced.iter().map(|unplaced| ("unknown", unplaced.operation));
            evidence.extend(
                elsewhere.chain(unknown).filter(|(_, other)| other.action.leaves() == Some(wanted.as_ref())),
            );
        }
        violation(
            operation,
            format!(
                "at revision {rev} the key held {}, which does not explain `{}`",
                Shown(held.as_ref()),
                operation.action
            ),
            evidence,
        )
    }
}

/// Value that an operation which does not fit requires.
enum Wanted {
    Value(State),
    /// Any value except the current one: the operation reports that the key held another value, or that it
    /// existed.
    Change,
}

impl Wanted {
    fn of(action: &Action) -> Self {
        match action {
            Action::Get { outcome: Completion::Ok(value) } => Self::Value(value.clone()),
            Action::Cas { expect, outcome: Completion::Ok(true) | Completion::Info, .. } => {
                Self::Value(expect.clone())
            }
            Action::Put { outcome: Completion::Ok(Some(false)), .. }
            | Action::Delete { outcome: Completion::Ok(Some(false)) } => Self::Value(None),
            // A mismatch, or a key that was reported as existing but is absent.
            _ => Self::Change,
        }
    }
}

/// Maximum number of explanations tried per answer. With unique values there is one.
const EXPLANATIONS_MAX: usize = 64;

/// Maximum number of unknown writes inserted before one answer. A longer sequence would need that many cas
/// operations of unknown outcome that build on each other.
const CHAIN_LENGTH_MAX: usize = 64;

fn violation(
    operation: &Operation,
    explanation: String,
    evidence: Vec<(&'static str, &Operation)>,
) -> HistoryVerdict {
    HistoryVerdict::Violation(Box::new(Violation {
        key: operation.key.clone(),
        operation: operation.clone(),
        explanation,
        evidence: evidence.into_iter().map(|(role, operation)| (role, operation.clone())).collect(),
    }))
}

#[cfg(test)]
mod tests;
