//! Notices of a node that has data but is no member. The cluster does not tell a node that it was removed: the node only
//! hears no leader any more, so it asks the other members.

use raft_node::status::{Phase, Status};

use super::advice::{Advice, Notice};
use super::notice::for_silence;
use super::setup::StartupConfig;
use crate::server::Server;

/// Returns the notice of a node without a leader or a vote, and tells the HTTP port whether it was removed. `before` is the last
/// notice.
pub(super) async fn notice(
    startup: &StartupConfig,
    server: &Server,
    before: Option<&Notice>,
) -> Option<Notice> {
    // Such a node names no leader, but advice about the quorum would mislead.
    if server.node().condition().stalled_for.is_some() {
        return None;
    }
    let own = server.node().status();
    if own.is_ready() || !matches!(own.phase, Phase::Running | Phase::OldCopy { .. }) {
        server.tell_removed(false);
        // Such a node repeats its request by itself.
        let is_rejoining = startup.server.size.is_none() && startup.replaces_lost();
        return unfinished_replacement(server, &own).filter(|_| !is_rejoining);
    }
    let others = own.members.iter().filter(|member| member.id != own.id);
    // A new node learns the members with the state, whose transfer may take minutes.
    let awaits_state = own.members.is_empty();
    let mut members =
        if awaits_state { startup.server.others() } else { others.map(|it| it.address.clone()).collect() };
    // During a replacement, two members have one address.
    members.retain(|address| address != startup.server.node.address());
    members.sort_unstable();
    members.dedup();
    let cause = match &own.phase {
        Phase::OldCopy { missing } if !missing.is_empty() => {
            format!("this node does not serve: {}", own.phase)
        }
        _ => "this node has no leader that a quorum follows".to_owned(),
    };
    let no_quorum = Notice { cause, advice: for_silence(server, members.clone()) };
    // An election is over by the next look, and a removal lasts until there is a leader again.
    match before {
        None => return Some(no_quorum),
        Some(removed) if removed.cause == REMOVED => return Some(removed.clone()),
        Some(_) => {}
    }

    let mut addresses = [members, startup.server.others()].concat();
    addresses.sort_unstable();
    addresses.dedup();
    if awaits_state {
        addresses.extend(startup.unlisted());
    }
    let Some((socket, leader)) = startup.contact(&addresses).ok()?.leader(own.cluster?, &addresses).await
    else {
        return Some(no_quorum);
    };
    if leader.members.iter().any(|member| (member.id, member.incarnation) == (own.id, own.incarnation)) {
        return match own.phase {
            _ if awaits_state => None,
            Phase::OldCopy { .. } => Some(no_quorum),
            _ => Some(Notice { cause: UNREACHED.to_owned(), advice: Advice::Reconnect(socket.to_string()) }),
        };
    }

    if awaits_state && let Some(notice) = replacement_before_seat(startup, &leader) {
        return Some(notice);
    }

    server.tell_removed(true);
    let members = leader.members.into_iter().map(|member| member.address).collect();
    let advice =
        if startup.server.size.is_some() { Advice::Resize(members) } else { Advice::TakeBack(members) };
    Some(Notice { cause: REMOVED.to_owned(), advice })
}

/// Returns the notice of a node whose replacement gave it an id, and ended before it became a learner. `member add` finishes
/// that, but a cluster with a size is advised to `resize`, which does nothing while the lost voter is counted.
fn replacement_before_seat(
    startup: &StartupConfig,
    leader: &kv_client_protocol::api::Status,
) -> Option<Notice> {
    startup.server.size.as_ref()?;
    let node = &startup.server.node;
    let (_, address) = node.members.iter().find(|(id, _)| *id == node.id)?;
    let voters = leader.members.iter().filter(|member| member.voter);
    let id = voters.clone().find(|member| member.address == *address)?.id;

    let members = voters.filter(|member| member.id != id).map(|member| member.address.clone()).collect();
    let cause = format!("this node has no data, and its replacement of node {id} is unfinished");
    Some(Notice { cause, advice: Advice::FinishReplacing { id, members } })
}

fn unfinished_replacement(server: &Server, own: &Status) -> Option<Notice> {
    let seat = own.members.iter().find(|member| member.id == own.id && !member.voter && own.is_ready())?;
    let voters = own.members.iter().filter(|member| member.voter);
    let roster = server.node().roster();
    let registered = roster.members.iter().find(|member| member.successor == Some(own.id));
    let at_own_address =
        || voters.clone().find(|member| member.address == seat.address).map(|member| member.id);
    let id = registered.and_then(|member| member.node).or_else(at_own_address)?;

    let members = voters.filter(|member| member.id != id).map(|member| member.address.clone()).collect();
    let cause = format!("this node has the data, but has not yet replaced node {id}");
    Some(Notice { cause, advice: Advice::FinishReplacing { id, members } })
}

const UNREACHED: &str = "the cluster has a quorum, but its leader does not reach this node";
const REMOVED: &str = "this node was removed from the cluster, and serves nothing";
