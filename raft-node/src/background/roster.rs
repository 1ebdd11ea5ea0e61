//! Tasks that make the cluster match its roster. Each node publishes its profile. The leader takes in the nodes of
//! registered members, gives them their votes, and follows them to their new peer URLs.
//!
//! The leader decides each step from the applied state alone, so the next leader continues where it stopped.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rpc_core::endpoint::Lane;
use rpc_core::rpc::retry::Backoff;

use crate::lifecycle::{Lifecycle, Running};
use crate::network::messages::Publish;
use crate::network::method;
use crate::outcome::{ChangeError, RosterError};
use crate::requests::membership::{Work, acknowledging};
use crate::requests::roster::{is_published, own_profile, publish_here};
use crate::state::registry::{Registration, address_in};
use crate::types::StoredMembership;

/// Sends this node's profile to the leader whenever the state lacks it, until the node stops.
pub(super) async fn publish(lifecycle: Arc<Lifecycle>, running: Running) {
    let mut pauses = Backoff::new(PUBLISH_PAUSE_MIN, INTERVAL);
    let mut pause = pauses.exact();
    while lifecycle.pause_for_state(pause).await {
        pause = pauses.exact();
        let Some(profile) = own_profile(&lifecycle, &running) else {
            // A program sets the profile right after the start, or never.
            if pause >= INTERVAL {
                pause = IDLE_PAUSE;
            }
            continue;
        };
        // An outdated state may have other URLs than the ones to keep.
        if lifecycle.settings.is_address_guessed && !lifecycle.hears_leader() {
            continue;
        }
        if is_published(&lifecycle.config, &lifecycle.engine, &running, &profile) {
            pause = IDLE_PAUSE;
            continue;
        }
        let number = lifecycle.config.id;
        let deadline = lifecycle.runtime.now() + STEP_TIMEOUT;
        let published: Result<(), RosterError> = if running.leads() {
            publish_here(&lifecycle, running.name.id, number, profile, deadline).await
        } else if let Some(leader) = running.leader().filter(|_| lifecycle.is_led()) {
            let request = Publish { number, profile };
            let answer =
                running.network.call(&leader, method::PUBLISH, Lane::Control, deadline, request).await;
            answer.unwrap_or_else(|error| Err(ChangeError::Unfinished { step: error.to_string() }.into()))
        } else {
            continue;
        };
        match published {
            Ok(()) => {}
            Err(RosterError::Invalid { reason }) => {
                tracing::warn!(reason, "the name and the URLs of this node are not published");
                lifecycle.pause(REFUSED_PAUSE).await;
            }
            Err(error) => tracing::debug!(%error, "the name and the URLs of this node are not published yet"),
        }
    }
}

/// Takes the next step for each registered member while this node is the leader, until the node stops.
pub(super) async fn pursue(lifecycle: Arc<Lifecycle>) {
    // Each problem is logged once, although it is found again in every round.
    let mut logged = Vec::new();
    while lifecycle.pause_for_state(INTERVAL).await {
        let Ok(work) = Work::of_leader(&lifecycle) else { continue };
        let (_, membership, registry) = lifecycle.engine.members();
        let steps = registry.members.iter().map(|member| async {
            let step = lifecycle.runtime.timeout(STEP_TIMEOUT, step(&work, member, &membership)).await;
            Some((member.id, step.ok()?.err()?))
        });
        let problems: Vec<(u64, ChangeError)> = join_all(steps).await.into_iter().flatten().collect();
        for (member, error) in problems.iter().filter(|problem| !logged.contains(*problem)) {
            tracing::warn!(member, %error, "a member that was added cannot join yet");
        }
        logged = problems;
        if !logged.is_empty() {
            // Each attempt adds entries to the log.
            lifecycle.pause(RETRY_PAUSE).await;
        }
    }
}

async fn step(work: &Work, member: &Registration, membership: &StoredMembership) -> Result<(), ChangeError> {
    let Work { lifecycle, running } = work;
    let Some((node, listed)) = member.node.and_then(|node| Some((node, membership.get_node(&node)?))) else {
        return take_in(work, member).await;
    };
    if member.successor.is_some() {
        // The replacement is up to its requester.
        return Ok(());
    }
    let is_voter = membership.voter_ids().any(|voter| voter == node);
    if !is_voter
        && !member.learner
        && acknowledging(running, lifecycle.config.timers.election_max).contains(&node)
        && work.give_vote(node).await?
    {
        tracing::info!(member = member.id, "a member has caught up, and votes now");
    }
    if member.peer_urls.is_empty() || member.peer_urls.iter().any(|url| address_in(url) == listed.address) {
        return Ok(());
    }
    // An operator has updated the URLs. The address changes only to one that works, so a mistake costs no quorum.
    let introduction = lifecycle.introduction(None);
    for address in member.peer_urls.iter().map(|url| address_in(url)) {
        let deadline = lifecycle.runtime.now() + running.network.answer_timeout();
        let there = running.network.hello_anew(address, &introduction, deadline).await;
        if there.is_some_and(|other| other.name.incarnation == listed.incarnation) {
            running.network.addresses.seen_only_at(listed.incarnation, address.to_owned());
            break;
        }
    }
    Ok(())
}

/// Makes the node of an unstarted member a learner, if it answers.
async fn take_in(work: &Work, member: &Registration) -> Result<(), ChangeError> {
    let Work { lifecycle, running } = work;
    let introduction = lifecycle.introduction(None);
    for address in member.addresses() {
        // Other changes must not wait for a node that may never start.
        let deadline = lifecycle.runtime.now() + running.network.answer_timeout();
        if running.network.hello_newcomer(address, &introduction, deadline).await.is_ok() {
            work.take_in_registered(member.id, address, lifecycle.runtime.now() + STEP_TIMEOUT).await?;
            tracing::info!(member = member.id, address, "a member that was added has started");
            break;
        }
    }
    Ok(())
}

/// Time between two checks.
const INTERVAL: Duration = Duration::from_millis(250);
/// First pause before a node publishes its profile. It doubles up to [`INTERVAL`].
const PUBLISH_PAUSE_MIN: Duration = Duration::from_millis(5);
/// Pause while there is nothing to publish, so that an idle node seldom wakes.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
/// Additional pause after a step has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Pause after the leader has refused a profile.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// Timeout of one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
