//! Invariants of Raft, checked while a simulation runs.
//!
//! The source is Diego Ongaro's thesis, *Consensus: Bridging Theory and Practice* (2014); figure 3.2 names
//! the properties. A node is observed from outside: its vote, its log and its applied state.
//!
//! A term of the thesis is a pair (term, node) here, in that order: openraft can elect several nodes with the
//! same number, the later one with the higher id, so each pair has at most one leader by construction.
//! *Election Safety* then requires that votes never decrease.

use std::collections::BTreeMap;

use raft_node::probe::{Probe, ProbedEntry};
use raft_node::status::LogPosition;

/// Observations of all nodes so far.
#[derive(Clone, Debug, Default)]
pub struct Invariants {
    /// By incarnation: a node that lost its disk returns with a new one.
    seen: BTreeMap<u128, Seen>,
    /// Entries that any node knew to be committed, by index.
    committed: BTreeMap<u64, Committed>,
    /// Checksum of each entry and term of the entry before it, by index and term.
    entries: BTreeMap<(u64, Term), (u32, Term)>,
    /// Hash of the state after each index, as reported by the first node that applied it.
    states: BTreeMap<u64, u128>,
    looks: u64,
}

/// Node to check.
#[derive(Clone, Copy, Debug)]
pub struct Node {
    /// Id in the membership.
    pub id: u64,
    /// Random number that identifies the disk.
    pub incarnation: u128,
    /// Number of starts.
    pub generation: u64,
}

/// Term in the sense of the thesis: number and node.
type Term = (u64, u64);

fn term(position: LogPosition) -> Term {
    (position.term, position.leader)
}

#[derive(Clone, Copy, Debug)]
struct Committed {
    position: LogPosition,
    /// Upper bound of the term in which it was committed. The entry itself may have a much older term, and
    /// logs of the terms between need not contain it.
    by: Term,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    generation: u64,
    vote: Term,
    applied: u64,
    /// Last index that the node acknowledged to a leader as durable and that is committed.
    held: u64,
}

impl Invariants {
    /// Checks `node`. `log` contains consecutive entries of its log.
    ///
    /// # Errors
    /// Describes the violated property and the observation.
    pub fn look(&mut self, node: Node, probe: &Probe, log: &[ProbedEntry]) -> Result<(), String> {
        self.looks += 1;
        self.votes_only_grow(node, probe)?;
        self.order_of_indexes(node, probe)?;
        self.acknowledged_stays(node, probe)?;
        self.log_matching(node.id, log)?;
        self.leader_completeness(node.id, probe)?;
        self.state_machine_safety(node.id, probe)
    }

    /// Records the indexes that members acknowledged to a leader, by incarnation, up to the committed index.
    pub fn acknowledged(&mut self, members: impl Iterator<Item = (u128, u64)>, committed: u64) {
        for (incarnation, index) in members {
            let seen = self.seen.entry(incarnation).or_default();
            seen.held = seen.held.max(index.min(committed));
        }
    }

    /// Returns the number of checks.
    pub fn looks(&self) -> u64 {
        self.looks
    }

    /// Section 3.4, figure 3.1: `currentTerm` and `votedFor` are persistent, terms only grow, and a node
    /// votes at most once in a term. This also holds across restarts.
    fn votes_only_grow(&mut self, node: Node, probe: &Probe) -> Result<(), String> {
        let Node { id: node, incarnation, generation } = node;
        let seen = self.seen.entry(incarnation).or_default();
        let (vote, before) = ((probe.vote_saved.term, probe.vote_saved.node), seen.vote);
        if vote < before {
            let again = if seen.generation == generation { "" } else { " before it restarted" };
            return Err(format!(
                "Election Safety (thesis 3.4): node {node} has voted for {} in term {}, and had voted for {} in term \
                 {}{again}",
                vote.1, vote.0, before.1, before.0
            ));
        }
        seen.vote = vote;
        Ok(())
    }

    /// Figure 3.1: `commitIndex` and `lastApplied` increase monotonically, and only committed entries are
    /// applied. Section 5.1: the log discards only entries that the state includes.
    fn order_of_indexes(&mut self, node: Node, probe: &Probe) -> Result<(), String> {
        let Node { id: node, incarnation, generation } = node;
        let index = |position: Option<LogPosition>| position.map_or(0, |position| position.index);
        let (applied, committed, purged) =
            (index(probe.applied), index(probe.committed), index(probe.purged));
        if purged > applied {
            return Err(format!(
                "Log compaction (thesis 5.1): node {node} purged its log up to {purged}, its state ends at {applied}"
            ));
        }
        // The metrics are slightly older than the state, and a restarted node must learn the committed index
        // again.
        if committed > 0 && applied > committed + APPLIED_AHEAD_MAX {
            return Err(format!(
                "Figure 3.1: node {node} applied {applied}, and only {committed} is committed"
            ));
        }
        let Some(seen) = self.seen.get_mut(&incarnation) else { return Ok(()) };
        if seen.generation == generation && applied < seen.applied {
            return Err(format!(
                "Figure 3.1: node {node} has applied {applied}, and had applied {}",
                seen.applied
            ));
        }
        (seen.generation, seen.applied) = (generation, applied);
        Ok(())
    }

