//! Compares what statuses, probes, metrics and exit codes claim with the truth.
//!
//! The truth follows from the faults that are in effect, and from no timer or threshold of the product. A claim may
//! lag behind it by [`GRACE`]. After that, no signal may claim a fact that is false. If the faults leave no doubt, no
//! signal may deny a fact that is true either, not even once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rpc_core::runtime::Instant;

/// Time in which every signal follows a change. The slowest is a follower whose idle leader has a stalled disk and no
/// successor, on clocks that are 20 % slow.
pub(crate) const GRACE: Duration = Duration::from_secs(8);

/// Statement that is true or false at each moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fact {
    /// The process of the node runs.
    Runs(u64),
    /// The node runs, and its disk completes its syncs.
    Stores(u64),
    /// The node stores, and so does a majority that it reaches.
    CanLead(u64),
    /// The node is a member that stores, and reaches one that can lead.
    CanServe(u64),
    /// Some node can lead.
    HasQuorum,
    /// Each majority of the voters could go on alone.
    SurvivesLosses,
}

/// Answer of one signal.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    /// Name of the signal, as an operator knows it.
    pub(crate) signal: &'static str,
    pub(crate) fact: Fact,
    pub(crate) is_affirmed: bool,
}

/// State of the machines and their links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Truth {
    /// Nodes whose processes run, each with its number of starts.
    pub(crate) running: BTreeMap<u64, u64>,
    /// Running nodes that are members, and those of them that vote.
    pub(crate) members: BTreeSet<u64>,
    pub(crate) voters: BTreeSet<u64>,
    /// Number of all voters, running or not.
    pub(crate) voter_count: usize,
    pub(crate) stalled: BTreeSet<u64>,
    pub(crate) full: BTreeSet<u64>,
    /// Links that carry nothing, as (from, to).
    pub(crate) cut: BTreeSet<(u64, u64)>,
    /// A fault is in effect under which a cluster may or may not serve, such as the loss of many datagrams.
    pub(crate) is_doubtful: bool,
    /// Number of faults that have begun or ended.
    pub(crate) step_count: u64,
}

impl Truth {
    fn holds(&self, fact: Fact) -> bool {
        let voters = || self.voters.iter().copied();
        match fact {
            Fact::Runs(node) => self.running.contains_key(&node),
            Fact::Stores(node) => self.holds(Fact::Runs(node)) && !self.stalled.contains(&node),
            Fact::CanLead(node) => self.partner_count(node) > self.voter_count / 2,
            Fact::CanServe(node) => {
                let leads_it = |leader| self.holds(Fact::CanLead(leader)) && self.are_partners(leader, node);
                self.members.contains(&node) && voters().any(leads_it)
            }
            Fact::HasQuorum => voters().any(|voter| self.holds(Fact::CanLead(voter))),
            Fact::SurvivesLosses => {
                let is_sound =
                    |voter| self.partner_count(voter) == self.voter_count && !self.full.contains(&voter);
                self.holds(Fact::HasQuorum) && voters().all(is_sound)
            }
        }
    }

    fn has_woken_since(&self, before: &Self) -> bool {
        self.running.iter().any(|(node, generation)| before.running.get(node) != Some(generation))
    }

    /// Returns the number of voters on which `node` can replicate, including itself.
    fn partner_count(&self, node: u64) -> usize {
        self.voters.iter().filter(|voter| self.are_partners(node, **voter)).count()
    }

    fn are_partners(&self, one: u64, other: u64) -> bool {
        let is_cut = self.cut.contains(&(one, other)) || self.cut.contains(&(other, one));
        !is_cut && self.holds(Fact::Stores(one)) && self.holds(Fact::Stores(other))
    }
}

/// Checker of the claims of one run.
#[derive(Default)]
pub(crate) struct ClaimChecker {
    /// Each truth so far, with the time at which it was first seen.
    truths: Vec<(Instant, Truth)>,
}

