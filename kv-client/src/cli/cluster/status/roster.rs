//! Names of the members, and the members without a vote.

use std::time::Duration;

use kv_client::api::{KvRosterClient, Learner, Roster, RosterMember, Status};
use kv_client::terminal;
use rpc_core::rpc::{CallError, Code};

use super::{address_of, reference};
use crate::cli::common::context::Context;
use crate::cli::common::nodes::{self, NodeAnswer};
use crate::cli::common::{learners, names};

/// Returns the roster of the node whose view counts. If that does not answer, its status must do.
pub(super) async fn ask(context: &Context, asked: &[NodeAnswer<Status>], timeout: Duration) -> Roster {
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
    match KvRosterClient::new(context.remote(address)).roster().deadline(deadline).await {
        Ok(roster) => Some(roster),
        // An earlier version has no such members, and forbids unknown methods to users.
        Err(CallError::Rpc(error)) if matches!(error.code, Code::MethodNotFound | Code::Forbidden) => {
            Some(status.roster())
        }
        Err(_) => None,
    }
}

/// Returns whether any member has a name other than the id of its node.
pub(super) fn has_names(roster: &Roster) -> bool {
    roster.members.iter().any(|member| member.node.is_some_and(|node| member.name != node.to_string()))
}

/// Returns the name of a node's member for a table; empty if it is not known.
pub(super) fn name_of(roster: &Roster, node: Option<u64>) -> String {
    let member = node.and_then(|node| roster.of_node(node));
    member.map(|member| terminal::field(member.name.as_bytes()).into_owned()).unwrap_or_default()
}

/// Returns one sentence for each member that receives the state, stays a learner, or has not started.
pub(super) fn without_vote(roster: &Roster, progress: &[Learner]) -> Vec<String> {
    let started = |learner: &Learner| match roster.of_node(learner.id).filter(|member| member.learner) {
        Some(member) => {
            let silence = if learner.answers { "" } else { "; it does not answer" };
            format!("{} is a learner: {}{silence}", names::member(member), learners::how_far(learner))
        }
        None => learners::sentence(learner),
    };
    let unstarted = |member: &RosterMember| {
        format!("member {} at {} has not started", member.id, terminal::field(member.address.as_bytes()))
    };
    let waiting = roster.members.iter().filter(|member| member.node.is_none());
    progress.iter().map(started).chain(waiting.map(unstarted)).collect()
}
