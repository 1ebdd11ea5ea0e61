//! Black-box linearizability checker: searches for an order of the operations that explains every answer and
//! respects real time. If one operation returned before another was called, it also comes first in the order.
//!
//! The search is the algorithm of Wing and Gong ("Testing and Verifying Concurrent Objects", 1993) with
//! Lowe's cache of visited configurations ("Testing for Linearizability", 2017). It handles one key at a
//! time, since linearizability is a local property (Herlihy and Wing, 1990), and ignores revisions. Three
//! reductions make it faster without changing its verdict:
//!
//! - an operation that only observes is placed as soon as it fits, since placing it later gains nothing;
//! - of two identical writes of unknown outcome, the one that was called first is placed first;
//! - a write of unknown outcome that would change nothing is not placed: it need not take effect.
//!
//! A *violation* names the shortest prefix of the history that no order explains.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Model, Register, Text};
use super::verdict::{HistoryVerdict, Violation};
use crate::history::{Action, Completion, History, Operation, Semantics};

/// Checks every key of `history` in at most `steps_max` steps each. Stops at the first key with a violation.
pub fn check(history: &History, steps_max: u64) -> HistoryVerdict {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in &history.operations {
        keys.entry(&operation.key).or_default().push(operation);
    }
    let mut undecided = None;
    for (key, operations) in keys {
        let found = match history.semantics {
            Semantics::Register => check_key(&Register, key, &operations, steps_max),
            Semantics::Text => check_key(&Text, key, &operations, steps_max),
        };
        match found {
            HistoryVerdict::Linearizable { .. } => {}
            HistoryVerdict::Violation(_) => return found,
            HistoryVerdict::Undecided { .. } => undecided = undecided.or(Some(found)),
        }
    }
    undecided.unwrap_or(HistoryVerdict::Linearizable { operations: history.operations.len() })
}

/// Checks the operations of one key.
pub fn check_key<M: Model>(
    model: &M,
    key: &str,
    operations: &[&Operation],
    steps_max: u64,
) -> HistoryVerdict {
    let mut search = Search::new(model, operations);
    match search.run(steps_max) {
        SearchEnd::Order => HistoryVerdict::Linearizable { operations: operations.len() },
        SearchEnd::NoOrder => HistoryVerdict::Violation(Box::new(search.violation(key, operations))),
        SearchEnd::StepsExhausted => HistoryVerdict::Undecided {
            why: format!(
                "key \"{}\": no verdict on its {} operations within {steps_max} steps",
                key.escape_debug(),
                operations.len()
            ),
        },
    }
}

enum SearchEnd {
    Order,
    NoOrder,
    StepsExhausted,
}

/// An operation that takes part in the search.
struct Entry<'a> {
    operation: &'a Operation,
    /// Index among the operations that the order must contain, or among those that it may contain.
    slot: Slot,
    observes_only: bool,
    /// Index of the return event; `None` for operations of unknown outcome.
    return_event: Option<usize>,
}

#[derive(Clone, Copy)]
enum Slot {
    Required(usize),
    /// Also holds the entry of the previous identical write of unknown outcome.
    Optional(usize, Option<usize>),
}

/// The call or the return of an entry.
#[derive(Clone, Copy)]
struct Event {
    entry: usize,
    is_return: bool,
}

/// Operation in the order under construction, with the data to remove it.
struct Placed {
    call_event: usize,
    state_before: usize,
    /// Set if no alternative to this step needs to be tried.
    forced: bool,
}

struct Search<'a, M: Model> {
    model: &'a M,
    entries: Vec<Entry<'a>>,
    /// All calls and returns, ordered by time.
    events: Vec<Event>,
    /// Links between the events of operations that are not in the order yet, as a ring. The index after the
    /// last event is the anchor between the last and the first event.
    next: Vec<usize>,
    previous: Vec<usize>,
    required: Bits,
    required_left: usize,
    optional: Bits,
    states: States<M::State>,
    order: Vec<Placed>,
    visited: BTreeSet<Box<[u64]>>,
    furthest: Furthest,
}

