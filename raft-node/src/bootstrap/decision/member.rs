//! Decision of a node that has a cluster: at its start, and whenever it hears of another history.

use std::time::Duration;

use super::facts::Facts;
use super::premature::is_premature;
use super::report::Report;
use super::verdict::{Decision, Refusal, Wait};
use crate::plant;
use crate::storage::history::Relation;
use crate::storage::identity::{Departure, Home};

pub(super) fn decide(facts: &Facts<'_>, cluster: u128) -> Decision {
    let own = &facts.own;
    if let Some(decision) = facts.peers_of(own.cluster).find_map(|mate| beside_mate(facts, mate)) {
        return decision;
    }

    // A member that has fallen silent still has its data.
    let overlooked = facts
        .heard()
        .filter(|peer| is_premature(own, peer))
        .max_by_key(|peer| (peer.info.serves, peer.place()));
    if let Some(peer) = overlooked {
        if peer.info.serves && facts.is_fresh(peer) {
            return leave_for(facts, cluster, peer, own.info.has_writes);
        }
        let address = peer.place().to_owned();
        return Decision::Wait(Wait::Premature { address, cluster: peer.cluster.unwrap_or_default() });
    }

    // Any other restored node that has not served is no cluster yet: it is the one to give way.
    let is_foreign = |peer: &&Report| peer.cluster.is_some_and(|it| it != cluster) && !peer.info.is_restoring;
    let foreign = || facts.peers().filter(is_foreign).filter(|peer| !is_premature(peer, own));
    if let Some(decision) = foreign().find_map(|peer| beside_foreigner(facts, cluster, peer)) {
        return decision;
    }
    if facts.raft.is_none() {
        if let Some(decision) = facts.successor.and_then(|successor| after_succession(facts, successor)) {
            return decision;
        }
        return if has_asked_enough(facts) { Decision::Resume } else { Decision::Wait(Wait::Listening) };
    }

    let rival = foreign().find(|peer| peer.info.serves && own.expects(peer.place()));
    match rival {
        Some(peer @ Report { cluster: Some(cluster), .. }) if !is_in_service(facts) => {
            Decision::Wait(Wait::Disputed { address: peer.place().to_owned(), cluster: *cluster })
        }
        _ => Decision::Resume,
    }
}

/// Returns the cluster that takes the place of this node's, if `decision` holds the node back because of one.
pub(crate) fn successor(facts: &Facts<'_>, decision: &Decision) -> Option<Home> {
    if let Decision::Wait(Wait::Premature { cluster, .. }) = decision {
        return facts.home_in(*cluster);
    }

    let cluster = decision.rival().filter(|_| matches!(decision, Decision::Refuse(_)))?;
    // A folder that is only in the wrong place must serve again in the right one.
    let own = &facts.own;
    let is_successor = facts
        .peers_of(Some(cluster))
        .any(|peer| succeeds(peer, own) && own.member_at(peer.place()).is_some());
    facts.home_in(cluster).filter(|_| is_successor && !plant::SUCCESSOR_FORGOTTEN.is_planted())
}

/// Keeps a node from serving that has met its `successor` in an earlier start. Silence may only be a restart of that cluster, so
/// it takes an order to go on: a forced start here, or `set-aside` on all its members.
fn after_succession(facts: &Facts<'_>, successor: &Home) -> Option<Decision> {
    // An empty folder alone is no order: its volume may not be mounted.
    let is_emptied = |peer: &Report| {
        peer.info.has_set_aside && (peer.cluster.is_none() || peer.cluster == facts.own.cluster)
    };
    let mut remaining = successor.addresses.iter().filter(|it| !facts.peer_at(it).is_some_and(is_emptied));
    let address = remaining.next().filter(|_| !facts.settings.is_forced)?.clone();
    if facts.waited < SUCCESSOR_PATIENCE {
        return Some(Decision::Wait(Wait::Listening));
    }
    if facts.is_premature {
        // A takeover needs this node's answer before it can serve.
        return Some(Decision::Wait(Wait::Premature { address, cluster: successor.cluster }));
    }
    if facts.peer_at(&address).is_some_and(|peer| peer.cluster.is_none()) {
        return Some(Decision::Refuse(Refusal::SuccessorEmpty(address)));
    }
    Some(Decision::Refuse(Refusal::Superseded { cluster: successor.cluster, address }))
}

