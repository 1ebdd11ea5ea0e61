//! Requests about the roster: its present state, changes by operators, and the profiles of nodes.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use raft_types::{MemberChange, Profile, Roster, RosterChange, RosterMember};
use rpc_core::endpoint::Lane;
use rpc_core::rpc::retry::Attempts;
use rpc_core::runtime::Instant;

use crate::config::{CONFIGURED_ID_MAX, NodeConfig};
use crate::lifecycle::{Lifecycle, Running};
use crate::network::method;
use crate::outcome::{ChangeError, NodeRefusal, RosterError};
use crate::plant;
use crate::requests::leader::{ROUTE_BACKOFF, Route, answer_by, await_leader};
use crate::requests::membership::{self, Work, unless_deposed};
use crate::requests::proposals::Proposals;
use crate::requests::registration::{Draft, edit};
use crate::state::any_machine::AnyEngine;
use crate::state::registry::{self, Registration, address_in};

/// Returns the members as far as this node has applied the log.
pub(crate) fn roster(lifecycle: &Lifecycle) -> Roster {
    let (_, mut membership, registry) = lifecycle.engine.members();
    let mut members = registry.members;
    if let Some(running) = lifecycle.running() {
        if membership.nodes().next().is_none() {
            // The node has applied nothing yet.
            membership = (*running.metrics.borrow_watched().membership_config).clone();
        }
        // The node knows its own profile before the log has it.
        let mut draft = Draft { members, membership };
        if let Some((profile, own)) = own_profile(lifecycle, running).zip(draft.of_node(running.name.id)) {
            own.publish(lifecycle.config.id, profile.into());
        }
        Draft { members, membership } = draft;
    }
    registry::roster(&membership, &members, &lifecycle.config.members)
}

/// Makes a change on the leader, which may be another node, and returns the id of the member. If there is no leader,
/// or the leader stops before it has answered, waits for the next one.
pub(crate) async fn change(
    lifecycle: &Arc<Lifecycle>,
    proposals: &Proposals,
    change: RosterChange,
    deadline: Instant,
) -> Result<u64, RosterError> {
    let deadline = answer_by(lifecycle.runtime.now(), deadline);
    let before = roster(lifecycle);
    let mut attempts = Attempts::new(deadline, ROUTE_BACKOFF);
    let (mut unfinished, mut is_repeated) = (None, false);
    loop {
        let answer = match proposals.route().map_err(ChangeError::Refused)? {
            Route::Here(_) => change_here(lifecycle, change.clone(), deadline).await,
            Route::There(running, leader) => {
                let call = running.network.call(&leader, method::ROSTER, Lane::Normal, deadline, &change);
                unless_deposed(lifecycle, running, &leader, call)
                    .await
                    .unwrap_or_else(|error| Err(error.into()))
            }
            Route::Nowhere(refusal) => Err(ChangeError::Refused(refusal).into()),
        };
        let error = match answer {
            Err(error @ RosterError::Change(ChangeError::Unfinished { .. })) => {
                unfinished = Some(error.clone());
                error
            }
            Err(
                error @ RosterError::Change(ChangeError::Refused(
                    NodeRefusal::NotLeader { .. } | NodeRefusal::LeaseExpired | NodeRefusal::NotMember,
                )),
            ) => error,
            Err(error) if is_repeated => return made_before(&change, &error, &before).ok_or(error),
            answer => return answer,
        };
        if !attempts.has_time(lifecycle.runtime.now()) {
            return Err(unfinished.unwrap_or(error));
        }
        is_repeated = true;
        await_leader(lifecycle, &mut attempts, deadline).await;
    }
}

/// Returns the id of the member if `error` only shows that an earlier attempt, whose answer was lost, made the change.
fn made_before(change: &RosterChange, error: &RosterError, before: &Roster) -> Option<u64> {
    match (change, error) {
        (RosterChange::Add { .. }, RosterError::Change(ChangeError::AlreadyMember { id })) => {
            before.get(*id).is_none().then_some(*id)
        }
        (RosterChange::Remove { id }, RosterError::Change(ChangeError::UnknownMember { .. })) => {
            before.get(*id).map(|member| member.id)
        }
        (RosterChange::Promote { id }, RosterError::NotLearner { .. }) => {
            before.get(*id).filter(|member| !member.voter).map(|member| member.id)
        }
        _ => None,
    }
}

/// Makes a change if this node is the leader.
pub(crate) async fn change_here(
    lifecycle: &Arc<Lifecycle>,
    change: RosterChange,
    deadline: Instant,
) -> Result<u64, RosterError> {
    let work = Work::of_leader(lifecycle)?;
    let deadline = answer_by(lifecycle.runtime.now(), deadline);
    let changed = async {
        // After this entry, the state has every change that was answered before.
        let index = work.commit_blank().await?;
        match change {
            // The index of a committed entry is unique in a cluster, and so is the id.
            RosterChange::Add { peer_urls, learner } => {
                add(&work, CONFIGURED_ID_MAX + 1 + index, peer_urls, learner, deadline).await
            }
            RosterChange::Update { id, peer_urls } => update(&work, id, peer_urls, deadline).await,
            RosterChange::Promote { id } => promote(&work, id).await,
            RosterChange::Remove { id } => remove(&work, id, deadline).await,
            _ => Err(RosterError::Invalid { reason: "the leader does not know this change".to_owned() }),
        }
    };
    let unfinished = |_| Err(ChangeError::Unfinished { step: "changing the members".to_owned() }.into());
    lifecycle.runtime.timeout_at(deadline, changed).await.unwrap_or_else(unfinished)
}