/// Latest return that the search could not pass. The history up to and including it is the shortest prefix
/// that no order explains.
#[derive(Default)]
struct Furthest {
    event: usize,
    /// Last entries of one order that reached this event, oldest first.
    order_end: Vec<usize>,
    /// Possible states of the key at this event.
    states: BTreeSet<usize>,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(model: &'a M, operations: &[&'a Operation]) -> Self {
        let mut entries = Vec::new();
        let mut instants: Vec<(u64, Event)> = Vec::new();
        let (mut required_count, mut optional_count) = (0, 0);
        let mut latest_twin: BTreeMap<&Action, usize> = BTreeMap::new();
        let mut by_call: Vec<&Operation> = operations.to_vec();
        by_call.sort_by_key(|operation| operation.call);
        for operation in by_call {
            let entry = entries.len();
            let slot = match operation.action.result() {
                Completion::Ok(()) => {
                    required_count += 1;
                    Slot::Required(required_count - 1)
                }
                Completion::Info if operation.action.writes() => {
                    let twin = latest_twin.insert(&operation.action, entry);
                    optional_count += 1;
                    Slot::Optional(optional_count - 1, twin)
                }
                // These have no effect or no answer.
                Completion::Fail | Completion::Info => continue,
            };
            instants.push((operation.call, Event { entry, is_return: false }));
            if matches!(slot, Slot::Required(_)) {
                instants.push((operation.ret, Event { entry, is_return: true }));
            }
            let observes_only = model.observes_only(&operation.action);
            entries.push(Entry { operation, slot, observes_only, return_event: None });
        }
        // Intervals are closed: at one instant, calls come before returns.
        instants.sort_by_key(|&(instant, event)| (instant, event.is_return));
        let events: Vec<Event> = instants.into_iter().map(|(_, event)| event).collect();
        for (index, event) in events.iter().enumerate().filter(|(_, event)| event.is_return) {
            entries[event.entry].return_event = Some(index);
        }
        let ring = events.len() + 1;
        Self {
            model,
            entries,
            events,
            next: (0..ring).map(|index| (index + 1) % ring).collect(),
            previous: (0..ring).map(|index| (index + ring - 1) % ring).collect(),
            required: Bits::new(required_count),
            required_left: required_count,
            optional: Bits::new(optional_count),
            states: States::new(model.initial()),
            order: Vec::new(),
            visited: BTreeSet::new(),
            furthest: Furthest::default(),
        }
    }

    fn run(&mut self, steps_max: u64) -> SearchEnd {
        let start = self.events.len();
        let mut steps = 0;
        let mut state = States::<M::State>::INITIAL;
        let mut at = start;
        while self.required_left > 0 {
            let step = if at == start { self.observation(state, &mut steps) } else { None };
            let step = step.or_else(|| self.choice(at, state, &mut steps));
            if steps > steps_max {
                return SearchEnd::StepsExhausted;
            }
            if let Some((step, state_after)) = step {
                self.take(step.call_event);
                self.order.push(step);
                state = state_after;
                at = start;
                continue;
            }
            // Dead end: backtrack to the last step that has alternatives.
            loop {
                let Some(step) = self.order.pop() else { return SearchEnd::NoOrder };
                self.put_back(step.call_event);
                state = step.state_before;
                at = step.call_event;
                if !step.forced {
                    break;
                }
            }
        }
        SearchEnd::Order
    }

    /// Returns an operation that may come next, only observes, and fits the state.
    fn observation(&mut self, state: usize, steps: &mut u64) -> Option<(Placed, usize)> {
        let mut at = self.next[self.events.len()];
        while let Some(&Event { entry, is_return: false }) = self.events.get(at) {
            let entry = &self.entries[entry];
            if entry.observes_only {
                *steps += 1;
                if self.model.step(self.states.get(state), &entry.operation.action).is_some() {
                    return Some((Placed { call_event: at, state_before: state, forced: true }, state));
                }
            }
            at = self.next[at];
        }
        None
    }

    /// Returns the first operation after event `at` that may come next, fits the state, and leads to a
    /// configuration that was not visited yet.
    fn choice(&mut self, mut at: usize, state: usize, steps: &mut u64) -> Option<(Placed, usize)> {
        loop {
            at = self.next[at];
            let &Event { entry: index, is_return } = self.events.get(at)?;
            if is_return {
                self.stopped_at(at, state);
                return None;
            }
            let entry = &self.entries[index];
            if entry.observes_only {
                continue;
            }
            let optional = match entry.slot {
                Slot::Required(_) => false,
                Slot::Optional(_, None) => true,
                Slot::Optional(_, Some(twin)) if self.contains(twin) => true,
                Slot::Optional(_, Some(_)) => continue,
            };
            *steps += 1;
            let Some(after) = self.model.step(self.states.get(state), &entry.operation.action) else {
                continue;
            };
            let state_after = self.states.number(after);
            if optional && state_after == state {
                continue;
            }
            self.mark(index, true);
            let configuration = self.configuration(state_after);
            self.mark(index, false);
            if self.visited.insert(configuration) {
                return Some((Placed { call_event: at, state_before: state, forced: false }, state_after));
            }
        }
    }

    /// Moves the operation called at `call_event` into the order.
    fn take(&mut self, call_event: usize) {
        let entry = self.events[call_event].entry;
        self.unlink(call_event);
        if let Some(return_event) = self.entries[entry].return_event {
            self.unlink(return_event);
            self.required_left -= 1;
        }
        self.mark(entry, true);
    }

    /// Reverts the last `take` that has not been reverted.
    fn put_back(&mut self, call_event: usize) {
        let entry = self.events[call_event].entry;
        if let Some(return_event) = self.entries[entry].return_event {
            self.relink(return_event);
            self.required_left += 1;
        }
        self.relink(call_event);
        self.mark(entry, false);
    }

    fn unlink(&mut self, event: usize) {
        let (previous, next) = (self.previous[event], self.next[event]);
        self.next[previous] = next;
        self.previous[next] = previous;
    }

    /// Inserts an event again at its old position. It still has its old neighbours, which are right as long
    /// as events are restored in reverse order.
    fn relink(&mut self, event: usize) {
        let (previous, next) = (self.previous[event], self.next[event]);
        self.next[previous] = event;
        self.previous[next] = event;
    }

    fn mark(&mut self, entry: usize, taken: bool) {
        match self.entries[entry].slot {
            Slot::Required(index) => self.required.set(index, taken),
            Slot::Optional(index, _) => self.optional.set(index, taken),
        }
    }

    fn contains(&self, entry: usize) -> bool {
        match self.entries[entry].slot {
            Slot::Required(index) => self.required.get(index),
            Slot::Optional(index, _) => self.optional.get(index),
        }
    }

    /// Returns the configuration: the state and the set of operations in the order. The rest of the search
    /// depends on nothing else. Of the required operations, only the words between "all taken" and "none
    /// taken" are kept.
    fn configuration(&self, state: usize) -> Box<[u64]> {
        let words = &self.required.words;
        let start = words.iter().position(|&word| word != u64::MAX).unwrap_or(words.len());
        let end = words.iter().rposition(|&word| word != 0).map_or(start, |last| start.max(last + 1));
        let mut key = Vec::with_capacity(2 + self.optional.words.len() + end - start);
        key.extend([state as u64, start as u64]);
        key.extend(&self.optional.words);
        key.extend(&words[start..end]);
        key.into_boxed_slice()
    }

    fn stopped_at(&mut self, event: usize, state: usize) {
        if event < self.furthest.event {
            return;
        }
        if event > self.furthest.event {
            let start = self.order.len().saturating_sub(ORDER_END_LENGTH);
            let order_end =
                self.order[start..].iter().map(|step| self.events[step.call_event].entry).collect();
            self.furthest = Furthest { event, order_end, states: BTreeSet::new() };
        }
        if self.furthest.states.len() < STATES_SHOWN_MAX {
            self.furthest.states.insert(state);
        }
    }

    fn violation(&self, key: &str, operations: &[&Operation]) -> Violation {
        let culprit = self.entries[self.events[self.furthest.event].entry].operation;
        let states: Vec<String> =
            self.furthest.states.iter().map(|&state| self.model.show(self.states.get(state))).collect();
        let mut evidence: Vec<(&'static str, Operation)> = self
            .furthest
            .order_end
            .iter()
            .map(|&entry| ("before", self.entries[entry].operation.clone()))
            .collect();
        evidence.push(("impossible", culprit.clone()));
        let mut concurrent: Vec<&Operation> = operations
            .iter()
            .copied()
            .filter(|operation| !std::ptr::eq(*operation, culprit) && operation.call <= culprit.ret)
            .filter(|operation| operation.ended().is_none_or(|ended| ended >= culprit.call))
            .collect();
        concurrent.sort_by_key(|operation| (operation.ended().is_none(), operation.call));
        evidence.extend(concurrent.into_iter().map(|operation| ("concurrent", operation.clone())));
        let mut violation = Violation {
            key: key.to_owned(),
            operation: culprit.clone(),
            explanation: format!(
                "no order of the operations up to {} explains `{}`; the key could have held {}{}",
                culprit.ret,
                culprit.action,
                states.join(" or "),
                if states.len() == STATES_SHOWN_MAX { " or something else" } else { "" }
            ),
            evidence,
        };
        violation.show_failed_writes(operations.iter().copied());
        violation
    }
}

