//! Names of the members, and the members without a vote.

use std::time::Duration;

use kv_client::api::{KvClusterClient, Learner, Roster, RosterMember, Status};
use kv_client::terminal;

use super::{address_of, reference};
use crate::cli::common::context::Context;
use crate::cli::common::nodes::{self, NodeAnswer};
use crate::cli::common::{learners, names};

/// Returns the roster of the node whose view counts. Falls back to its status.
pub(in crate::cli::cluster) async fn ask(
    context: &Context,
    asked: &[NodeAnswer<Status>],
    timeout: Duration,
) -> Roster {
    let roster = ask_complete(context, asked, timeout).await;
    roster.or_else(|| reference(asked).map(Status::roster)).unwrap_or_default()
}

/// As [`ask`], but returns `None` without an answer, because a status lacks the members that have not started.
pub(super) async fn ask_complete(
    context: &Context,
    asked: &[NodeAnswer<Status>],
    timeout: Duration,
) -> Option<Roster> {
    let status = reference(asked)?;
    let deadline = context.runtime.now() + timeout;
    let name = address_of(asked, status.id)?;
    let address = nodes::address(&context.client, &context.runtime, name, deadline).await.ok()?;
    KvClusterClient::new(context.remote(address)).roster().deadline(deadline).await.ok()
}

/// Returns one sentence for each member that receives the state, stays a learner, or has not started.
pub(super) fn without_vote(roster: &Roster, progress: &[Learner]) -> Vec<String> {
    let started = |learner: &Learner| match roster.of_node(learner.id).filter(|member| member.learner) {
        Some(_) => {
            let silence = if learner.answers { "" } else { "; it does not answer" };
            format!(
                "{} is a learner: {}{silence}",
                names::node(roster, learner.id),
                learners::how_far(learner)
            )
        }
        None => format!("{} {}", names::node(roster, learner.id), learners::predicate(learner)),
    };
    let unstarted = |member: &RosterMember| {
        format!("member {} at {} has not started", member.id, terminal::field(member.address.as_bytes()))
    };
    let waiting = roster.members.iter().filter(|member| member.node.is_none());
    progress.iter().map(started).chain(waiting.map(unstarted)).collect()
}
