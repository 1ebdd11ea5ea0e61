//! What a forced start finds among the members that run.

use super::facts::Facts;
use super::report::Report;

/// Running members of a node's cluster, including the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Survivors {
    /// They serve, or can elect a leader.
    Quorum,
    /// The member at this address, voter or not, may have writes that the node lacks.
    Ahead(String),
    /// The node has all their writes.
    Behind,
}

impl Survivors {
    /// `all_voters` has the ids of the newest membership in the log, which a node without a leader may never apply.
    pub(crate) fn of(facts: &Facts<'_>, all_voters: &[u64]) -> Self {
        let own = &facts.own;
        let mates = || facts.peers_of(own.cluster);
        let votes = |node: &&Report| all_voters.contains(&node.name.id);
        let voters: Vec<&Report> = mates().chain([own]).filter(votes).collect();

        // An older copy votes only after it has heard all voters.
        let able_count = voters.iter().filter(|voter| !voter.info.is_old_copy).count();
        let voter_count = all_voters.len();
        if facts.serves(own) || voters.len() >= voter_count || 2 * able_count > voter_count {
            return Self::Quorum;
        }

        let ahead = mates().filter(|mate| !own.compare(mate).has_all());
        Report::newest(ahead).map_or(Self::Behind, |mate| Self::Ahead(mate.place().to_owned()))
    }
}
