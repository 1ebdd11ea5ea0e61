//! Decision of a node that has imported the folder of a member of etcd, and has not served yet.
//!
//! The members of etcd have stopped at different places of one log. By Raft's rule for elections, the log with the highest
//! term, and then the highest index, among those of a majority has every committed entry. That node serves, and the
//! others set their imports aside and join it.
//!
//! Nodes cast no votes here, so two of them could each hear another majority. Therefore a node waits for *all* voters.

use super::facts::Facts;
use super::report::Report;
use super::verdict::{Absent, Obstacle, Wait};
use crate::storage::ancestry::Predecessor;

/// Returns whether `own` and `peer` continue one log of etcd, so that their states may differ. At the same place of that
/// log, they must not.
pub(super) fn are_mates(own: &Report, peer: &Report) -> bool {
    let (Some(own), Some(other)) = (own.predecessor(), peer.predecessor()) else { return false };
    own.cluster == other.cluster && position(own) != position(other)
}

/// Returns whether the cluster of `peer` has begun with all that `own` has imported, and expects this node.
pub(super) fn is_included(own: &Report, peer: &Report) -> bool {
    let (Some(mine), Some(other)) = (own.predecessor(), peer.predecessor()) else { return false };
    let has_state = own.source() == peer.source() || position(mine) < position(other);
    mine.cluster == other.cluster && has_voter(other, mine.member) && has_state
}

/// Returns what keeps this node from serving.
pub(super) fn obstacle(facts: &Facts<'_>, own: &Predecessor, gives_up_absent: bool) -> Option<Wait> {
    let heirs: Vec<(&Report, &Predecessor)> = facts
        .peers()
        .filter_map(|peer| Some((peer, peer.predecessor()?)))
        .filter(|(peer, other)| peer.card.is_restoring && other.cluster == own.cluster)
        .collect();
    if heirs.iter().any(|(_, other)| has_voter(own, other.member) && rank(other) > rank(own)) {
        return Some(Wait::Founder);
    }
    // One that does not know this node must have another reason to hold back.
    let holds_back = |heir: &Predecessor| {
        let mut known = heirs.iter().map(|(_, other)| *other).chain([own]);
        known.any(|other| has_voter(heir, other.member) && rank(other) > rank(heir))
    };

    let mut absent = Vec::new();
    let mut empty = Vec::new();
    for (member, address) in own.voters.iter().filter(|(member, _)| *member != own.member) {
        let heir = heirs.iter().find(|(_, other)| other.member == *member);
        if heir.is_some_and(|(_, other)| holds_back(other)) {
            continue;
        }
        let listed = facts.members.iter().find(|(_, listed)| listed == address);
        let missing =
            |obstacle| Absent { number: listed.map_or(0, |it| it.0), address: address.clone(), obstacle };
        match heir.map(|(peer, _)| *peer).or_else(|| facts.peer_at(address)).map(|peer| peer.cluster) {
            Some(Some(cluster)) => absent.push(missing(Obstacle::Data(cluster))),
            _ if gives_up_absent => {}
            Some(None) => empty.push(missing(Obstacle::Empty)),
            None => absent.push(missing(Obstacle::Silent)),
        }
    }
    // An empty node begins no cluster beside this one, but it does not count for the majority.
    if 2 * empty.len() >= own.voters.len() {
        absent.extend(empty);
    }
    (!absent.is_empty()).then_some(Wait::Heirs(absent))
}

fn position(predecessor: &Predecessor) -> (u64, u64) {
    (predecessor.term, predecessor.index)
}

fn rank(predecessor: &Predecessor) -> ((u64, u64), u64) {
    (position(predecessor), predecessor.member)
}

fn has_voter(predecessor: &Predecessor, member: u64) -> bool {
    predecessor.voters.iter().any(|(voter, _)| *voter == member)
}
