//! Format level of the cluster: the leader raises it to the highest one that every member supports.
//!
//! A program that does not know a level stops at the entry that raises it, so the leader asks all members
//! first, learners included. A member that does not answer counts as one that supports none.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use rpc_core::rpc::retry::Backoff;
use rpc_core::runtime::Instant;

use crate::lifecycle::{Lifecycle, Running};
use crate::machine::StateMachine;
use crate::network::Target;
use crate::outcome::Hint;
use crate::requests::proposals::Proposals;
use crate::state::entry::Order;
use crate::types::TypeConfig;

/// Raises the format level while this node is the leader, until it is the highest one.
pub(crate) async fn keep_raised(life: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    // Nothing else may be in the log before the entry that establishes the cluster.
    let mut applied = running.raft.watch_apply_progress();
    if applied.wait_until(|_| life.host.cluster().is_some()).await.is_err() {
        return;
    }
    let leads = |roles: &RaftServerMetrics<TypeConfig>| roles.state == ServerState::Leader;
    let (mut roles, level_max) = (running.roles.clone(), life.host.machine.level_max());
    while life.host.level() < level_max && roles.wait_until(leads).await.is_ok() {
        let mut intervals = Backoff::new(INTERVAL_MIN, INTERVAL_MAX);
        while life.host.level() < level_max && leads(&roles.borrow_watched()) {
            let next = life.runtime.now() + intervals.exact();
            raise(&life, &running, &proposals).await;
            if !life.pause(next - life.runtime.now()).await {
                return;
            }
        }
    }
}

async fn raise(life: &Lifecycle, running: &Running, proposals: &Proposals) {
    let supported = supported(running, life.runtime.now() + ANSWER_TIMEOUT).await;
    let level = supported.iter().fold(life.host.machine.level_max(), |level, (_, other)| level.min(*other));
    // No member is added from here on. Those that were added in the meantime have not been asked.
    let Ok(_changed) = life.changed.try_lock() else { return };
    let asked = supported.into_iter().map(|(member, _)| member.name);
    if level > life.host.level() && running.others().into_iter().map(|member| member.name).eq(asked) {
        // The result does not matter: the next check looks at the state again.
        proposals.order(running, &Order::Raise { level }, life.runtime.now() + PROPOSAL_TIMEOUT).await;
    }
}

/// Returns the members that have not confirmed until `deadline` that they support a format level.
pub(crate) async fn lagging(running: &Running, level: u8, deadline: Instant) -> Vec<Hint> {
    let supported = supported(running, deadline).await;
    let lagging = supported.into_iter().filter(|(_, supported)| *supported < level);
    lagging.map(|(member, _)| Hint { id: member.name.id, address: member.address }).collect()
}

/// Returns the other members with the highest level that each supports: 0 if it has not answered until
/// `deadline`.
async fn supported(running: &Running, deadline: Instant) -> Vec<(Target, u8)> {
    let members = running.others();
    let levels = join_all(members.iter().map(|member| running.network.level_of(member, deadline))).await;
    members.into_iter().zip(levels.into_iter().map(Option::unwrap_or_default)).collect()
}

/// Time between the starts of the first two attempts of a new leader. It doubles with each further one, up to
/// [`INTERVAL_MAX`].
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// Timeout for the answers of the members. A member that is down is asked all the time, so that its answer
/// comes as soon as it runs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
