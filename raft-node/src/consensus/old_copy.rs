//! Detection of a node whose data is an older copy, as after a machine image was restored. Limits the role of
//! such a node until it has caught up. This module has no I/O.
//!
//! Such a node has forgotten votes and entries. Its vote could elect a leader that lacks a committed entry,
//! and its answers could keep a deposed leader in office. Therefore every leader records the last committed
//! entry that each member has acknowledged, and sends these records to the other members
//! ([`MemberRecords`]). A node whose log ends before its recorded entry is [`Standing::Asking`]: it takes no
//! part until every other voter has reported its vote and the end of its log.
//!
//! All of these answers are needed. A candidate may still count a vote that this node has forgotten, and a
//! leader may still count an acknowledgement. Possibly only that one member knows of it, and completes its
//! quorum later. After all answers, the node repeats the newest of the votes as its own, so that it accepts
//! no older leader. It then follows the leader as [`Standing::Behind`]. Until its log is as long as the
//! longest reported one, it votes only for candidates whose logs have at least that length.
//!
//! If all members were restored, all of them answer, and one with the newest copy is elected.

use std::collections::BTreeMap;

use openraft::alias::VoteOf;
use openraft::vote::RaftLeaderId;
use serde::{Deserialize, Serialize};

use crate::types::{LogId, TypeConfig};

/// Position of a log entry: term and node of its leader, and index. All zeros mean that there is no entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogPosition(pub(crate) u64, pub(crate) u64, pub(crate) u64);

impl LogPosition {
    /// Returns the index of the entry.
    pub(crate) fn index(self) -> u64 {
        self.2
    }

    /// Returns the term and the node of the leader that has made the entry.
    pub(crate) fn leader(self) -> Candidate {
        Candidate(self.0, self.1)
    }

    /// Returns whether no log with this entry can share a history with a node that has this `committed` entry and `vote`.
    ///
    /// If the node has followed no later leader, the one that made the entry has committed it. All later leaders then have it
    /// too, and make their own entries behind it (Raft paper, section 5.4.3).
    pub(crate) fn overrules(self, committed: Self, vote: Candidate) -> bool {
        // Entries of term 0 are the initial ones, which no leader has made.
        let is_own_commit = committed.0 > 0 && vote == committed.leader();
        is_own_commit && self.leader() > committed.leader() && self.index() <= committed.index()
    }
}

impl From<LogId> for LogPosition {
    fn from(id: LogId) -> Self {
        Self(id.leader_id.term, id.leader_id.node_id, id.index)
    }
}

impl From<Option<LogId>> for LogPosition {
    fn from(id: Option<LogId>) -> Self {
        id.map_or_else(Self::default, Self::from)
    }
}

impl From<LogPosition> for LogId {
    fn from(LogPosition(term, leader, index): LogPosition) -> Self {
        Self::new(RaftLeaderId::new(term, leader), index)
    }
}

/// Term and node of a vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Candidate(u64, u64);

impl Candidate {
    /// Returns a vote that is at least as high in the same term, but not for the node `own`: it may have been
    /// the leader in that term, and must not become the leader in it again.
    pub(crate) fn not_for(self, own: u64) -> Self {
        // No node has this id.
        Self(self.0, if self.1 == own { u64::MAX } else { self.1 })
    }

    /// Converts this into openraft's type.
    pub(crate) fn vote(self) -> VoteOf<TypeConfig> {
        VoteOf::<TypeConfig>::new(self.0, self.1)
    }
}

impl From<crate::types::Vote> for Candidate {
    fn from(vote: crate::types::Vote) -> Self {
        Self(vote.leader_id.term, vote.leader_id.node_id)
    }
}

/// Vote of a node and the end of its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    #[serde(rename = "v")]
    pub(crate) vote: Candidate,
    #[serde(rename = "l")]
    pub(crate) last: LogPosition,
}

/// Last committed entry that each member has acknowledged, by incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberRecords(Vec<(u128, LogPosition)>);

impl MemberRecords {
    /// Records that the node of `incarnation` had all entries up to `position`. A recorded position never
    /// decreases.
    pub(crate) fn add(&mut self, incarnation: u128, position: LogPosition) {
        if let Some((_, known)) = self.0.iter_mut().find(|(known, _)| *known == incarnation) {
            *known = position.max(*known);
        } else if self.0.len() < MEMBERS_MAX {
            self.0.push((incarnation, position));
        }
    }

    /// Adds the records in `other` for which `is_member` returns true.
    pub(crate) fn merge(&mut self, other: &Self, is_member: impl Fn(u128) -> bool) {
        for (incarnation, position) in other.0.iter().filter(|(incarnation, _)| is_member(*incarnation)) {
            self.add(*incarnation, *position);
        }
    }

    /// Removes the records of nodes that are no longer members.
    pub(crate) fn retain(&mut self, is_member: impl Fn(u128) -> bool) {
        self.0.retain(|(incarnation, _)| is_member(*incarnation));
    }

    /// Returns the last entry that the node of `incarnation` is known to have had.
    pub(crate) fn of(&self, incarnation: u128) -> LogPosition {
        let known = self.0.iter().find(|(known, _)| *known == incarnation);
        known.map_or_else(LogPosition::default, |(_, position)| *position)
    }

    /// Returns whether there are no records.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Voters of a membership, as reported by a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Voters {
    /// Log entry that set the membership.
    #[serde(rename = "s")]
    pub(crate) since: LogPosition,
    #[serde(rename = "m")]
    pub(crate) members: Vec<Voter>,
}