async fn add(
    work: &Work,
    id: u64,
    peer_urls: Vec<String>,
    learner: bool,
    deadline: Instant,
) -> Result<u64, RosterError> {
    edit(&work.lifecycle, &work.running, deadline, |draft| {
        let address = check_peer_urls(draft, id, &peer_urls)?;
        let peer_urls = peer_urls.clone();
        draft.members.push(Registration { id, address, peer_urls, learner, ..Registration::default() });
        Ok(id)
    })
    .await
}

async fn update(work: &Work, id: u64, peer_urls: Vec<String>, deadline: Instant) -> Result<u64, RosterError> {
    edit(&work.lifecycle, &work.running, deadline, |draft| {
        draft.of_member(id).ok_or(ChangeError::UnknownMember { id })?;
        let address = check_peer_urls(draft, id, &peer_urls)?;
        if let Some(member) = draft.of_member(id) {
            member.address = address;
            member.peer_urls.clone_from(&peer_urls);
        }
        Ok(id)
    })
    .await
}

/// Checks that member `id` may have these URLs, and returns the address in the first one.
fn check_peer_urls(draft: &Draft, id: u64, urls: &[String]) -> Result<String, RosterError> {
    let invalid = |reason: String| Err(RosterError::Invalid { reason });
    let Some(first) = urls.first() else { return invalid("a member needs a peer URL".to_owned()) };
    if urls.iter().map(String::len).sum::<usize>() > Profile::URLS_SIZE_MAX {
        return invalid(format!("the peer URLs exceed {} bytes", Profile::URLS_SIZE_MAX));
    }
    let roster = draft.roster();
    for address in urls.iter().map(|url| address_in(url)) {
        let has_it = |other: &&RosterMember| {
            other.address == address || other.peer_urls.iter().any(|url| address_in(url) == address)
        };
        if let Some(other) = roster.members.iter().filter(|other| other.id != id).find(has_it) {
            return Err(ChangeError::AlreadyMember { id: other.id }.into());
        }
    }
    Ok(address_in(first).to_owned())
}

async fn promote(work: &Work, id: u64) -> Result<u64, RosterError> {
    let member = member(&work.lifecycle, id)?;
    if member.voter {
        return Err(RosterError::NotLearner { id });
    }
    match member.node {
        Some(node) if work.give_vote(node).await? => Ok(id),
        _ => Err(RosterError::NotInSync { id }),
    }
}

async fn remove(work: &Work, id: u64, deadline: Instant) -> Result<u64, RosterError> {
    let nodes = {
        // While this is locked, no node enters the membership.
        let _changed = work.lifecycle.changed.lock().await;
        let member = member(&work.lifecycle, id)?;
        if member.node.is_none() {
            edit(&work.lifecycle, &work.running, deadline, |draft| {
                draft.members.retain(|member| member.id != id);
                Ok(())
            })
            .await?;
        }
        [member.successor, member.node]
    };
    for node in nodes.into_iter().flatten() {
        membership::change_here(&work.lifecycle, MemberChange::Remove { id: node }, deadline).await?;
    }
    Ok(id)
}

fn member(lifecycle: &Lifecycle, id: u64) -> Result<RosterMember, ChangeError> {
    roster(lifecycle).get(id).cloned().ok_or(ChangeError::UnknownMember { id })
}

/// Returns the profile that this node publishes. A node that was not given its address keeps its stored peer URLs.
pub(crate) fn own_profile(lifecycle: &Lifecycle, running: &Running) -> Option<Profile> {
    let mut profile = lifecycle.options.profile.get()?.clone();
    if lifecycle.settings.is_address_guessed && !plant::DEFAULT_PUBLISHED.is_planted() {
        let (_, _, registry) = lifecycle.engine.members();
        if let Some(stored) = registry.of_node(running.name.id).and_then(|own| own.published.as_ref()) {
            profile.peer_urls.clone_from(&stored.peer_urls);
        }
    }
    Some(profile)
}

/// Returns whether the applied state has this node's profile.
pub(crate) fn is_published(
    config: &NodeConfig,
    engine: &AnyEngine,
    running: &Running,
    profile: &Profile,
) -> bool {
    let (_, _, registry) = engine.members();
    registry
        .of_node(running.name.id)
        .is_some_and(|own| own.number == Some(config.id) && own.published == Some(profile.clone().into()))
}

/// Records the number and the profile of a node, if this node is the leader.
pub(crate) async fn publish_here(
    lifecycle: &Arc<Lifecycle>,
    node: u64,
    number: u64,
    profile: Profile,
    deadline: Instant,
) -> Result<(), RosterError> {
    let work = Work::of_leader(lifecycle)?;
    edit(lifecycle, &work.running, deadline, |draft| {
        // A registration would get a node its vote, although it may be in the middle of a replacement.
        let is_known = draft.members.iter().any(|member| member.has(node))
            || draft.membership.voter_ids().any(|voter| voter == node);
        let member = if is_known { draft.of_node(node) } else { None };
        member.ok_or(ChangeError::UnknownMember { id: node })?.publish(number, profile.clone().into());
        Ok(())
    })
    .await
}
