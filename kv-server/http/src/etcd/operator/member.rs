//! Changes of the members.
//!
//! As in etcd, a member may be added before its node runs. Unlike there, it has no vote until it has caught up.

mod fault;

use std::time::Duration;

use kv_client::api::{Roster, RosterChange, RosterMember, peer_address};
use kv_server_node::types::MemberError;

pub(crate) use self::fault::of_change;
use super::cluster;
use crate::etcd::call::short_id;
use crate::etcd::message::{
    Empty, MemberAddRequest, MemberAddResponse, MemberListResponse, MemberRequest, MemberUpdateRequest,
};
use crate::etcd::wire::fault::Fault;
use crate::request::gateway::Gateway;

/// Adds a member. If its node already runs, the answer waits a few seconds for it to join.
pub(crate) async fn add(gateway: &Gateway, request: MemberAddRequest) -> Result<MemberAddResponse, Fault> {
    let MemberAddRequest { peer_urls, is_learner } = request;
    let address = first_address(&peer_urls)?;
    let id = change(gateway, RosterChange::Add { peer_urls, learner: is_learner }).await?;
    await_running_node(gateway, id, &address).await;
    let roster = gateway.node.roster().await?;
    // A node that has lost its leader in the meantime may not know the member yet.
    let is_added = |member: &&RosterMember| {
        member.peer_urls.iter().any(|url| peer_address(url).is_ok_and(|other| other == address))
    };
    let id = short_id(roster.members.iter().find(is_added).ok_or_else(fault::unknown)?.id.into());
    let MemberListResponse { header, members } = cluster::list(gateway, roster).await?;
    let member = members.iter().find(|member| member.id == id).cloned();
    Ok(MemberAddResponse { header, member, members })
}

/// Removes a member.
pub(crate) async fn remove(
    gateway: &Gateway,
    MemberRequest { id }: MemberRequest,
) -> Result<MemberListResponse, Fault> {
    let mut roster = confirmed_roster(gateway).await?;
    let id = find(&roster, id)?.id;
    change(gateway, RosterChange::Remove { id }).await?;
    await_removal(gateway, id).await?;
    roster.members.retain(|member| member.id != id);
    cluster::list(gateway, roster).await
}

/// Sets the peer URLs of a member.
pub(crate) async fn update(
    gateway: &Gateway,
    MemberUpdateRequest { id, peer_urls }: MemberUpdateRequest,
) -> Result<MemberListResponse, Fault> {
    first_address(&peer_urls)?;
    let id = find(&confirmed_roster(gateway).await?, id)?.id;
    change(gateway, RosterChange::Update { id, peer_urls }).await?;
    cluster::members(gateway, Empty {}).await
}

/// Gives a vote to a learner that has caught up.
pub(crate) async fn promote(
    gateway: &Gateway,
    MemberRequest { id }: MemberRequest,
) -> Result<MemberListResponse, Fault> {
    let id = find(&confirmed_roster(gateway).await?, id)?.id;
    change(gateway, RosterChange::Promote { id }).await?;
    cluster::members(gateway, Empty {}).await
}

/// Returns the members as a quorum knows them. Tools take "member not found" for a removal that is done, so it must not come
/// from a node that is cut off.
pub(super) async fn confirmed_roster(gateway: &Gateway) -> Result<Roster, Fault> {
    gateway.node.catch_up().await?;
    Ok(gateway.node.roster().await?)
}

/// Changes the roster, and returns the id of the member.
async fn change(gateway: &Gateway, change: RosterChange) -> Result<u64, Fault> {
    match gateway.node.change_roster(gateway.writer(), change).await {
        Ok(Ok(changed)) => Ok(changed.id),
        Ok(Err(reason)) => Err(fault::of_roster(reason)),
        Err(error) => Err(of_change(MemberError::Request(error))),
    }
}

/// Waits until the member `id` has the role that it was added for, if an empty node already answers at `address`.
/// Scripts that start the node first use it as soon as they have the answer.
async fn await_running_node(gateway: &Gateway, id: u64, address: &str) {
    let probe = gateway.runtime.timeout(PROBE_TIME_MAX, gateway.node.member(address.to_owned()));
    if !matches!(probe.await, Ok(Ok(_))) {
        return;
    }
    let joined = async {
        let is_joining = |member: &RosterMember| !member.voter && (member.node.is_none() || !member.learner);
        while gateway.node.roster().await.is_ok_and(|roster| roster.get(id).is_some_and(is_joining)) {
            gateway.runtime.sleep(LEARNED_INTERVAL).await;
        }
    };
    // The member is added in any case, so half of the caller's time is left for the answer.
    let patience = gateway.write_time().map_or(ADDED_TIME_MAX, |left| ADDED_TIME_MAX.min(left / 2));
    let _ = gateway.runtime.timeout(patience, joined).await;
}

/// Waits until this node knows that the member `id` is removed, so that the next request does not find it. The wait is
/// short, because a node is never told of its own removal.
async fn await_removal(gateway: &Gateway, id: u64) -> Result<(), Fault> {
    let learned = async {
        while gateway.status().await?.members.iter().any(|node| gateway.node.member_id(node.id) == id) {
            gateway.runtime.sleep(LEARNED_INTERVAL).await;
        }
        Ok(())
    };
    // A call of gRPC that has reached its deadline is answered at once.
    let is_due = gateway.deadline.is_some() && gateway.write_time().is_none();
    let patience = if is_due { LEARNED_INTERVAL } else { LEARNED_TIME_MAX };
    gateway.runtime.timeout(patience, learned).await.unwrap_or(Ok(()))
}

fn find(roster: &Roster, id: u64) -> Result<&RosterMember, Fault> {
    roster.members.iter().find(|member| short_id(member.id.into()) == id).ok_or_else(fault::not_found)
}

/// Checks the peer URLs of a member, and returns the address in the first one.
fn first_address(urls: &[String]) -> Result<String, Fault> {
    let addresses: Result<Vec<String>, String> = urls.iter().map(|url| peer_address(url)).collect();
    addresses.ok().and_then(|addresses| addresses.into_iter().next()).ok_or_else(fault::invalid_urls)
}

/// Time in which a node that runs answers.
const PROBE_TIME_MAX: Duration = Duration::from_millis(100);
/// Time in which a new member becomes a voter before the answer. `etcdctl` waits for 5 s.
const ADDED_TIME_MAX: Duration = Duration::from_secs(4);
/// Time in which a node learns of a change.
const LEARNED_TIME_MAX: Duration = Duration::from_millis(500);
/// Time between two checks whether it has.
const LEARNED_INTERVAL: Duration = Duration::from_millis(20);
