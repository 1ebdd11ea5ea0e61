//! Proof of descent between states of one cluster.
//!
//! A copy of a machine, or a cluster whose disks were rolled back, keeps its id and gives old indexes and revisions to new
//! changes. But it needs an election first. So the log is divided into *branches*, one for each leader that has committed a
//! command, and each branch has a digest of its first command and of all branches before it.

use serde::{Deserialize, Serialize};

/// Last command of a log. It identifies that log, and the state to which it leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tip {
    /// Index of its entry.
    #[serde(rename = "i")]
    pub index: u64,
    /// Digest of its branch.
    #[serde(rename = "d")]
    pub digest: u64,
}

/// Commands of one leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Branch {
    /// Index of the first one.
    #[serde(rename = "f")]
    first: u64,
    /// Last one.
    #[serde(rename = "t")]
    tip: Tip,
}

/// Newest branches of a log. This is a format of the state, of backups and of the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Oldest first.
    #[serde(rename = "b")]
    branches: Vec<Branch>,
    /// The next command continues the last branch.
    #[serde(rename = "o")]
    is_open: bool,
    /// Index of the last command in a branch that was dropped.
    #[serde(rename = "d")]
    dropped: Option<u64>,
}

/// Relation of a tip to a lineage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Descent {
    /// The log has passed through it.
    Ancestor,
    /// It belongs to another history, or to the future of this one.
    Foreign,
    /// It is older than the branches that are kept.
    Unknown,
}

impl Lineage {
    /// Number of branches that are kept.
    const BRANCHES_MAX: usize = 32;

    /// Returns whether no command was added, as below format level 8.
    pub fn is_empty(&self) -> bool {
        self.branches.is_empty()
    }

    /// Returns the last command.
    pub fn tip(&self) -> Option<Tip> {
        self.branches.last().map(|branch| branch.tip)
    }

    /// Adds the command at `index`. If it begins a branch, `digest_after` makes the digest from the tip before it.
    pub fn extend(&mut self, index: u64, digest_after: impl FnOnce(Tip) -> u64) {
        let before = self.tip().unwrap_or_default();
        assert!(self.is_empty() || before.index < index, "entry {index} does not follow {before:?}");
        if let Some(last) = self.branches.last_mut().filter(|_| self.is_open) {
            last.tip.index = index;
            return;
        }

        if self.branches.len() == Self::BRANCHES_MAX {
            self.dropped = Some(self.branches.remove(0).tip.index);
        }
        self.branches.push(Branch { first: index, tip: Tip { index, digest: digest_after(before) } });
        self.is_open = true;
    }

    /// Notes that another leader has begun.
    pub fn end_branch(&mut self) {
        self.is_open = false;
    }

    /// Returns the lineage of the earlier state after the entry at `index`.
    #[must_use]
    pub fn until(mut self, index: u64) -> Self {
        self.branches.retain(|branch| branch.first <= index);
        if let Some(last) = self.branches.last_mut() {
            last.tip.index = last.tip.index.min(index);
        }
        self
    }

    /// Returns whether this log has passed through `tip`.
    pub fn descent_of(&self, tip: Tip) -> Descent {
        let has_tip = |branch: &Branch| branch.tip.digest == tip.digest && tip.index <= branch.tip.index;
        if self.branches.iter().any(has_tip) {
            Descent::Ancestor
        } else if self.dropped.is_some_and(|dropped| tip.index <= dropped) {
            Descent::Unknown
        } else {
            Descent::Foreign
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets a new leader commit the entries from `first` to `last`.
    fn lead(lineage: &mut Lineage, first: u64, last: u64, digest: u64) -> Tip {
        lineage.end_branch();
        for index in first..=last {
            lineage.extend(index, |_| digest);
        }
        lineage.tip().unwrap()
    }

    #[test]
    fn a_copy_shares_only_the_commands_before_it_was_made() {
        let mut original = Lineage::default();
        let shared = lead(&mut original, 1, 5, 100);
        let mut copy = original.clone();
        original.extend(6, |_| unreachable!("the leader is the same"));
        let later = original.tip().unwrap();
        let copied = lead(&mut copy, 7, 9, 200);
        lead(&mut original, 8, 20, 300);

        assert_eq!(
            [shared, later, copied].map(|tip| copy.descent_of(tip)),
            [Descent::Ancestor, Descent::Foreign, Descent::Ancestor]
        );
        assert_eq!(original.descent_of(later), Descent::Ancestor);
        assert_eq!(original.descent_of(copied), Descent::Foreign);
        assert_eq!(original.until(5).tip(), Some(shared));
    }

    #[test]
    fn a_dropped_branch_is_not_taken_for_another_history() {
        let mut lineage = Lineage::default();
        let tips: Vec<Tip> =
            (1..=40).map(|term| lead(&mut lineage, 10 * term, 10 * term + 1, term)).collect();
        assert_eq!(lineage.descent_of(tips[7]), Descent::Unknown);
        assert_eq!(lineage.descent_of(tips[8]), Descent::Ancestor);
    }
}