    /// Figure 3.1: the log is persistent and updated before an answer. Section 5.1: a snapshot can replace
    /// its beginning. An acknowledged entry may be truncated, but not after it was committed. This also holds
    /// across restarts.
    fn acknowledged_stays(&self, node: Node, probe: &Probe) -> Result<(), String> {
        let Node { id: node, incarnation, .. } = node;
        // A restarted node does not report its log before it takes part again.
        let (Some(last), Some(seen)) = (probe.last_log_index, self.seen.get(&incarnation)) else {
            return Ok(());
        };
        let last = last.max(probe.applied.map_or(0, |applied| applied.index));
        if last < seen.held {
            return Err(format!(
                "Persistence (thesis figure 3.1): node {node} acknowledged entries up to {}, which are committed, and holds \
                 them up to {last}",
                seen.held
            ));
        }
        Ok(())
    }

    /// Figure 3.2, *Log Matching*: if two logs contain an entry with the same index and term, then the logs
    /// are identical in all entries up through the given index. By induction it is enough to check that equal
    /// entries have the same content and the same predecessor.
    fn log_matching(&mut self, node: u64, log: &[ProbedEntry]) -> Result<(), String> {
        for pair in log.windows(2) {
            let [before, entry] = pair else { continue };
            let (position, known) = (entry.position, (entry.crc, term(before.position)));
            let first = *self.entries.entry((position.index, term(position))).or_insert(known);
            if first != known {
                return Err(format!(
                    "Log Matching (thesis figure 3.2): entry {position} of node {node} has checksum {:08x} behind term \
                     {:?}, elsewhere {:08x} behind term {:?}",
                    known.0, known.1, first.0, first.1
                ));
            }
            if let Some(Committed { position: committed, by }) = self.committed.get(&position.index)
                && *by < term(position)
            {
                return Err(format!(
                    "Leader Completeness (thesis figure 3.2): node {node} has entry {position} where {committed} is committed"
                ));
            }
        }
        Ok(())
    }

    /// Figure 3.2, *Leader Completeness*: an entry that is committed in a term is present in the logs of the
    /// leaders of all later terms. Checked as: the committed entry at an index never changes, and the log of
    /// a leader includes it.
    fn leader_completeness(&mut self, node: u64, probe: &Probe) -> Result<(), String> {
        let by = [probe.vote, probe.vote_saved]
            .map(|vote| (vote.term, vote.node))
            .into_iter()
            .max()
            .unwrap_or_default();
        for position in [probe.committed, probe.applied].into_iter().flatten() {
            let known =
                self.committed.entry(position.index).or_insert(Committed { position, by: (u64::MAX, 0) });
            if known.position != position {
                return Err(format!(
                    "Leader Completeness (thesis figure 3.2): node {node} knows {position} to be committed, another {}",
                    known.position
                ));
            }
            if by >= known.by {
                continue;
            }
            known.by = by;
            let later = (position.index, (by.0, by.1 + 1))..(position.index + 1, (0, 0));
            if let Some(((_, other), _)) = self.entries.range(later).next() {
                return Err(format!(
                    "Leader Completeness (thesis figure 3.2): a node had an entry of term {other:?} where {position} is \
                     committed, as node {node} knew in term {by:?}"
                ));
            }
        }
        if probe.vote.committed && probe.vote.node == node {
            let last = probe.last_log_index.unwrap_or_default();
            let own = (probe.vote.term, probe.vote.node);
            let older = self.committed.values().rev().find(|committed| committed.by < own);
            if let Some(lost) = older.map(|older| older.position).filter(|position| position.index > last) {
                return Err(format!(
                    "Leader Completeness (thesis figure 3.2): node {node} leads term {} with a log that ends at {last}, \
                     and {lost} is committed",
                    probe.vote.term
                ));
            }
        }
        Ok(())
    }

    /// Figure 3.2, *State Machine Safety*: no two nodes apply different entries at the same index. The check
    /// is stricter: the whole state must be equal.
    fn state_machine_safety(&mut self, node: u64, probe: &Probe) -> Result<(), String> {
        let Some(applied) = probe.applied else { return Ok(()) };
        let state = *self.states.entry(applied.index).or_insert(probe.state_hash);
        if state != probe.state_hash {
            return Err(format!(
                "State Machine Safety (thesis figure 3.2): at index {} the state of node {node} is {:032x}, that of \
                 another {state:032x}",
                applied.index, probe.state_hash
            ));
        }
        Ok(())
    }
}

/// Maximum number of entries by which the state may be ahead of the last published metrics.
const APPLIED_AHEAD_MAX: u64 = 10_000;