/// Voter: its id, incarnation and address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Voter(pub(crate) u64, pub(crate) u128, pub(crate) String);

/// Role that a node may take in its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Full member: its data is complete, as far as it knows.
    #[default]
    Whole,
    /// No role: its data is an older copy, and it collects the answers of the other voters.
    Asking(Answers),
    /// Follower that votes only for candidates whose logs reach this position, until its own log does.
    Behind(LogPosition),
}

/// Answers of other members, by incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answers(BTreeMap<u128, (Progress, Voters)>);

impl Answers {
    /// Adds the answer of the member of `incarnation`. It must have been requested after this node started.
    pub(crate) fn add(&mut self, incarnation: u128, progress: Progress, voters: Voters) {
        let (known, known_voters) = self.0.entry(incarnation).or_default();
        known.vote = known.vote.max(progress.vote);
        known.last = known.last.max(progress.last);
        *known_voters = voters;
    }

    /// Returns the newest voters among those in the answers and `own`.
    pub(crate) fn voters<'a>(&'a self, own: &'a Voters) -> &'a Voters {
        let known = self.0.values().map(|(_, voters)| voters);
        known.fold(own, |newest, voters| if voters.since > newest.since { voters } else { newest })
    }

    /// Returns the voters that have not answered, except the node of `incarnation`.
    pub(crate) fn missing(&self, incarnation: u128, own: &Voters) -> Vec<u64> {
        let others = self.voters(own).members.iter().filter(|Voter(_, other, _)| *other != incarnation);
        others.filter(|Voter(_, other, _)| !self.0.contains_key(other)).map(|Voter(id, ..)| *id).collect()
    }

    /// Returns the newest vote and the end of the longest log.
    pub(crate) fn goal(&self) -> Progress {
        Progress {
            vote: self.0.values().map(|(it, _)| it.vote).max().unwrap_or_default(),
            last: self.0.values().map(|(it, _)| it.last).max().unwrap_or_default(),
        }
    }
}

impl Standing {
    /// Returns whether the node may vote for a candidate whose log ends at `last`.
    pub(crate) fn may_elect(&self, last: LogPosition) -> bool {
        match self {
            Self::Whole => true,
            Self::Asking(_) => false,
            Self::Behind(goal) => last >= *goal,
        }
    }
}

/// Maximum number of recorded members. A cluster has far fewer.
const MEMBERS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_leader_that_lacked_a_commit_overrules_it() {
        let (committed, vote) = (LogPosition(6, 1, 300), Candidate(6, 1));
        assert!(LogPosition(6, 2, 290).overrules(committed, vote));
        assert!(LogPosition(7, 1, 300).overrules(committed, vote));
        assert!(!LogPosition(7, 2, 301).overrules(committed, vote), "the next leader");
        assert!(!LogPosition(5, 2, 290).overrules(committed, vote), "a member that lags");
        assert!(!LogPosition(7, 2, 290).overrules(committed, Candidate(8, 1)), "figure 8 of the paper");
        assert!(!LogPosition(0, 2, 0).overrules(LogPosition::default(), Candidate::default()), "founders");
    }

    fn voters(since: u64, ids: &[u64]) -> Voters {
        let members = ids.iter().map(|id| Voter(*id, u128::from(*id), String::new())).collect();
        Voters { since: LogPosition(1, 1, since), members }
    }

    #[test]
    fn every_voter_of_the_newest_membership_must_answer() {
        let own = voters(1, &[1, 2, 3]);
        let mut answers = Answers::default();
        assert_eq!(answers.missing(1, &own), [2, 3]);
        answers.add(2, Progress::default(), voters(1, &[1, 2, 3]));
        assert_eq!(answers.missing(1, &own), [3]);
        // Node 3 was replaced and node 5 was added, which this copy does not know.
        answers.add(2, Progress::default(), voters(9, &[1, 2, 4, 5]));
        assert_eq!(answers.missing(1, &own), [4, 5]);
        answers.add(4, Progress::default(), voters(1, &[1, 2, 3]));
        answers.add(5, Progress::default(), voters(9, &[1, 2, 4, 5]));
        assert!(answers.missing(1, &own).is_empty());
    }

    #[test]
    fn the_newest_vote_and_the_longest_log_count() {
        assert!(!Standing::Asking(Answers::default()).may_elect(LogPosition(9, 9, 9)));
        let mut answers = Answers::default();
        answers.add(2, Progress { vote: Candidate(7, 2), last: LogPosition(3, 1, 90) }, Voters::default());
        answers.add(3, Progress { vote: Candidate(5, 1), last: LogPosition(5, 1, 80) }, Voters::default());
        assert_eq!(answers.goal(), Progress { vote: Candidate(7, 2), last: LogPosition(5, 1, 80) });
        let standing = Standing::Behind(LogPosition(5, 1, 80));
        assert!(
            !standing.may_elect(LogPosition(3, 1, 95)),
            "a later leader may have taken these entries back"
        );
        assert!(!standing.may_elect(LogPosition(5, 1, 79)) && standing.may_elect(LogPosition(5, 1, 80)));
    }

    #[test]
    fn memory_never_goes_back() {
        let mut memory = MemberRecords::default();
        memory.add(7, LogPosition(2, 1, 50));
        memory.add(7, LogPosition(2, 1, 40));
        let mut other = MemberRecords::default();
        other.add(7, LogPosition(3, 1, 45));
        other.add(8, LogPosition(3, 1, 45));
        memory.merge(&other, |incarnation| incarnation == 7);
        assert_eq!((memory.of(7), memory.of(8)), (LogPosition(3, 1, 45), LogPosition::default()));
    }
}