/// Returns whether `new` continues the cluster of `old` at the address of one of its members, with all its writes and more.
fn has_overtaken(new: &Report, old: &Report) -> bool {
    let is_descendant = new.source().is_some_and(|source| source.cluster == old.cluster);
    // A member that does not serve may only lag behind its cluster.
    let is_certain = new.info.has_writes || old.info.serves;
    is_descendant && is_certain && old.member_at(new.place()).is_some() && new.compare(old) == Relation::Newer
}

/// Returns whether `new` may have overtaken `old`, whose report was made before it knew of `new`. Its next one settles that.
fn awaits_contents(new: &Report, old: &Report) -> bool {
    let is_descendant =
        new.source().is_some_and(|it| it.cluster == old.cluster && it.revision >= old.info.revision);
    is_descendant && old.info.contents.is_none() && new.compare_revisions(old) == Relation::Newer
}

/// Returns whether the node may start Raft. While no other member answers, there is no quorum to keep waiting.
fn has_asked_enough(facts: &Facts<'_>) -> bool {
    let own = &facts.own;
    if facts.waited >= PATIENCE {
        return true;
    }
    let has_answered = |address: &String| facts.reports.iter().any(|it| it.answered_at.contains(address));
    if own.is_sole_voter() && facts.rival.is_some_and(|rival| !rival.addresses.iter().all(has_answered)) {
        // The node needs no other one to serve, so a restart would otherwise end its wait.
        return false;
    }
    if own.has_moved()
        && own.info.membership.len() > 1
        && !own.member_info().is_some_and(|member_info| has_answered(&member_info.address))
    {
        // This may be a clone, which must not vote beside its original.
        return false;
    }
    facts.peers_of(own.cluster).next().is_some() || facts.others().all(|(_, address)| has_answered(address))
}

/// Returns whether this node's cluster serves, or is only between two leaders.
fn is_in_service(facts: &Facts<'_>) -> bool {
    facts.own.is_sole_voter() || facts.raft.is_some_and(|raft| raft.was_led) || facts.serves(&facts.own)
}

/// Returns the decision that a node of the same cluster forces, if any.
fn beside_mate(facts: &Facts<'_>, mate: &Report) -> Option<Decision> {
    let own = &facts.own;
    if mate.name.incarnation == own.name.incarnation {
        return is_clone_of(own, mate).then(|| Decision::Refuse(Refusal::Clone(mate.place().to_owned())));
    }

    if let Some(cause) = lost_fork(facts, mate).filter(|_| !plant::FORK_IGNORED.is_planted()) {
        return Some(Decision::Leave(Departure { home: facts.home_with(mate), cause, has_writes: true }));
    }

    let successor =
        mate.knows_you.filter(|known| known.id > own.name.id && known.incarnation != own.name.incarnation)?;
    Some(Decision::Refuse(Refusal::Replaced { id: own.name.id, successor: successor.id }))
}

/// Returns the cause, if this node and `mate` have committed different logs, and this one's ends.
fn lost_fork(facts: &Facts<'_>, mate: &Report) -> Option<String> {
    let own = &facts.own;
    let place = mate.place();
    let own_since = own.info.membership_since.index();
    let mate_since = mate.info.membership_since.index();

    if mate.info.is_apart
        && mate.info.serves
        && !own.is_sole_voter()
        && !own.info.serves
        && own_since <= mate_since
    {
        return Some(format!(
            "this data has committed writes that the cluster at {place} lacks, because older copies of folders were \
             put back"
        ));
    }
    // No membership can be committed without the only voter, so that node cannot have missed one.
    let alone_since = facts.raft.and_then(|raft| raft.leads_alone_since);
    let has_missed_growth = alone_since.is_some_and(|since| since < mate_since);
    let is_older = mate.info.is_apart && (own.info.is_old_copy || own_since < mate_since);
    (has_missed_growth || is_older || own.has_forked_from(mate)).then(|| {
        format!("this data is an older copy that has served apart from its cluster: {place} has changes that it lacks")
    })
}

