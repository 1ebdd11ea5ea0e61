//! Decision of a node that has imported the folder of a member of etcd, and has not served yet.
//!
//! The members of etcd have stopped at different places of one log. By Raft's rule for elections, the log with the highest
//! term, and then the highest index, among those of a majority has every committed entry. That node serves, and the
//! others set their imports aside and join it.
//!
//! Nodes cast no votes here, so two of them could each hear another majority. Therefore a node waits for *all* voters.
//! A folder may know only some of them, so a voter is any member that this node or another one names, unless this node
//! knows of its removal.

use super::facts::Facts;
use super::premature;
use super::report::Report;
use super::verdict::{Absent, Obstacle, Wait};
use crate::storage::ancestry::Predecessor;
use crate::storage::history::Relation;

/// Returns whether `own` and `peer` continue one log of etcd, so that their states may differ. At the same place of that
/// log, they must not.
pub(super) fn are_mates(own: &Report, peer: &Report) -> bool {
    let (Some(own), Some(other)) = (own.predecessor(), peer.predecessor()) else { return false };
    matches!(own.compare(other), Relation::Older | Relation::Newer)
}

/// Returns whether the cluster of `peer` has begun with all that `own` has imported, and has a place for this node.
pub(super) fn is_included(own: &Report, peer: &Report) -> bool {
    let (Some(mine), Some(other)) = (own.predecessor(), peer.predecessor()) else { return false };
    mine.cluster == other.cluster && !other.has_removed(mine.member) && peer.compare(own).has_all()
}

/// Returns what keeps this node from serving.
pub(super) fn obstacle(facts: &Facts<'_>, own: &Predecessor, gives_up_absent: bool) -> Option<Wait> {
    let successors = facts.peers().filter(|peer| !peer.info.is_restoring && is_included(&facts.own, peer));
    if let Some(peer @ Report { cluster: Some(cluster), .. }) = Report::newest(successors) {
        return Some(Wait::Successor { address: peer.place().to_owned(), cluster: *cluster });
    }

    let importers: Vec<(&Report, &Predecessor)> = facts
        .peers()
        .filter_map(|peer| Some((peer, peer.predecessor()?)))
        .filter(|(peer, other)| peer.info.is_restoring && other.cluster == own.cluster)
        .collect();
    if importers.iter().any(|(_, other)| yields_to(own, other)) {
        return Some(Wait::Founder);
    }
    // One that has removed this node must have another reason to hold back.
    let holds_back = |importer: &Predecessor| {
        yields_to(importer, own) || importers.iter().any(|(_, other)| yields_to(importer, other))
    };

    let mut absent = Vec::new();
    let mut empty = Vec::new();
    for (member, address) in facts.other_voters_of_etcd() {
        let is_known = member != Predecessor::UNKNOWN;
        let importer = importers
            .iter()
            .find(|(peer, other)| if is_known { other.member == member } else { peer.is_at(address) });
        if importer.is_some_and(|(_, other)| holds_back(other) || own.has_removed(other.member)) {
            continue;
        }
        let listed = facts.members.iter().find(|(_, listed)| listed == address);
        let missing =
            |obstacle| Absent { number: listed.map_or(0, |it| it.0), address: address.to_owned(), obstacle };
        match importer.map(|(peer, _)| *peer).or_else(|| facts.peer_at(address)) {
            Some(peer @ Report { cluster: Some(cluster), .. })
                if !premature::counts_as_empty(peer, &facts.own) =>
            {
                absent.push(missing(Obstacle::Data(*cluster)));
            }
            _ if gives_up_absent => {}
            Some(_) => empty.push(missing(Obstacle::Empty)),
            None => absent.push(missing(Obstacle::Silent)),
        }
    }

    // An empty node begins no cluster beside this one, but it does not count for the majority. Members that are only
    // named by flags or by others must not make that majority easier to reach.
    let voter_count = own.voters.iter().filter(|(member, _)| *member != Predecessor::UNKNOWN).count();
    if 2 * empty.len() >= voter_count {
        absent.extend(empty);
    }
    (!absent.is_empty()).then_some(Wait::Heirs(absent))
}

/// Returns whether `importer` lets `other` serve, once it has heard of it.
fn yields_to(importer: &Predecessor, other: &Predecessor) -> bool {
    let goes_later = match importer.compare(other) {
        Relation::Same => importer.member < other.member,
        relation => relation == Relation::Older,
    };
    goes_later && !importer.has_removed(other.member)
}
