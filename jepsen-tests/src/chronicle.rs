//! Course of a run, for people: the state of each node over time, and the effect of each fault on writes. No verdict
//! depends on it. Times are nanoseconds on the clock of the history.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::cluster::cut_links;
use crate::history::{Action, Completion, History};
use crate::plan::{Fault, FaultKind};

/// States of the nodes, and effects of the faults.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Chronicle {
    pub(crate) nodes: Vec<u64>,
    pub(crate) spans: Vec<Span>,
    pub(crate) faults: Vec<Impact>,
}

/// Time that a node spent in a state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Span {
    pub(crate) node: u64,
    pub(crate) state: NodeState,
    pub(crate) label: String,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

/// State of a node, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum NodeState {
    Leader,
    /// It has lost links, but still has those to a majority.
    LinksCut,
    /// It has a fault that may or may not keep it from voting.
    Impaired,
    /// It has lost links, and with them the majority.
    CutOff,
    Down,
}

/// Effect of one fault.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Impact {
    pub(crate) fault: String,
    pub(crate) leader: Option<u64>,
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// Worst case until writes resumed, including the faults that overlap this one.
    pub(crate) majority: Majority,
    /// Directed links that were cut when that case began; `None` in old summaries.
    pub(crate) cut: Option<BTreeSet<(u64, u64)>>,
    /// Other faults that were active then.
    #[serde(default)]
    pub(crate) beside: Vec<String>,
    /// Time without a commit; `None` if the load ended first.
    pub(crate) resumed_after: Option<u64>,
}

/// Existence of a running node with links to and from a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Majority {
    Left,
    /// It depends on impaired nodes.
    Uncertain,
    Lost,
}

/// Fault as it was applied.
#[derive(Clone, Debug)]
pub(crate) struct AppliedFault {
    pub(crate) kind: FaultKind,
    pub(crate) fault: Fault,
    pub(crate) leader: Option<u64>,
    /// The fault took effect between `began` and `applied`. With containers, they can be seconds apart.
    pub(crate) began: u64,
    pub(crate) applied: u64,
    pub(crate) ended: Option<u64>,
}

impl Chronicle {
    /// Describes a run whose load ended at `end`. `spans` has its leaders.
    pub(crate) fn new(
        nodes: Vec<u64>,
        mut spans: Vec<Span>,
        faults: &[AppliedFault],
        history: &History,
        end: u64,
    ) -> Self {
        // Writes that were resolved after the load have no time of commit.
        let writes = history.operations.iter().filter(|it| it.is_ok() && it.action.writes() && it.ret <= end);
        let mut commits: Vec<Commit> = writes.map(|it| Commit { call: it.call, ret: it.ret }).collect();
        commits.sort_unstable_by_key(|commit| commit.ret);

        let mut impacts = Vec::new();
        for fault in faults {
            let (from, to) = (fault.began, fault.ended.unwrap_or(end));
            let resumed = resumption(fault, &commits);
            let until = resumed.as_ref().map_or(end, |resumed| resumed.at);
            let changes =
                faults.iter().map(|other| other.began).filter(|began| (from..=until).contains(began));
            let situations = changes.map(|time| Situation::at(time, faults, &nodes));
            let worst = situations.min_by_key(|situation| Reverse(situation.majority()));
            let active = worst.iter().flat_map(|worst| &worst.active);
            let others = active.filter(|other| !std::ptr::eq(**other, fault));
            impacts.push(Impact {
                fault: fault.fault.to_string(),
                leader: fault.leader,
                from,
                to,
                majority: worst.as_ref().map_or(Majority::Left, Situation::majority),
                beside: others.map(|other| other.fault.to_string()).collect(),
                cut: worst.map(|worst| worst.cut),
                resumed_after: resumed.map(|resumed| resumed.pause),
            });
        }

        spans.extend(nodes.iter().flat_map(|node| fault_spans(*node, faults, &nodes, end)));
        Self { nodes, spans, faults: impacts }
    }

    /// Returns a sentence on the faults that left a majority, if there were any.
    pub fn resumption(&self) -> Option<String> {
        let survived: Vec<_> = self.faults.iter().filter(|it| it.majority == Majority::Left).collect();
        let longest = survived.iter().filter_map(|it| it.resumed_after).max()?;
        let share = format!("{} of {} faults left a majority", survived.len(), self.faults.len());
        Some(match survived.iter().filter(|it| it.resumed_after.is_none()).count() {
            0 => format!("{share}; writes then resumed within {} ms", longest.div_ceil(1_000_000)),
            open => format!("{share}; after {open} of them, the load ended before writes resumed"),
        })
    }
}