/// Returns whether this node must give way to `twin`, which runs on a copy of the same folder.
fn is_clone_of(own: &Report, twin: &Report) -> bool {
    // Only an answer proves that both run at once.
    let is_listed_member =
        own.member_info().is_some_and(|member_info| twin.answered_at.contains(&member_info.address));
    // Copies of a single member may all have new addresses.
    let is_listed = own.is_sole_voter() && twin.answered_at.iter().any(|address| own.expects(address));
    let goes_first = is_listed && own.has_moved() && twin.place() < own.place();
    (is_listed_member || goes_first) && !twin.info.is_restoring
}

/// Returns the decision that a node of another cluster forces, if any.
fn beside_foreigner(facts: &Facts<'_>, cluster: u128, peer: &Report) -> Option<Decision> {
    let own = &facts.own;
    let other = peer.cluster?;
    let refusal = || Refusal::Foreign { own: cluster, other, members: facts.numbers_of(peer.cluster) };
    let superseded =
        || Decision::Refuse(Refusal::Superseded { cluster: other, address: peer.place().to_owned() });

    // Where one side has all writes, no quorum and no size counts. A member that serves speaks for one that catches up.
    let speaker = facts.peers_of(peer.cluster).find(|it| it.info.serves && !peer.info.serves).unwrap_or(peer);
    if has_overtaken(own, speaker) || awaits_contents(own, speaker) {
        return None;
    }
    // A restored cluster with several voters is meant, even if it lacks a quorum because their old volumes are back.
    let is_meant = peer.info.serves || peer.info.has_writes && !peer.is_sole_voter();
    if has_overtaken(peer, own) && is_meant && own.info.serves {
        return Some(superseded());
    }
    if loses_to(facts, peer) {
        // A restored state is worth keeping, unless the other cluster began with it too.
        let has_writes = own.info.has_writes || own.source().is_some() && own.source() != peer.source();
        if has_writes && facts.raft.is_none() {
            return Some(Decision::Refuse(refusal()));
        }
        return Some(leave_for(facts, cluster, peer, has_writes));
    }
    if is_in_service(facts) && facts.raft.is_some() || succeeds(own, peer) {
        return None;
    }

    let is_taken = |address: &str| facts.peers_of(peer.cluster).any(|it| it.place() == address);
    let has_most_members =
        own.voters().filter(|member_info| is_taken(&member_info.address)).count() > own.voters().count() / 2;
    let has_most_listed =
        facts.others().filter(|(_, address)| is_taken(address)).count() > facts.members.len() / 2;
    // The list may be outdated, so it counts only for a folder that is not at its own address.
    let is_misplaced = own.has_moved() && facts.peers_of(own.cluster).next().is_none();
    if has_most_members && !is_in_service(facts) || has_most_listed && is_misplaced {
        return Some(Decision::Refuse(refusal()));
    }

    let is_superseded = succeeds(peer, own) && peer.info.serves && own.member_at(peer.place()).is_some();
    // Other members may be about to report that the cluster still serves.
    let has_heard_all =
        facts.waited >= PATIENCE || facts.peers_of(own.cluster).count() + 2 >= own.info.membership.len();
    (is_superseded && has_heard_all && !is_in_service(facts) && !may_serve_again(facts, peer))
        .then(superseded)
}

/// Returns whether this node has served, and may only be back from a pause or a partition, in which it missed `peer` too.
fn may_serve_again(facts: &Facts<'_>, peer: &Report) -> bool {
    let own = &facts.own;
    let runs = |name| name == own.name || facts.peers_of(own.cluster).any(|mate| mate.name == name);
    let has_majority = own.voters().filter(|voter| runs(voter.name)).count() > own.voters().count() / 2;
    let awaits_mates = own.heard - peer.first_heard < MATES_PATIENCE;
    facts.raft.is_some_and(|raft| raft.has_served) && (has_majority || awaits_mates)
}

/// Ends this node's `cluster` in favour of the cluster of `peer`.
fn leave_for(facts: &Facts<'_>, cluster: u128, peer: &Report, has_writes: bool) -> Decision {
    let home = facts.home_with(peer);
    let cause = format!(
        "this node has served a second cluster, {cluster:032x}, beside cluster {:032x}, which runs at {}",
        home.cluster,
        peer.place()
    );
    Decision::Leave(Departure { home, cause, has_writes })
}

