//! The one description of a cluster, for `status`, `--check`, `slow` and the page. It has only what the nodes that answered
//! know about themselves: a node that is silent here may still serve elsewhere.

use std::cmp::Reverse;

use serde::Serialize;

use super::{Names, SILENCE_MS_MAX, Survey, counter, disk_problem, unreached_voter};
use crate::api::{Member, Role, Status};

/// Format level below which a node does not serve. A node without data reports level 0.
const SERVING_LEVEL: u64 = 10;

/// Who leads, who cannot reach whom, and who is not ready. It is also its JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Description {
    /// Leader that a quorum follows. It need not have answered itself.
    pub leader: Option<u64>,
    /// Term of that leader, or else the highest one.
    pub term: u64,
    /// Calls that get no answer. The fault may be in either direction.
    pub unreached: Vec<Link>,
    /// Members that cannot serve.
    pub not_ready: Vec<NotReady>,
    /// Newest first.
    pub elections: Vec<Election>,
    /// Faults that the nodes apply on request.
    pub injected: Vec<Injected>,
}

/// Way from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Link {
    /// Id of the sender.
    pub from: u64,
    /// Id of the receiver.
    pub to: u64,
}

/// Member that cannot serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NotReady {
    /// Id of its node.
    pub id: u64,
    /// Reason, for people.
    pub reason: String,
}

/// Leader of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Election {
    /// The term.
    pub term: u64,
    /// Id of its leader.
    pub leader: u64,
    /// Time since the first of the nodes has learned of it.
    pub age_ms: u64,
}

impl Election {
    /// Returns this as a counter of a status.
    pub fn counter(self) -> (String, u64) {
        (format!("elected_{}_{}", self.term, self.leader), self.age_ms)
    }

    fn of((name, age_ms): &(String, u64)) -> Option<Self> {
        let (term, leader) = name.strip_prefix("elected_")?.split_once('_')?;
        Some(Self { term: term.parse().ok()?, leader: leader.parse().ok()?, age_ms: *age_ms })
    }
}

/// Injected fault that is in force on one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Injected {
    /// Id of the sender.
    pub from: u64,
    /// Id of the receiver.
    pub to: u64,
    /// Kind of the fault.
    pub effect: Effect,
    /// 1 for a cut, millionths for a loss, and microseconds for a delay.
    pub amount: u64,
}

/// Kind of an injected fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// Nothing passes.
    Cut,
    /// A share of the packets is lost.
    Loss,
    /// The packets are late.
    Delay,
}

impl Injected {
    /// Returns this as a counter of a status.
    pub fn counter(self) -> (String, u64) {
        (format!("injected_{}_{}_{}", self.effect.word(), self.from, self.to), self.amount)
    }

    fn of((name, amount): &(String, u64)) -> Option<Self> {
        let (word, link) = name.strip_prefix("injected_")?.split_once('_')?;
        let (from, to) = link.split_once('_')?;
        let effect = [Effect::Cut, Effect::Loss, Effect::Delay].into_iter().find(|it| it.word() == word)?;
        Some(Self { from: from.parse().ok()?, to: to.parse().ok()?, effect, amount: *amount })
    }
}

impl Effect {
    fn word(self) -> &'static str {
        match self {
            Self::Cut => "cut",
            Self::Loss => "loss",
            Self::Delay => "delay",
        }
    }
}

impl Survey<'_> {
    /// Describes the cluster.
    pub fn describe(&self) -> Description {
        let ready = self.statuses().filter(|status| super::has_quorum(status));
        let led = ready.filter_map(|status| Some((status.term, status.leader.as_ref()?.id))).max();
        let term = led.map(|(term, _)| term).or_else(|| self.statuses().map(|status| status.term).max());
        let mut description =
            Description { leader: led.map(|(_, id)| id), term: term.unwrap_or(0), ..Description::default() };

        for status in self.statuses().filter(|status| !status.members.is_empty()) {
            let unreached = status.members.iter().filter(|member| is_unreached(status, member));
            description.unreached.extend(unreached.map(|member| Link { from: status.id, to: member.id }));
            if !status.ready {
                description.not_ready.push(NotReady { id: status.id, reason: why_not_ready(status) });
            }
            description.elections.extend(status.counters.iter().filter_map(Election::of));
            description.injected.extend(status.counters.iter().filter_map(Injected::of));
        }
        // Both ends report a cut.
        description.injected.sort_unstable();
        description.injected.dedup();
        description.unreached.sort_unstable();
        description.elections.sort_by_key(|election| Reverse((election.term, election.age_ms)));
        description.elections.dedup_by_key(|election| election.term);
        description
    }
}

impl Description {
    /// Returns whether an injected fault cuts either direction between two nodes.
    pub fn is_cut(&self, one: u64, other: u64) -> bool {
        let is_between = |fault: &Injected| [(one, other), (other, one)].contains(&(fault.from, fault.to));
        self.injected.iter().any(|fault| fault.effect == Effect::Cut && is_between(fault))
    }

    /// Returns a sentence about the leader.
    pub fn leadership(&self, names: Names<'_>) -> String {
        match self.leader {
            Some(leader) => format!("{} leads in term {}", names(leader), self.term),
            None => "no node that answered has a leader".to_owned(),
        }
    }

    /// Returns a sentence for each node that cannot reach others, and for each that is not ready.
    pub fn problems(&self, names: Names<'_>) -> Vec<String> {
        let mut sentences = Vec::new();
        for links in self.unreached.chunk_by(|one, next| one.from == next.from) {
            let others: Vec<String> = links.iter().map(|link| names(link.to)).collect();
            sentences.push(format!("{} cannot reach {}", names(links[0].from), others.join(" or ")));
        }
        sentences
            .extend(self.not_ready.iter().map(|it| format!("{} is not ready: {}", names(it.id), it.reason)));
        sentences
    }
}

/// Returns whether the node with this status gets no answers from `member`.
pub(super) fn is_unreached(status: &Status, member: &Member) -> bool {
    if member.id == status.id || status.leader.as_ref().is_some_and(|leader| leader.id == member.id) {
        return false;
    }
    // A leader that is cut off calls itself a follower, but still has the ages.
    match member.ack_age_ms {
        Some(age_ms) => age_ms >= SILENCE_MS_MAX,
        None => {
            status.role == Role::Leader && member.voter
                || counter(status, &unreached_voter(member.id)).is_some()
        }
    }
}

pub(super) fn why_not_ready(status: &Status) -> String {
    let voters = || status.members.iter().filter(|member| member.voter);
    let reached_count = voters().filter(|voter| !is_unreached(status, voter)).count();
    if status.phase != "running" {
        status.phase.clone()
    } else if 2 * reached_count <= voters().count() {
        format!("it is cut off from a majority of the {} voters", voters().count())
    } else if let Some(problem) = disk_problem(status) {
        format!("it {problem}")
    } else if status.leader.is_none() {
        "it has no contact with a leader that has a quorum".to_owned()
    } else if let Some(level @ 1..SERVING_LEVEL) = counter(status, "format_level") {
        format!("it serves from format level {SERVING_LEVEL} on, and the cluster is at {level}: see its log")
    } else {
        "it does not keep up with the leader's log".to_owned()
    }
}