impl AppliedFault {
    /// Returns the state into which this fault puts a node itself, rather than its links, with a label.
    fn state_of(&self, node: u64, nodes: &[u64]) -> Option<(NodeState, String)> {
        let (who, state, label) = match &self.fault {
            Fault::Kill(who) => (who, NodeState::Down, "killed"),
            Fault::Recreate(who) => (who, NodeState::Down, "recreated"),
            Fault::PowerLoss(who) => (who, NodeState::Down, "no power"),
            Fault::Pause(who) | Fault::Suspend(who) => (who, NodeState::Down, "paused"),
            Fault::Disconnect(who) => (who, NodeState::Down, "no network"),
            Fault::Cut(who, _) => (who, NodeState::Impaired, "power cut due"),
            Fault::FailSync(who) | Fault::StallDisk(who) => (who, NodeState::Impaired, "disk fails"),
            Fault::FillDisk(who) => (who, NodeState::Impaired, "disk full"),
            Fault::Flip(who, _) => (who, NodeState::Impaired, "disk damaged"),
            Fault::Lose(who) => (who, NodeState::Impaired, "disk lost"),
            Fault::Remove(who) => (who, NodeState::Impaired, "removed"),
            Fault::Stop(stopped) if *stopped == node => return Some((NodeState::Down, "stopped".to_owned())),
            _ => return None,
        };
        who.resolve(nodes, self.leader).contains(&node).then(|| (state, label.to_owned()))
    }
}

/// Faults that are active at one time.
struct Situation<'a> {
    nodes: &'a [u64],
    active: Vec<&'a AppliedFault>,
    cut: BTreeSet<(u64, u64)>,
}

impl<'a> Situation<'a> {
    fn at(time: u64, faults: &'a [AppliedFault], nodes: &'a [u64]) -> Self {
        let is_active =
            |fault: &&AppliedFault| fault.began <= time && fault.ended.is_none_or(|ended| time < ended);
        let active: Vec<_> = faults.iter().filter(is_active).collect();
        let cut = active.iter().flat_map(|it| cut_links(&it.fault, nodes, it.leader)).collect();
        Self { nodes, active, cut }
    }

    /// Returns the worst state of a node, with a label.
    fn state_of(&self, node: u64) -> Option<(NodeState, String)> {
        self.own_states(node).chain(self.links_of(node)).max()
    }

    fn own_states(&self, node: u64) -> impl Iterator<Item = (NodeState, String)> {
        self.active.iter().filter_map(move |fault| fault.state_of(node, self.nodes))
    }

    fn links_of(&self, node: u64) -> Option<(NodeState, String)> {
        let sends_to_all = self.cut.iter().all(|(from, _)| *from != node);
        let hears_all = self.cut.iter().all(|(_, to)| *to != node);
        let words = match (sends_to_all, hears_all) {
            (true, true) => return None,
            (true, false) => "cannot hear",
            (false, true) => "unheard by",
            (false, false) => "cut from",
        };
        let lost: Vec<String> =
            self.nodes.iter().filter(|other| !self.are_linked(node, **other)).map(u64::to_string).collect();
        let has_majority = self.nodes.len() - lost.len() > self.nodes.len() / 2;
        let state = if has_majority { NodeState::LinksCut } else { NodeState::CutOff };
        Some((state, format!("{words} {}", lost.join(","))))
    }

    fn majority(&self) -> Majority {
        if self.has_majority_without(NodeState::Impaired) {
            Majority::Left
        } else if self.has_majority_without(NodeState::Down) {
            Majority::Uncertain
        } else {
            Majority::Lost
        }
    }

    /// Leaves out the nodes in the state `excluded`, or in a worse one.
    fn has_majority_without(&self, excluded: NodeState) -> bool {
        let is_up = |node: &u64| self.own_states(*node).all(|(state, _)| state < excluded);
        let up: Vec<u64> = self.nodes.iter().copied().filter(is_up).collect();
        up.iter().any(|a| up.iter().filter(|b| self.are_linked(*a, **b)).count() > self.nodes.len() / 2)
    }

    fn are_linked(&self, a: u64, b: u64) -> bool {
        !self.cut.contains(&(a, b)) && !self.cut.contains(&(b, a))
    }
}