impl ClaimChecker {
    /// Records the present truth.
    pub(crate) fn record(&mut self, now: Instant, truth: Truth) {
        if self.truths.last().is_none_or(|(_, last)| *last != truth) {
            self.truths.push((now, truth));
        }
    }

    /// Checks a claim that was requested at `asked`, and has been answered by now.
    pub(crate) fn check(&self, asked: Instant, claim: &Claim) -> Result<(), String> {
        let Claim { signal, fact, is_affirmed } = *claim;
        let Some(first) = self.truths.iter().rposition(|(since, _)| *since + GRACE <= asked) else {
            return Ok(());
        };
        let recent = &self.truths[first..];
        let (since, oldest) = &recent[0];

        // A process that starts or resumes needs its own time to notice a fault.
        let has_woken = recent.windows(2).any(|pair| pair[1].1.has_woken_since(&pair[0].1));
        if has_woken || recent.iter().any(|(_, truth)| truth.holds(fact) == is_affirmed) {
            return Ok(());
        }
        // One fault may end just after another one has begun. The fact is then false throughout, but only for a new reason.
        if is_affirmed && fact == Fact::SurvivesLosses && lasting(recent).holds(fact) {
            return Ok(());
        }
        let depends_on_others = !matches!(fact, Fact::Runs(_) | Fact::Stores(_));
        if !is_affirmed && depends_on_others && (oldest.is_doubtful || recent.len() > 1) {
            return Ok(());
        }

        let verb = if is_affirmed { "claims" } else { "denies" };
        Err(format!(
            "`{signal}` {verb} {fact:?}, which has been {} for {:.1?}: {oldest:?}",
            !is_affirmed,
            asked - *since
        ))
    }
}

/// Returns a truth with only those faults that are in effect in all of `truths`, which must not be empty.
fn lasting(truths: &[(Instant, Truth)]) -> Truth {
    let mut lasting = truths[0].1.clone();
    for (_, truth) in truths {
        lasting.running.extend(&truth.running);
        lasting.voters.extend(&truth.voters);
        lasting.stalled.retain(|node| truth.stalled.contains(node));
        lasting.full.retain(|node| truth.full.contains(node));
        lasting.cut.retain(|link| truth.cut.contains(link));
    }
    lasting
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    /// Returns five voters, of which the `isolated` ones reach no other.
    fn five(isolated: &[u64], stopped: &[u64]) -> Truth {
        let running: BTreeSet<u64> = (1..=5).filter(|node| !stopped.contains(node)).collect();
        let links = isolated.iter().flat_map(|from| (1..=5).map(|to| (*from, to)));
        Truth {
            running: running.iter().map(|node| (*node, 1)).collect(),
            members: running.clone(),
            voters: running,
            voter_count: 5,
            cut: links.filter(|(from, to)| from != to).collect(),
            ..Truth::default()
        }
    }

    fn may_claim_health(truths: &[(u64, Truth)], asked: u64) -> bool {
        let mut checker = ClaimChecker::default();
        for (since, truth) in truths {
            checker.record(at(*since), truth.clone());
        }
        let claim = Claim { signal: "test", fact: Fact::SurvivesLosses, is_affirmed: true };
        checker.check(at(asked), &claim).is_ok()
    }

    #[test]
    fn a_fault_that_begins_just_before_another_one_ends_has_its_own_grace() {
        let truths = [(0, five(&[1], &[])), (20, five(&[1], &[4])), (21, five(&[], &[4]))];
        assert!(may_claim_health(&truths, 22));
        assert!(!may_claim_health(&truths, 28));
    }

    #[test]
    fn a_lasting_fault_gets_no_grace_from_other_changes() {
        assert!(!may_claim_health(&[(0, five(&[1], &[])), (20, five(&[1], &[4]))], 22));
        assert!(!may_claim_health(&[(0, five(&[1], &[4])), (20, five(&[], &[4]))], 22));
    }
}
