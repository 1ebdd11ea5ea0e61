//! Records about the other members: the log positions that they have acknowledged, and their addresses.
//!
//! A leader sends its records to the other members. A member with an older copy of its data is therefore
//! detected, whichever node is the leader. The leader also writes the new address of a member that has moved
//! to the replicated membership, from which clients get their addresses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, ServerState};

use crate::bootstrap::introduction::Introduction;
use crate::consensus::old_copy::MemberRecords;
use crate::lifecycle::{Lifecycle, Running};
use crate::plant;
use crate::requests::membership::is_half_changed;
use crate::state::any_machine::AnyEngine;
use crate::state::registry::address_in;
use crate::types::Member;

/// Keeps the records up to date until the node stops.
pub(crate) async fn keep(lifecycle: Arc<Lifecycle>, running: Running) {
    let mut sent = MemberRecords::default();
    while lifecycle.pause_for_state(INTERVAL).await {
        let (members, leads) = {
            let metrics = running.metrics.borrow_watched();
            let members = metrics.membership_config.nodes().map(|(id, member)| (*id, member.clone()));
            (members.collect::<BTreeMap<_, _>>(), metrics.state == ServerState::Leader)
        };
        let mut memory = lifecycle.memory();
        memory.retain(|incarnation| members.values().any(|it| it.incarnation == incarnation));
        if let Err(error) = lifecycle.contacts.save(&*lifecycle.disk.store, memory) {
            tracing::warn!(%error, "what is known of the other members was not written");
        }
        if leads {
            let memory = lifecycle.memory();
            // The other members detect whether this node is still at its address in the membership.
            let has_moved = members
                .get(&running.name.id)
                .zip(lifecycle.given_address())
                .is_some_and(|(own, given)| own.address != given);
            if memory != sent || has_moved {
                tell(&lifecycle, &running, &members).await;
                sent = memory;
            }
        }
        let moved = moved(&lifecycle, &running, &members).await;
        if leads && !moved.is_empty() && !is_half_changed(&running) {
            write_addresses(&lifecycle, &running, moved).await;
        }
    }
}

async fn tell(lifecycle: &Arc<Lifecycle>, running: &Running, members: &BTreeMap<u64, Member>) {
    let others = members.iter().filter(|(id, _)| **id != running.name.id);
    let addresses = others.map(|(_, it)| running.network.addresses.of(it.incarnation, &it.address));
    let deadline = lifecycle.runtime.now() + ANSWER_TIMEOUT;
    join_all(addresses.map(|address| async move { lifecycle.meet_at(&address, deadline).await })).await;
}

/// Returns the members that no longer answer at their address in the membership, with their new addresses.
async fn moved(
    lifecycle: &Arc<Lifecycle>,
    running: &Running,
    members: &BTreeMap<u64, Member>,
) -> BTreeMap<u64, Member> {
    let addresses = &running.network.addresses;
    let mut moved = BTreeMap::new();
    for (incarnation, found) in addresses.all() {
        let member = members.iter().find(|(_, member)| member.incarnation == incarnation);
        let Some((id, written)) = member else {
            addresses.forget(incarnation);
            continue;
        };
        if written.address == found.address {
            // Clients created before the membership changed still use the old address. If the member moves
            // again, it is searched for again.
            addresses.confirm(incarnation);
            continue;
        }
        let deadline = lifecycle.runtime.now() + ANSWER_TIMEOUT;
        let own = lifecycle.introduction(None);
        let ask = |address| running.network.hello_anew(address, &own, deadline);
        let (there, here) = join(ask(&written.address), ask(&found.address)).await;
        let is_member = |other: &Introduction| other.name.incarnation == incarnation;
        // An operator may name a new address while the old one still works.
        let is_ordered = is_ordered(&lifecycle.engine, *id, &found.address);
        if there.as_ref().is_some_and(is_member) && !is_ordered
            || here.as_ref().is_some_and(|it| !is_member(it))
        {
            addresses.forget(incarnation);
            continue;
        }
        let is_named = match here {
            Some(other) => is_ordered || is_address_of(&other, &found.address),
            // Behind NAT, a node may not reach itself. Another member has reached it.
            None => *id == running.name.id && found.is_only,
        };
        if !is_named {
            continue;
        }
        addresses.seen_only_at(incarnation, found.address.clone());
        moved.insert(*id, Member { incarnation, address: found.address });
    }
    moved
}

/// Returns whether an operator has set `address` as a peer URL of the member to which a node belongs.
fn is_ordered(engine: &AnyEngine, node: u64, address: &str) -> bool {
    let (_, _, registry) = engine.members();
    registry.of_node(node).is_some_and(|member| member.peer_urls.iter().any(|url| address_in(url) == address))
}

/// Returns whether the node that has answered at `address` has it in its settings. While host names are outdated, it
/// may also answer under the name of another member.
fn is_address_of(other: &Introduction, address: &str) -> bool {
    other.address.as_ref().is_some_and(|own| own == address || plant::ADDRESS_BY_GUESS.is_planted())
}

async fn write_addresses(lifecycle: &Lifecycle, running: &Running, moved: BTreeMap<u64, Member>) {
    let Ok(_changed) = lifecycle.changed.try_lock() else { return };
    let listed = format!("{:?}", moved.iter().map(|(id, member)| (id, &member.address)).collect::<Vec<_>>());
    let change = running.call(running.raft.change_membership(ChangeMembers::SetNodes(moved), true));
    match lifecycle.runtime.timeout(WRITE_TIMEOUT, change).await {
        Ok(Ok(_)) => tracing::info!(members = listed, "members have new addresses"),
        // The next check tries again if necessary.
        Ok(Err(error)) => tracing::debug!(%error, "new addresses are not written yet"),
        Err(_) => tracing::debug!("new addresses are not written yet"),
    }
}

/// Time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the answer of a member.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for the change of the membership.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