/// Returns the states into which the faults put a node. They do not overlap.
fn fault_spans(node: u64, faults: &[AppliedFault], nodes: &[u64], end: u64) -> Vec<Span> {
    let changes: BTreeSet<u64> = faults.iter().flat_map(|it| [it.began, it.ended.unwrap_or(end)]).collect();
    let mut spans: Vec<Span> = Vec::new();
    for (&from, &to) in changes.iter().zip(changes.iter().skip(1)) {
        let Some((state, label)) = Situation::at(from, faults, nodes).state_of(node) else { continue };
        match spans.last_mut() {
            Some(last) if last.to == from && last.label == label => last.to = to,
            _ => spans.push(Span { node, state, label, from, to }),
        }
    }
    spans
}

struct Commit {
    call: u64,
    ret: u64,
}

struct Resumption {
    at: u64,
    pause: u64,
}

/// Finds the first commit of a write that was sent after the fault was in place. The pause is the longest one up to that
/// commit, so the time that it takes to apply a fault neither counts as an outage nor hides one.
fn resumption(fault: &AppliedFault, commits: &[Commit]) -> Option<Resumption> {
    let mut last = fault.began;
    let mut pause = 0;
    for commit in &commits[commits.partition_point(|commit| commit.ret < fault.began)..] {
        pause = pause.max(commit.ret - last);
        last = commit.ret;
        if commit.call >= fault.applied {
            return Some(Resumption { at: last, pause });
        }
    }
    None
}

/// Numbers of the writes of a history, by outcome.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct WriteCounts {
    /// Writes that were committed.
    pub committed: usize,
    /// Compare-and-set operations that found another value.
    pub mismatched: usize,
    /// Writes that were answered *not committed*.
    pub refused: usize,
    /// Writes whose token resolved to *not committed*.
    pub rolled_back: usize,
    /// Writes that were never resolved.
    pub unknown: usize,
}

impl WriteCounts {
    /// Counts the writes.
    pub fn of(history: &History) -> Self {
        let mut counts = Self::default();
        for operation in &history.operations {
            match (&operation.action, operation.action.result()) {
                (Action::Get { .. }, _) => {}
                (Action::Cas { outcome: Completion::Ok(false), .. }, _) => counts.mismatched += 1,
                (_, Completion::Ok(())) => counts.committed += 1,
                (_, Completion::Fail) if operation.token.is_some() => counts.rolled_back += 1,
                (_, Completion::Fail) => counts.refused += 1,
                (_, Completion::Info) => counts.unknown += 1,
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Who;

    fn applied(fault: Fault, began: u64) -> AppliedFault {
        AppliedFault {
            kind: FaultKind::Kill,
            fault,
            leader: Some(1),
            began,
            applied: began + 30,
            ended: Some(began + 100),
        }
    }

    #[test]
    fn overlapping_faults_can_take_the_majority() {
        let faults = [
            applied(Fault::IsolateLeader, 0),
            applied(Fault::Kill(Who::Nodes(vec![2])), 50),
            applied(Fault::StallDisk(Who::Leader), 120),
        ];
        let found = [0, 50, 100, 120].map(|time| Situation::at(time, &faults, &[1, 2, 3]).majority());
        assert_eq!(found, [Majority::Left, Majority::Lost, Majority::Left, Majority::Uncertain]);
        let spans = fault_spans(2, &faults, &[1, 2, 3], 300);
        let lane: Vec<_> = spans.iter().map(|span| (span.label.as_str(), span.from, span.to)).collect();
        assert_eq!(lane, [("cut from 1", 0, 50), ("killed", 50, 150)]);
    }

    #[test]
    fn a_lost_majority_comes_with_the_links_and_the_faults_that_explain_it() {
        let faults =
            [applied(Fault::IsolateLeader, 0), applied(Fault::Partition(vec![vec![1, 3], vec![2]]), 50)];
        let chronicle = Chronicle::new(vec![1, 2, 3], Vec::new(), &faults, &History::default(), 300);
        for (impact, other) in chronicle.faults.iter().zip(["partition [1, 3]|[2]", "isolate the leader"]) {
            assert_eq!(impact.majority, Majority::Lost);
            assert_eq!(impact.cut, Some([(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)].into()));
            assert_eq!(impact.beside, [other]);
        }
    }

    #[test]
    fn the_time_to_apply_a_fault_is_not_an_outage_and_hides_none() {
        let pause = |times: &[u64]| {
            let commits: Vec<_> = times.iter().map(|ret| Commit { call: ret - 2, ret: *ret }).collect();
            resumption(&applied(Fault::IsolateLeader, 10), &commits).map(|resumed| resumed.pause)
        };
        assert_eq!(pause(&[5, 20, 30, 41, 91, 500]), Some(50));
        assert_eq!(pause(&[12, 37, 43]), Some(25));
        assert_eq!(pause(&[12, 41]), None);
    }
}
