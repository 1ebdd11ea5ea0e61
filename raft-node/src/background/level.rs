//! Format level of the cluster: the leader raises it to the highest one that every member supports.
//!
//! A program that does not know a level stops at the entry that raises it, so the leader asks all members
//! first, learners included. A member that does not answer counts as one that supports none.
//!
//! An operator holds the level with a setting on any member, which then answers with the lower level. So the hold
//! also binds a leader of an earlier version.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ServerState;
use rpc_core::rpc::retry::Backoff;
use rpc_core::runtime::Instant;

use crate::lifecycle::{Lifecycle, Running};
use crate::network::messages::Supported;
use crate::network::{RoleView, Target};
use crate::outcome::Hint;
use crate::requests::proposals::Proposals;
use crate::state::entry::Order;

/// Raises the format level while this node is the leader, until it is the highest one.
pub(crate) async fn keep_raised(lifecycle: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    // Nothing else may be in the log before the entry that establishes the cluster.
    let mut applied = running.raft.watch_apply_progress();
    if applied.wait_until(|_| lifecycle.host.cluster().is_some()).await.is_err() {
        return;
    }
    let leads = |roles: &RoleView| roles.state == ServerState::Leader;
    let (mut roles, level_max) = (running.roles.clone(), lifecycle.level_allowed());
    while lifecycle.host.level() < level_max && roles.wait_until(leads).await.is_ok() {
        let mut intervals = Backoff::new(INTERVAL_MIN, INTERVAL_MAX);
        while lifecycle.host.level() < level_max && leads(&roles.current()) {
            let next = lifecycle.runtime.now() + intervals.exact();
            raise(&lifecycle, &running, &proposals).await;
            if !lifecycle.pause(next - lifecycle.runtime.now()).await {
                return;
            }
        }
    }
}

/// Logs once that the cluster is above the level at which this node should hold it. Stopping would undo nothing,
/// and cost the cluster a member.
pub(super) async fn report_passed_hold(lifecycle: Arc<Lifecycle>, running: Running) {
    let Some(&held) = lifecycle.options.level_hold.get() else { return };
    if running.raft.watch_apply_progress().wait_until(|_| lifecycle.host.level() > held).await.is_ok() {
        tracing::warn!(
            "the format level cannot be held at {held}: the cluster is at level {} already, which older programs \
             cannot read. This node goes on at that level",
            lifecycle.host.level()
        );
    }
}

/// Returns the highest level to which all members of a new cluster agree.
pub(super) async fn agreed(lifecycle: &Lifecycle, running: &Running) -> u8 {
    lowest(lifecycle, &supported(running, lifecycle.runtime.now() + ANSWER_TIMEOUT).await)
}

async fn raise(lifecycle: &Lifecycle, running: &Running, proposals: &Proposals) {
    let supported = supported(running, lifecycle.runtime.now() + ANSWER_TIMEOUT).await;
    let level = lowest(lifecycle, &supported);
    // No member is added from here on. Those that were added in the meantime have not been asked.
    let Ok(_changed) = lifecycle.changed.try_lock() else { return };
    let asked = supported.into_iter().map(|(member, _)| member.name);
    if level > lifecycle.host.level() && running.others().into_iter().map(|member| member.name).eq(asked) {
        // The result does not matter: the next check looks at the state again.
        proposals.order(running, &Order::Raise { level }, lifecycle.runtime.now() + PROPOSAL_TIMEOUT).await;
    }
}

/// Returns the other members that have not agreed to a format level until `deadline`.
pub(crate) async fn lagging(running: &Running, level: u8, deadline: Instant) -> Vec<Hint> {
    let supported = supported(running, deadline).await;
    let lagging = supported.into_iter().filter(|(_, answer)| answer.is_none_or(|it| it.level < level));
    lagging.map(|(member, _)| hint(member)).collect()
}

/// Returns the members, including this node, whose setting holds the cluster below a format level.
pub(crate) async fn holding(
    lifecycle: &Lifecycle,
    running: &Running,
    level: u8,
    deadline: Instant,
) -> Vec<Hint> {
    let mut holding = Vec::new();
    if lifecycle.options.level_hold.get().is_some() && lifecycle.level_allowed() < level {
        holding.push(Hint { id: running.name.id, address: lifecycle.config.address().to_owned() });
    }
    for (member, answer) in supported(running, deadline).await {
        if answer.is_some_and(|it| it.level < level && it.reads(level)) {
            holding.push(hint(member));
        }
    }
    holding
}

/// Returns the other members, each with its answer if that came until `deadline`.
async fn supported(running: &Running, deadline: Instant) -> Vec<(Target, Option<Supported>)> {
    let members = running.others();
    let answers = join_all(members.iter().map(|member| running.network.level_of(member, deadline))).await;
    members.into_iter().zip(answers).collect()
}

fn lowest(lifecycle: &Lifecycle, supported: &[(Target, Option<Supported>)]) -> u8 {
    let levels = supported.iter().map(|(_, answer)| answer.map_or(0, |it| it.level));
    levels.fold(lifecycle.level_allowed(), u8::min)
}

fn hint(member: Target) -> Hint {
    Hint { id: member.name.id, address: member.address }
}

/// Time between the starts of the first two attempts of a new leader. It doubles with each further one, up to
/// [`INTERVAL_MAX`].
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// Timeout for the answers of the members. A member that is down is asked all the time, so that its answer
/// comes as soon as it runs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
