//! The way to the leader, for every request that only the leader can serve. Each kind of request has its own rule for
//! what may be repeated.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ForwardReason, ForwardToLeader};
use rpc_core::rpc::retry::{Attempts, Backoff};
use rpc_core::runtime::Instant;

use crate::lifecycle::{Lifecycle, Running};
use crate::network::Target;
use crate::outcome::{Hint, NodeRefusal};
use crate::types::TypeConfig;

/// First pause before a request is tried again.
pub(super) const ROUTE_PAUSE: Duration = Duration::from_millis(5);
/// Longest pause, and the maximum time to wait for a leader before everything else is checked again.
const ROUTE_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Pauses between the attempts of a request.
pub(super) const ROUTE_BACKOFF: Backoff = Backoff::new(ROUTE_PAUSE, ROUTE_PAUSE_MAX);
/// Maximum time reserved for the answer to a change of the members.
const ANSWER_RESERVE: Duration = Duration::from_millis(50);

/// Destination of a request.
pub(super) enum Route<'a> {
    /// This node, which is the leader.
    Here(&'a Running),
    /// Another node, which is the leader.
    There(&'a Running, Target),
    /// No leader is known. An attempt ends with this refusal.
    Nowhere(NodeRefusal),
}

/// Returns the current destination of requests.
pub(super) fn route(running: Option<&Running>) -> Route<'_> {
    let Some(running) = running else { return Route::Nowhere(NodeRefusal::NotMember) };
    if running.leads() {
        return Route::Here(running);
    }
    match running.leader() {
        Some(leader) if leader.name.id != running.name.id => Route::There(running, leader),
        _ => Route::Nowhere(NodeRefusal::NotLeader { leader: None }),
    }
}

/// Waits for a leader, for at least the next pause of `attempts`, and until `deadline` at most.
pub(super) async fn await_leader(lifecycle: &Lifecycle, attempts: &mut Attempts, deadline: Instant) {
    let runtime = &lifecycle.runtime;
    runtime.sleep_until((runtime.now() + attempts.pause(runtime)).min(deadline)).await;
    let led = async {
        let mut phase = lifecycle.phase();
        while lifecycle.running().is_none() {
            phase.changed().await?;
        }
        match lifecycle.running() {
            Some(running) => {
                running.roles.clone().wait_until(|it| it.current_leader.is_some()).await.map(drop)
            }
            None => Ok(()),
        }
    };
    // The caller checks again, whether there is a leader or not.
    let _ = runtime.timeout_at((runtime.now() + ROUTE_PAUSE_MAX).min(deadline), led).await;
}

/// Returns the time at which to end a change of the members, so that a caller that waits until `deadline` learns how far it got.
pub(super) fn answer_by(now: Instant, deadline: Instant) -> Instant {
    deadline - ((deadline - now) / 10).min(ANSWER_RESERVE)
}

/// Returns the reason why openraft did not append a proposal.
pub(crate) fn refusal(forward: ForwardToLeader<TypeConfig>) -> NodeRefusal {
    match forward.reason {
        ForwardReason::LeaseExpired => NodeRefusal::LeaseExpired,
        ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
            let hint = |(id, member): (u64, crate::types::Member)| Hint { id, address: member.address };
            NodeRefusal::NotLeader { leader: forward.leader_id.zip(forward.leader_node).map(hint) }
        }
    }
}