#[cfg(test)]
mod tests {
    use raft_node::status::Vote;

    use super::*;

    fn at(term: u64, index: u64) -> LogPosition {
        LogPosition { term, leader: 1, index }
    }

    fn probe(term: u64, node: u64, applied: u64, state_hash: u128) -> Probe {
        let vote = Vote { term, node, committed: true };
        Probe {
            vote,
            vote_saved: vote,
            last_log_index: Some(applied),
            committed: Some(at(1, applied)),
            applied: Some(at(1, applied)),
            state_hash,
            purged: None,
        }
    }

    fn entry(term: u64, index: u64, crc: u32) -> ProbedEntry {
        ProbedEntry { position: at(term, index), crc }
    }

    /// Returns a node on its first disk.
    fn node(id: u64, generation: u64) -> Node {
        Node { id, incarnation: u128::from(id), generation }
    }

    /// Checks a first node and then a second one, which must violate `property`.
    fn broken(first: (u64, &Probe, &[ProbedEntry]), second: (u64, &Probe, &[ProbedEntry]), property: &str) {
        let mut invariants = Invariants::default();
        invariants.look(node(first.0, 1), first.1, first.2).expect("one node alone breaks nothing");
        let broken = invariants.look(node(second.0, 1), second.1, second.2).expect_err("the two contradict");
        assert!(broken.contains(property), "{broken}");
    }

    #[test]
    fn each_property_is_seen_to_break() {
        let good = probe(1, 1, 5, 7);
        broken((1, &good, &[]), (1, &probe(0, 1, 5, 7), &[]), "Election Safety");
        broken((1, &probe(3, 2, 5, 7), &[]), (1, &probe(3, 1, 5, 7), &[]), "had voted for 2 in term 3");
        broken((1, &good, &[]), (1, &probe(1, 1, 4, 7), &[]), "had applied 5");
        broken((1, &good, &[]), (2, &probe(1, 1, 5, 8), &[]), "State Machine Safety");
        let logs = ([entry(1, 4, 1), entry(1, 5, 2)], [entry(1, 4, 1), entry(1, 5, 3)]);
        broken((1, &good, &logs.0), (2, &good, &logs.1), "Log Matching");
        broken((1, &good, &[]), (2, &probe(2, 2, 4, 9), &[]), "a log that ends at 4");
        let rewritten = Probe { committed: Some(at(2, 5)), ..good };
        broken((1, &good, &[]), (2, &rewritten, &[]), "Leader Completeness");
        let longer = [entry(1, 4, 1), entry(2, 5, 2)];
        broken((1, &good, &[]), (2, &good, &longer), "where 5 (term 1 of node 1) is committed");
        broken((2, &probe(2, 2, 4, 6), &longer), (1, &good, &[]), "where 5 (term 1 of node 1) is committed");
        let mut invariants = Invariants::default();
        invariants.look(node(1, 1), &good, &[]).expect("one node alone breaks nothing");
        invariants.acknowledged([(1, 9)].into_iter(), 5);
        invariants.look(node(1, 1), &good, &[]).expect("what is not committed may be truncated");
        invariants.acknowledged([(1, 9)].into_iter(), 6);
        let emptied = Node { incarnation: 77, ..node(1, 2) };
        invariants.look(emptied, &probe(0, 0, 0, 0), &[]).expect("on an empty disk it is another node");
        let lost = invariants.look(node(1, 2), &good, &[]).expect_err("entry 6 is gone");
        assert!(lost.contains("Persistence"), "{lost}");
        let purged = Probe { purged: Some(at(1, 9)), ..good };
        broken((1, &good, &[]), (2, &purged, &[]), "Log compaction");
    }

    /// Thesis, figure 3.7: a leader of term 2 reached no other node, and a leader of term 3 commits an entry
    /// of term 1.
    #[test]
    fn an_entry_that_is_committed_late_may_be_missing_in_terms_between() {
        let (alone, log) = (probe(2, 2, 4, 6), [entry(1, 4, 1), entry(2, 5, 2)]);
        let late = probe(3, 3, 5, 7);
        let mut invariants = Invariants::default();
        for (id, probe, log) in [(2, &alone, &log[..]), (1, &late, &[]), (2, &alone, &log)] {
            assert_eq!(invariants.look(node(id, 1), probe, log), Ok(()));
        }
    }

    #[test]
    fn nodes_that_agree_break_nothing() {
        let mut invariants = Invariants::default();
        for applied in 1..50 {
            let log = [entry(1, applied, applied as u32), entry(1, applied + 1, applied as u32 + 1)];
            for node in 1..=3 {
                let looked =
                    invariants.look(self::node(node, 1), &probe(2, 2, applied, u128::from(applied)), &log);
                assert_eq!(looked, Ok(()));
            }
        }
        assert_eq!(invariants.looks(), 147);
    }
}