/// Returns whether this node's cluster and that of `peer` cannot both go on, and this is the one that ends.
fn loses_to(facts: &Facts<'_>, peer: &Report) -> bool {
    let own = &facts.own;
    let is_claimed = facts.claim_of(peer).is_some();
    let is_inside = is_claimed && lies_within(own, peer);
    let is_around = own.member_at(peer.place()).is_some() && lies_within(peer, own);
    let expect_each_other = own.expects(peer.place()) && peer.expects(own.place());
    if !(is_inside || is_around || expect_each_other) {
        return is_stray_of(own, peer);
    }

    // The node would not have founded this cluster if it had heard the other one in time.
    if is_inside && own.is_sole_voter() && own.is_blank() {
        return true;
    }
    // Without a quorum, the other nodes may be the leftovers of a cluster that was given up.
    if !facts.serves(peer) || !(is_in_service(facts) || is_inside && !is_around) {
        return false;
    }
    strength(own, peer, own.member_at(peer.place()).is_some()) < strength(peer, own, is_claimed)
}

/// Returns whether `own` has begun alone beside a restored cluster that lists it: with the same state, or with none.
fn is_stray_of(own: &Report, peer: &Report) -> bool {
    let is_sibling = peer.source().is_some()
        && (own.is_blank() || own.source() == peer.source())
        && lies_within(own, peer);
    let is_weaker = own.is_sole_voter() && (!own.info.has_writes || !peer.is_sole_voter());
    is_sibling && is_weaker && peer.info.serves && peer.expects(own.place())
}

/// Returns whether the other voters of `inner` all have addresses of members of `outer`, and no new token says that
/// this is on purpose.
fn lies_within(inner: &Report, outer: &Report) -> bool {
    let token = inner.info.ancestry.as_ref().and_then(|ancestry| ancestry.token.as_ref());
    let mut others = inner.voters().filter(|member_info| member_info.name != inner.name);
    let is_that_member =
        |address: &String| outer.info.membership.iter().any(|member_info| member_info.address == *address);
    inner.member_info().is_some()
        && !outer.lacks_token(token)
        && others.all(|member_info| is_that_member(&member_info.address))
}

/// Returns whether the cluster of `new` was restored from that of `old`.
fn succeeds(new: &Report, old: &Report) -> bool {
    let (Some(ancestry), Some(source)) = (&new.info.ancestry, new.source()) else { return false };
    match source.cluster {
        Some(_) => source.cluster == old.cluster,
        // A snapshot of etcd names no cluster, but a restore begins above all revisions of the one that it replaces.
        None => old.source() != Some(source) && ancestry.revision > old.info.revision,
    }
}

/// Reasons for a cluster to outlast a rival, the strongest first. It applies if neither [`has_overtaken`] the other.
/// Each side computes it alone, and may run another release, so this order is a part of the protocol.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Strength {
    /// It was restored from the rival, and other members have joined it since. A single node may be a mistake.
    is_grown_successor: bool,
    /// The rival's node has the address of one of its members, so that node came later.
    has_claim: bool,
    is_newer: bool,
    /// It has several voters, and the rival was restored from it.
    is_source_quorum: bool,
    // The rest breaks the tie between states that are the same or have diverged.
    has_writes: bool,
    is_restored: bool,
    voter_count: usize,
    cluster: Option<u128>,
}

fn strength(node: &Report, rival: &Report, has_claim: bool) -> Strength {
    let voter_count = node.voters().count();
    Strength {
        is_grown_successor: succeeds(node, rival) && voter_count > 1,
        has_claim,
        is_newer: node.compare(rival) == Relation::Newer,
        is_source_quorum: succeeds(rival, node) && voter_count > 1,
        has_writes: node.info.has_writes,
        is_restored: node.source().is_some(),
        voter_count,
        cluster: node.cluster,
    }
}

/// Time that a member waits at its start for another member of its cluster.
const PATIENCE: Duration = Duration::from_millis(500);
/// Time that a superseded node waits for the members of its successor.
const SUCCESSOR_PATIENCE: Duration = Duration::from_secs(2);
/// Time that a running member waits for the answers of the others after it has heard of a successor. It asks every second.
const MATES_PATIENCE: Duration = Duration::from_secs(3);
