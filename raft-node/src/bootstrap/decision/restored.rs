//! Decision of a node whose folder was restored, and has not served yet.
//!
//! Each such folder is a cluster of one member. Of those with the same state, one serves, and the others set their
//! copies aside and join it. A member waits for all that have lower ids, so only the first one can serve unheard.
//! Among the folders of a running etcd, [`takeover`] chooses.

use std::time::Duration;

use super::facts::Facts;
use super::report::Report;
use super::verdict::{Absent, Decision, Obstacle, OtherState, Refusal, Wait};
use super::{premature, takeover};
use crate::plant;
use crate::storage::identity::{Departure, Restore};

pub(super) fn decide(facts: &Facts<'_>, restore: &Restore) -> Decision {
    if plant::RESTORE_UNASKED.is_planted() {
        return Decision::Resume;
    }
    let own = &facts.own;
    let with_data = facts.peers().filter(|peer| peer.cluster.is_some() && facts.concerns(peer));
    let (restored, members): (Vec<&Report>, Vec<&Report>) =
        with_data.partition(|peer| peer.info.is_restoring);

    let mut listed = facts.members.iter().chain(&restore.members).filter(|(number, _)| *number != own.number);
    let expects_answers =
        facts.waited < PATIENCE && listed.any(|(_, address)| facts.peer_at(address).is_none());

    let rivals = members.iter().filter(|peer| !premature::is_outlasted(peer, own));
    let with_quorum = rivals.filter(|peer| facts.serves(peer) || facts.has_quorum(peer));
    if let Some(peer) = with_quorum.max_by_key(|peer| peer.info.serves) {
        return match give_way(facts, peer) {
            // The refusal names the members of that cluster.
            Decision::Refuse(_) if expects_answers => Decision::Wait(Wait::Listening),
            // Until it has replayed its log, the peer may not know that this node was a member.
            Decision::Leave(_) if !peer.info.serves => Decision::Wait(Wait::Founder),
            decision => decision,
        };
    }
    // A refusal would end the process, and the other member would then take the silence for consent.
    let mut strangers = restored.iter().filter(|peer| !takeover::are_mates(own, peer));
    if let Some(states) = strangers.find_map(|peer| other_state(own, peer)) {
        return Decision::Wait(Wait::OtherState(states));
    }
    let obstacle = match own.predecessor() {
        Some(predecessor) => takeover::obstacle(facts, predecessor, facts.gives_up_absent(restore)),
        None => obstacle(facts, restore, &restored),
    };
    if let Some(wait) = obstacle {
        return Decision::Wait(wait);
    }
    if facts.is_listening() || expects_answers {
        return Decision::Wait(Wait::Listening);
    }
    Decision::Resume
}

/// Returns what keeps this node from serving the state that the `restored` peers have too.
fn obstacle(facts: &Facts<'_>, restore: &Restore, restored: &[&Report]) -> Option<Wait> {
    if restored.iter().any(|peer| peer.predecessor().is_some() || rank(peer) < rank(&facts.own)) {
        return Some(Wait::Founder);
    }
    let mut absent = absent(facts, restore);
    if facts.gives_up_absent(restore) {
        absent.retain(|member| member.obstacle != Obstacle::Silent);
    }
    (!absent.is_empty()).then_some(Wait::Restorers(absent))
}

/// Decides beside `peer`, whose cluster has a quorum.
fn give_way(facts: &Facts<'_>, peer: &Report) -> Decision {
    let own = &facts.own;
    let home = facts.home_with(peer);
    if takeover::is_included(own, peer) {
        let cause =
            format!("{} serves all that etcd had here, as cluster {:032x}", peer.place(), home.cluster);
        return Decision::Leave(Departure { home, cause, has_writes: false });
    }
    if let Some(states) = other_state(own, peer) {
        return Decision::Refuse(Refusal::OtherState(states));
    }
    // If this node was a member and that cluster has moved on, the operator wants the earlier state back.
    let is_restored_again = !home.is_newcomer && peer.info.has_writes;
    if peer.source().is_none() || is_restored_again || own.predecessor().is_some() {
        let members = facts.numbers_of(peer.cluster);
        return Decision::Refuse(Refusal::Foreign {
            own: own.cluster.unwrap_or_default(),
            other: home.cluster,
            members,
        });
    }
    let cause = format!(
        "{} was restored from the same state, and serves it as cluster {:032x}",
        peer.place(),
        home.cluster
    );
    Decision::Leave(Departure { home, cause, has_writes: false })
}

fn other_state(own: &Report, peer: &Report) -> Option<OtherState> {
    let states = OtherState {
        own: own.source()?,
        other: peer.source()?,
        address: peer.place().to_owned(),
        cluster: peer.cluster,
    };
    (states.own != states.other).then_some(states)
}

/// Returns the order in which restored members may serve. Ids are equal if each was restored as a cluster of its own, or
/// if one folder was copied.
fn rank(report: &Report) -> (u64, bool, &str) {
    (report.number, report.has_moved(), report.place())
}

/// Returns the members that may be serving this state, or another one, without this node hearing of it.
fn absent(facts: &Facts<'_>, restore: &Restore) -> Vec<Absent> {
    let own = &facts.own;
    let mut absent: Vec<Absent> = Vec::new();
    for (number, address) in facts.members.iter().chain(&restore.members) {
        if *number == own.number || absent.iter().any(|known| known.number == *number) {
            continue;
        }
        let goes_first = *number < own.number && restore.members.iter().any(|(listed, _)| listed == number);
        // The member may have another address now than at the restore.
        let peer = facts
            .peers()
            .find(|peer| peer.place() == address || peer.number == *number && facts.concerns(peer));
        let obstacle = match peer {
            None if goes_first || restore.is_contested => Obstacle::Silent,
            Some(peer) if premature::counts_as_empty(peer, own) => continue,
            Some(peer @ Report { cluster: Some(cluster), .. })
                if !peer.info.is_restoring && (restore.is_contested || peer.source() == own.source()) =>
            {
                Obstacle::Data(*cluster)
            }
            _ => continue,
        };
        absent.push(Absent { number: *number, address: address.clone(), obstacle });
    }
    absent
}

/// Time for the answers of members that need not be waited for.
const PATIENCE: Duration = Duration::from_secs(2);
