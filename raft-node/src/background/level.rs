//! Format level of the cluster: the leader raises it to the highest one that every member supports.
//!
//! A program that does not know a level stops at the entry that raises it, so the leader asks all members first, learners
//! included. An operator holds the level with a setting on any member, which then answers with the lower level.
//!
//! A member that does not answer counts as one that supports [`SERVING_LEVEL`]. So a majority can serve old data, or begin a
//! cluster, and only the levels above wait for all members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use rpc_core::rpc::retry::Backoff;

use crate::lifecycle::{Lifecycle, Running};
use crate::network::messages::Supported;
use crate::network::{RoleView, Target};
use crate::requests::membership::{acknowledging, transfer_leadership};
use crate::requests::proposals::Proposals;
use crate::state::entry::Order;
use crate::state::levels::SERVING_LEVEL;

/// Raises the format level while this node is the leader, until it is the highest one.
pub(crate) async fn keep_raised(lifecycle: Arc<Lifecycle>, running: Running, proposals: Arc<Proposals>) {
    // Nothing else may be in the log before the entry that establishes the cluster.
    let mut applied = running.raft.watch_apply_progress();
    if applied.wait_until(|_| lifecycle.engine.cluster().is_some()).await.is_err() {
        return;
    }
    let leads = |roles: &RoleView| roles.state == ServerState::Leader;
    let (mut roles, level_max) = (running.roles.clone(), lifecycle.level_allowed());
    while lifecycle.engine.level() < level_max && roles.wait_until(leads).await.is_ok() {
        let mut intervals = Backoff::new(INTERVAL_MIN, INTERVAL_MAX);
        while lifecycle.engine.level() < level_max && leads(&roles.current()) {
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
    if running.raft.watch_apply_progress().wait_until(|_| lifecycle.engine.level() > held).await.is_ok() {
        tracing::warn!(
            "the format level cannot be held at {held}: the cluster is at level {} already, which older programs \
             cannot read. This node goes on at that level",
            lifecycle.engine.level()
        );
    }
}

/// Looks for members that keep the cluster below [`SERVING_LEVEL`], until it has reached that level. Each is logged once. As the
/// leader, this node would stop their service too, so it lets one of them lead.
pub(super) async fn watch_old_members(lifecycle: Arc<Lifecycle>, running: Running) {
    let mut logged = BTreeSet::new();
    while lifecycle.pause(OLD_MEMBERS_INTERVAL).await && !lifecycle.has_serving_level() {
        let mut successor = None;
        for (Target { name, address }, answer) in supported(&lifecycle, &running).await {
            let Some(answer) = answer.filter(|it| it.level < SERVING_LEVEL) else { continue };
            if logged.insert((name.id, answer.program_level)) {
                tracing::warn!(
                    "this node cannot serve, because the member at {address} {}",
                    obstacle(answer)
                );
            }
            if can_take_over(&running, name.id) {
                successor = Some(name.id);
            }
        }
        if successor.is_some() && running.leads() {
            // The result does not matter: the next check looks at the roles again.
            let _ =
                transfer_leadership(&running, successor, lifecycle.runtime.now() + PROPOSAL_TIMEOUT).await;
        }
    }
}

/// Returns why a member answers with a level below [`SERVING_LEVEL`], and what to do.
fn obstacle(Supported { level, program_level, .. }: Supported) -> String {
    let cause = if program_level >= Some(SERVING_LEVEL) {
        format!("holds the cluster at format level {level}: restart it without format_level_max")
    } else {
        "runs a version before 0.1.4: stop all nodes, then start all of them with this version".to_owned()
    };
    format!("{cause}. As soon as no such member runs, the cluster switches to level {SERVING_LEVEL} for good")
}

/// Returns whether a member votes, and follows this node.
fn can_take_over(running: &Running, id: u64) -> bool {
    let votes = running.metrics.borrow_watched().membership_config.voter_ids().any(|voter| voter == id);
    votes && acknowledging(running, running.network.timers.election_max).contains(&id)
}

/// Returns the level at which a new cluster can begin, if there is one.
pub(super) async fn agreed(lifecycle: &Lifecycle, running: &Running) -> Option<u8> {
    common_level(lifecycle, &supported(lifecycle, running).await)
}

async fn raise(lifecycle: &Lifecycle, running: &Running, proposals: &Proposals) {
    let supported = supported(lifecycle, running).await;
    let Some(level) = common_level(lifecycle, &supported) else { return };
    // No member is added from here on. Those that were added in the meantime have not been asked.
    let Ok(_changed) = lifecycle.changed.try_lock() else { return };
    let asked = supported.into_iter().map(|(member, _)| member.name);
    if level > lifecycle.engine.level() && running.others().into_iter().map(|member| member.name).eq(asked) {
        // The result does not matter: the next check looks at the state again.
        proposals.order(running, &Order::Raise { level }, lifecycle.runtime.now() + PROPOSAL_TIMEOUT).await;
    }
}

/// Returns the other members, each with its answer if that came in time.
async fn supported(lifecycle: &Lifecycle, running: &Running) -> Vec<(Target, Option<Supported>)> {
    let members = running.others();
    let deadline = lifecycle.runtime.now() + ANSWER_TIMEOUT;
    let answers = join_all(members.iter().map(|member| running.network.level_of(member, deadline))).await;
    members.into_iter().zip(answers).collect()
}

/// Returns the highest level to which all members agree, unless no node would serve at it.
fn common_level(lifecycle: &Lifecycle, supported: &[(Target, Option<Supported>)]) -> Option<u8> {
    let levels = supported.iter().map(|(_, answer)| answer.map_or(SERVING_LEVEL, |it| it.level));
    Some(levels.fold(lifecycle.level_allowed(), u8::min)).filter(|level| *level >= SERVING_LEVEL)
}

/// Time between two checks for members that are too old.
const OLD_MEMBERS_INTERVAL: Duration = Duration::from_secs(1);
/// Time between the starts of the first two attempts of a new leader. It doubles with each further one, up to
/// [`INTERVAL_MAX`].
const INTERVAL_MIN: Duration = Duration::from_millis(10);
pub(super) const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// Timeout for the answers of the members. A member that is down is asked all the time, so that its answer
/// comes as soon as it runs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
