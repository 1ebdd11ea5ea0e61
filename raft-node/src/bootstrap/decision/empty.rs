//! Decision of a node with an empty folder.
//!
//! Such a node may have forgotten votes and data. So a cluster is founded only when *every* listed member has reported
//! that it is empty too, and no cluster has a member at this node's address. The member with the lowest id founds it,
//! with exactly the reported incarnations.

use std::time::Duration;

use super::facts::Facts;
use super::report::Report;
use super::verdict::{Absent, Decision, Join, Obstacle, Wait};
use crate::storage::identity::{Home, NodeName, Transit};

pub(super) fn decide(facts: &Facts<'_>) -> Decision {
    let home = match facts.transit {
        Some(Transit::Rejoining(home)) => Some(home),
        _ => None,
    };
    if let Some(peer) = member_to_join(facts) {
        if peer.info.is_restoring {
            return Decision::Wait(Wait::Founder);
        }
        return Decision::Join(join(facts, peer, home));
    }
    if let Some(home) = home.filter(|home| home.addresses.iter().any(|it| facts.peer_at(it).is_none())) {
        return Decision::Wait(Wait::Home(home.clone()));
    }
    if facts.is_joining {
        return Decision::Wait(Wait::Cluster);
    }
    found(facts)
}

/// Returns the best informed member of a cluster that exists. A member that has fallen silent still has its data.
fn member_to_join<'f>(facts: &'f Facts<'_>) -> Option<&'f Report> {
    // As in etcd, the token means nothing to a node that is told to join.
    let token = facts.settings.token.as_ref().filter(|_| !facts.is_joining && facts.transit.is_none());
    let members = facts.heard().filter(|peer| peer.cluster.is_some() && facts.concerns(peer));
    members.filter(|peer| !peer.lacks_token(token)).max_by_key(|peer| {
        let has_answered = !peer.answered_at.is_empty();
        (
            facts.is_fresh(peer),
            facts.serves(peer),
            peer.info.is_restoring,
            has_answered,
            peer.info.membership_since,
        )
    })
}

fn join(facts: &Facts<'_>, peer: &Report, before: Option<&Home>) -> Join {
    let mut home = facts.home_with(peer);
    let claimed = facts.claim_of(peer).map(|member_info| member_info.name);
    let before = before.filter(|before| before.cluster == home.cluster);
    // A member that an operator removes in the meantime must not add itself.
    home.is_newcomer = before.is_some_and(|before| before.is_newcomer);

    // Such a node would found a cluster at any start at which it is not called in time.
    let lists_only_itself = !facts.is_joining && facts.others().next().is_none();
    let is_rejoin = before.is_some() || lists_only_itself && claimed.is_some();
    // An id in the settings identifies a member that has lost its data and moved, but it may be another member's too.
    let may_answer_yet = facts.is_joining && facts.waited < PATIENCE;
    let is_silent = |known: &NodeName| !may_answer_yet && facts.peers().all(|it| it.name != *known);
    let by_id = peer.knows_you.filter(|known| !is_rejoin && is_silent(known));
    let known = claimed.or(by_id);
    let lost = known.filter(|known| known.incarnation != facts.own.name.incarnation);
    let member_info = peer.info.membership.iter().find(|member_info| Some(member_info.name) == lost);
    // A blank cluster may be the one that is being founded with this node.
    let awaits_adding = known.is_none() && peer.expects(facts.own.place()) && !peer.is_blank();
    let has_given_up_data = facts.settings.has_set_aside
        || facts.settings.home.as_ref().is_some_and(|former| former.cluster == home.cluster);
    Join {
        may_be_unmounted: !has_given_up_data,
        home,
        is_remembered: lost.is_some() || awaits_adding,
        lost_member: member_info.map(|member_info| member_info.member),
        lost: lost.map(|known| known.id),
        serves: facts.serves(peer),
        is_rejoin,
    }
}

fn found(facts: &Facts<'_>) -> Decision {
    let mut incarnations = Vec::new();
    let mut absent = Vec::new();
    let founder_at = |(number, address): &(u64, String)| {
        if *number == facts.own.number { Some(&facts.own) } else { facts.peer_at(address) }
    };
    // An empty folder alone is no order: its volume may not be mounted.
    let consent = if facts.members.iter().filter_map(founder_at).any(|it| it.info.starts_over) {
        Consent::StartOver
    } else if facts.members.iter().all(|it| founder_at(it).is_some_and(|it| it.info.has_set_aside)) {
        Consent::SetAside
    } else {
        Consent::None
    };
    for listed @ (number, address) in facts.members {
        let founder = founder_at(listed).ok_or(Obstacle::Silent);
        match founder.and_then(|it| check_founder(&facts.own, *number, it, consent)) {
            Ok(incarnation) => incarnations.push(incarnation),
            Err(obstacle) => absent.push(Absent { number: *number, address: address.clone(), obstacle }),
        }
    }

    if !absent.is_empty() {
        return Decision::Wait(Wait::Founders(absent));
    }
    if facts.others().any(|(number, _)| *number < facts.own.number) {
        return Decision::Wait(Wait::Founder);
    }
    if facts.is_listening() {
        return Decision::Wait(Wait::Listening);
    }
    Decision::Found(incarnations)
}

/// Extent to which an operator has given up earlier clusters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Consent {
    None,
    /// All founders have set data aside. That may have been long ago, so it overrules no objection.
    SetAside,
    /// One founder has the order to start over.
    StartOver,
}

/// Returns the incarnation of `other`, if it can be the founder with this number.
fn check_founder(own: &Report, number: u64, other: &Report, consent: Consent) -> Result<u128, Obstacle> {
    if other.lacks_token(own.info.token.as_ref()) || other.info.token != own.info.token {
        return Err(Obstacle::Token);
    }
    if let Some(cluster) = other.cluster {
        return Err(Obstacle::Data(cluster));
    }
    if other.info.is_restoring {
        return Err(Obstacle::AwaitsRestore);
    }
    if let Some(cluster) = other.info.known_cluster.filter(|_| consent == Consent::None) {
        return Err(Obstacle::KnowsCluster(cluster));
    }
    if other.number != number {
        return Err(Obstacle::Number(other.number));
    }
    // With another list, it could found a second cluster.
    if other.numbers != own.numbers {
        return Err(Obstacle::List(other.numbers.clone()));
    }
    if let Some(objection) = other.info.objection.as_ref().filter(|_| consent != Consent::StartOver) {
        return Err(Obstacle::Objection(objection.clone()));
    }
    Ok(other.name.incarnation)
}

/// Time for the answer of a member whose id a joining node has in its settings.
const PATIENCE: Duration = Duration::from_secs(2);