/// Operations of an order that are printed before the impossible operation.
const ORDER_END_LENGTH: usize = 8;

/// Number of possible values that a violation lists.
const STATES_SHOWN_MAX: usize = 6;

/// Set of small numbers.
struct Bits {
    words: Vec<u64>,
}

impl Bits {
    fn new(count: usize) -> Self {
        Self { words: vec![0; count.div_ceil(64)] }
    }

    fn get(&self, index: usize) -> bool {
        self.words[index / 64] >> (index % 64) & 1 == 1
    }

    fn set(&mut self, index: usize, value: bool) {
        let bit = 1 << (index % 64);
        if value {
            self.words[index / 64] |= bit;
        } else {
            self.words[index / 64] &= !bit;
        }
    }
}

/// Numbers of the states seen so far, which keep a configuration small.
struct States<S> {
    seen: Vec<S>,
    number_of: BTreeMap<S, usize>,
}

impl<S: Clone + Ord> States<S> {
    const INITIAL: usize = 0;

    fn new(initial: S) -> Self {
        Self { seen: vec![initial.clone()], number_of: BTreeMap::from([(initial, Self::INITIAL)]) }
    }

    fn get(&self, number: usize) -> &S {
        &self.seen[number]
    }

    fn number(&mut self, state: S) -> usize {
        if let Some(&number) = self.number_of.get(&state) {
            return number;
        }
        let number = self.seen.len();
        self.seen.push(state.clone());
        self.number_of.insert(state, number);
        number
    }
}

#[cfg(test)]
mod tests;
