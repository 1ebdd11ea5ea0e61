//! Notices of a node that has data but no place. The cluster does not tell a node that it was removed: the node only
//! hears no leader any more, so it asks the other members.

use raft_node::status::Phase;

use super::advice::{Advice, Notice};
use super::setup::Life;
use crate::server::Server;

/// Returns the notice of a node without a leader, and tells the HTTP port whether it was removed. `before` is the last
/// notice.
pub(super) async fn notice(life: &Life, server: &Server, before: Option<&Notice>) -> Option<Notice> {
    let own = server.node().status();
    if own.is_ready() || !matches!(own.phase, Phase::Running | Phase::OldCopy { .. }) {
        server.tell_removed(false);
        return None;
    }
    let others = own.members.iter().filter(|member| member.id != own.id);
    let members: Vec<String> = others.map(|member| member.address.clone()).collect();
    let cause = match &own.phase {
        Phase::OldCopy { missing } if !missing.is_empty() => {
            format!("this node does not serve: {}", own.phase)
        }
        _ => "this node has no leader that a quorum follows".to_owned(),
    };
    let no_quorum = Notice { cause, advice: Advice::RegainQuorum(members.clone()) };
    // An election is over by the next look, and a removal lasts until there is a leader again.
    match before {
        None => return Some(no_quorum),
        Some(removed) if removed.cause == REMOVED => return Some(removed.clone()),
        Some(_) => {}
    }

    let mut addresses = [members, life.others()].concat();
    addresses.sort_unstable();
    addresses.dedup();
    let Some((_, leader)) = life.contact(&addresses).ok()?.leader(own.cluster?, &addresses).await else {
        return Some(no_quorum);
    };
    if leader.members.iter().any(|member| (member.id, member.incarnation) == (own.id, own.incarnation)) {
        return Some(no_quorum);
    }

    server.tell_removed(true);
    let members = leader.members.into_iter().map(|member| member.address).collect();
    let advice = if life.size.is_some() { Advice::Resize(members) } else { Advice::TakeBack(members) };
    Some(Notice { cause: REMOVED.to_owned(), advice })
}

const REMOVED: &str = "this node was removed from the cluster, and serves nothing";
