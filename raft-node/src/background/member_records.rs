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

use crate::consensus::old_copy::MemberRecords;
use crate::lifecycle::{Lifecycle, Running};
use crate::requests::membership::is_half_changed;
use crate::types::Member;

/// Keeps the records up to date until the node stops.
pub(crate) async fn keep(life: Arc<Lifecycle>, running: Running) {
    let mut sent = MemberRecords::default();
    while life.pause(INTERVAL).await {
        let (members, leads) = {
            let metrics = running.metrics.borrow_watched();
            let members = metrics.membership_config.nodes().map(|(id, member)| (*id, member.clone()));
            (members.collect::<BTreeMap<_, _>>(), metrics.state == ServerState::Leader)
        };
        let mut memory = life.memory();
        memory.retain(|incarnation| members.values().any(|it| it.incarnation == incarnation));
        if let Err(error) = life.contacts.save(&*life.disk.store, memory) {
            tracing::warn!(%error, "what is known of the other members was not written");
        }
        if leads {
            let memory = life.memory();
            // The other members detect whether this node is still at its address in the membership.
            let has_moved =
                members.get(&running.name.id).is_some_and(|own| own.address != life.config.address());
            if memory != sent || has_moved {
                tell(&life, &running, &members).await;
                sent = memory;
            }
        }
        let moved = moved(&life, &running, &members).await;
        if leads && !moved.is_empty() && !is_half_changed(&running) {
            write_addresses(&life, &running, moved).await;
        }
    }
}

async fn tell(life: &Arc<Lifecycle>, running: &Running, members: &BTreeMap<u64, Member>) {
    let others = members.iter().filter(|(id, _)| **id != running.name.id);
    let addresses = others.map(|(_, it)| running.network.addresses.of(it.incarnation, &it.address));
    let deadline = life.runtime.now() + ANSWER_TIMEOUT;
    join_all(addresses.map(|address| async move { life.meet_at(&address, deadline).await })).await;
}

/// Returns the members that no longer answer at their address in the membership, with their new addresses.
async fn moved(
    life: &Arc<Lifecycle>,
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
        if !found.is_only {
            let deadline = life.runtime.now() + ANSWER_TIMEOUT;
            // Outdated names would exchange members that still have theirs.
            let own = life.introduction(None);
            let is_at = |address| running.network.is_at(address, incarnation, &own, deadline);
            let (is_there, is_here) = join(is_at(&written.address), is_at(&found.address)).await;
            if is_there == Some(true) || is_here == Some(false) {
                addresses.forget(incarnation);
                continue;
            }
            if is_here.is_none() {
                continue;
            }
            addresses.seen_only_at(incarnation, found.address.clone());
        }
        moved.insert(*id, Member { incarnation, address: found.address });
    }
    moved
}

async fn write_addresses(life: &Lifecycle, running: &Running, moved: BTreeMap<u64, Member>) {
    let Ok(_changed) = life.changed.try_lock() else { return };
    let listed = format!("{:?}", moved.iter().map(|(id, member)| (id, &member.address)).collect::<Vec<_>>());
    let change = running.call(running.raft.change_membership(ChangeMembers::SetNodes(moved), true));
    match life.runtime.timeout(WRITE_TIMEOUT, change).await {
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
