//! `member list|add|promote|update|remove|replace|resize`

mod add;
pub(crate) mod list;
pub(crate) mod named;
mod resize;

use std::time::Duration;

use clap::{Args, Subcommand};
use kv_client::Endpoint;
use kv_client::api::{
    ChangeError, Denial, KvError, MemberChange, Roster, RosterChange, RosterError, peer_address,
};
use kv_client::shell::quote;
use rpc_core::rpc::{CallError, CallOutcome, Code};
use serde::Serialize;

use self::named::Named;
use crate::cli::common::context::Context;
use crate::cli::common::learners::{Newcomer, sentence};
use crate::cli::common::names;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// List, add, remove and replace members of the cluster
#[derive(Debug, Args)]
pub(crate) struct Member {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    List(list::List),
    Add(add::Add),
    Promote(Promote),
    Update(Update),
    Remove(Remove),
    Replace(Replace),
    Resize(resize::Resize),
}

/// Give a vote to a learner that has caught up
#[derive(Debug, Args)]
struct Promote {
    /// Name, number or id of the learner
    member: String,
}

/// Set the peer URLs of a member; the others call it there as soon as it answers there
#[derive(Debug, Args)]
struct Update {
    /// Name, number or id of the member
    member: String,
    /// New address or peer URLs, separated by commas
    #[arg(value_name = "HOST:PORT", required = true, value_delimiter = ',', value_parser = peer_url)]
    urls: Vec<String>,
}

/// Remove a member, dead or alive; no other node gets its id
#[derive(Debug, Args)]
struct Remove {
    /// Name, number or id of the member
    member: String,
}

/// Replace a member that lost its data with an empty node, which gets a new node id
///
/// Waits as long as the node makes progress, unless --timeout is given. If the command ends earlier, run it
/// again to continue.
#[derive(Debug, Args)]
struct Replace {
    /// Name, number or id of the lost member
    member: String,
    /// Address of the empty node, if it differs from the lost member's
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<Endpoint>,
}

#[derive(Debug, Serialize)]
struct PromotedObject {
    promoted: u64,
}

#[derive(Debug, Serialize)]
struct UpdatedObject {
    updated: u64,
}

#[derive(Debug, Serialize)]
struct RemovedObject {
    removed: u64,
}

#[derive(Debug, Serialize)]
struct ReplacedObject {
    old: u64,
    new: u64,
}

impl Member {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        // A node that is cut off may list members that have changed since.
        context.client.find_quorum().await;
        let ran = match self.verb {
            Verb::List(list) => list.run(context).await,
            Verb::Add(add) => add.run(context).await,
            Verb::Promote(promote) => promote.run(context).await,
            Verb::Update(update) => update.run(context).await,
            Verb::Remove(remove) => remove.run(context).await,
            Verb::Replace(replace) => replace.run(context).await,
            Verb::Resize(resize) => Ok(resize.run(context).await),
        };
        ran.unwrap_or_else(|failure| failure)
    }
}

impl Promote {
    async fn run(self, context: &Context) -> Result<Exit, Exit> {
        let member = named::listed(context, &self.member).await?;
        change_roster(context, RosterChange::Promote { id: member.id }).await?;
        let sentence = format!("{} votes", names::member(&member));
        Ok(report(context, &PromotedObject { promoted: member.id }, &sentence))
    }
}

impl Update {
    async fn run(self, context: &Context) -> Result<Exit, Exit> {
        let member = named::listed(context, &self.member).await?;
        let sentence = format!("{} has the peer URLs {}", names::member(&member), self.urls.join(","));
        change_roster(context, RosterChange::Update { id: member.id, peer_urls: self.urls }).await?;
        Ok(report(context, &UpdatedObject { updated: member.id }, &sentence))
    }
}

impl Remove {
    async fn run(self, context: &Context) -> Result<Exit, Exit> {
        let removed = |name: String| format!("{name} is no longer a member");
        match Named::find(context, &self.member).await? {
            // The member has no node yet, or two during a replacement.
            Named::Listed(member) if member.node.is_none() || member.successor.is_some() => {
                change_roster(context, RosterChange::Remove { id: member.id }).await?;
                let object = RemovedObject { removed: member.node.unwrap_or(member.id) };
                Ok(report(context, &object, &removed(names::member(&member))))
            }
            named => {
                let id = named.node(context)?;
                let roster = names::look_up(context).await;
                let id = change(context, MemberChange::Remove { id }, &roster).await?;
                Ok(report(context, &RemovedObject { removed: id }, &removed(names::node(&roster, id))))
            }
        }
    }
}

impl Replace {
    async fn run(self, context: &Context) -> Result<Exit, Exit> {
        let named = Named::find(context, &self.member).await?;
        let old = named.node(context)?;
        let role = match named {
            Named::Listed(member) if member.learner => "is a learner",
            Named::Listed(_) => "votes",
            _ => "is a member",
        };
        let address = self.address.map(|address| address.to_string());
        let roster = names::look_up(context).await;
        let new = change(context, MemberChange::Replace { old, address }, &roster).await?;
        let sentence =
            format!("{} is replaced: its successor {role} as node {new}", names::node(&roster, old));
        Ok(report(context, &ReplacedObject { old, new }, &sentence))
    }
}

/// Parses `HOST:PORT`, with or without a scheme before it.
fn peer_url(text: &str) -> Result<String, String> {
    if text.contains("://") {
        peer_address(text).map(|_| text.to_owned())
    } else {
        text.parse::<Endpoint>().map(|address| address.to_string()).map_err(|error| error.to_string())
    }
}

/// Changes the roster, or prints the reason why that failed.
async fn change_roster(context: &Context, change: RosterChange) -> Result<(), Exit> {
    let changed = context.client_with_default(TIMEOUT_DEFAULT).roster_change(change).await;
    changed.map(drop).map_err(|error| fail_roster(context, error))
}

/// As [`fail`], for a change of the roster.
fn fail_roster(context: &Context, error: CallError<RosterError>) -> Exit {
    let error = match error {
        CallError::Rpc(error) => return fail(context, &CallError::Rpc(error), &Roster::default()),
        CallError::Method(RosterError::Change(error)) => {
            return fail(context, &CallError::Method(error), &Roster::default());
        }
        CallError::Method(error) => error,
    };
    let (exit, code) = match error {
        RosterError::NotLearner { .. } => (Exit::ConditionFailed, "not_learner"),
        RosterError::NotInSync { .. } => (Exit::ConditionFailed, "not_in_sync"),
        _ => (Exit::Usage, "usage"),
    };
    context.fail(exit, code, format!("not changed: {error}"))
}

/// Changes the membership, and returns the id in the answer. Prints the reason if that fails; `roster` has the names
/// for it.
pub(crate) async fn change(context: &Context, change: MemberChange, roster: &Roster) -> Result<u64, Exit> {
    let again = match &change {
        MemberChange::Add { address } => Some(format!("member add {}", quote(address))),
        MemberChange::Replace { old, address: None } => Some(format!("member replace {old}")),
        MemberChange::Replace { old, address: Some(address) } => {
            Some(format!("member replace {old} --address {}", quote(address)))
        }
        MemberChange::Remove { .. } | MemberChange::Lead { .. } => None,
    };
    let again = again.map(|command| format!("type this to go on:\n  {}", context.line(&command)));
    let mut seen = None;
    let changed = match &again {
        None => context.client_with_default(TIMEOUT_DEFAULT).member_change(change).await,
        Some(again) => {
            context.set_unfinished(format!(
                "the new member may go on copying the state, and have no vote yet; {again}"
            ));
            let mut newcomer = Newcomer::new(context, change);
            let changed = newcomer.take_in(TIMEOUT_DEFAULT).await;
            seen = newcomer.seen.take();
            changed
        }
    };
    match (changed, seen, again) {
        (Ok(changed), ..) => Ok(changed.id),
        (Err(error @ CallError::Method(ChangeError::AlreadyMember { id })), ..) => {
            // `roster` may be missing or outdated.
            let roster = names::look_up(context).await;
            refuse_learner(context, &roster, id)?;
            Err(fail(context, &error, &roster))
        }
        // The node is already a member, whatever the error is.
        (Err(error), Some(seen), Some(again)) => {
            let (exit, code) = judge(&error);
            let message = format!("{error}. But the cluster took it in: {}; {again}", sentence(&seen));
            Err(context.fail(exit, code, message))
        }
        (Err(error), ..) => Err(fail(context, &error, roster)),
    }
}

/// Fails with advice if the node that was to be added is a learner.
fn refuse_learner(context: &Context, roster: &Roster, node: u64) -> Result<(), Exit> {
    let Some(learner) = roster.of_node(node).filter(|member| member.learner) else { return Ok(()) };
    let promote = context.line(&format!("member promote {node}"));
    let message =
        format!("not changed: {} is a learner. To give it a vote:\n  {promote}", names::member(learner));
    Err(context.fail(Exit::ConditionFailed, "already_member", message))
}

/// Prints the result of a change.
pub(crate) fn report(context: &Context, object: &impl Serialize, sentence: &str) -> Exit {
    let printed = match context.format {
        Format::Json => print_json(object),
        Format::Simple if context.quiet => Ok(()),
        Format::Simple => print_line(sentence),
    };
    printed.err().unwrap_or(Exit::Done)
}

/// Prints the reason why a change failed.
fn fail(context: &Context, error: &CallError<ChangeError>, roster: &Roster) -> Exit {
    let (exit, code) = judge(error);
    let message = match error {
        _ if exit == Exit::Unknown => {
            format!(
                "{error}. The change may be under way or done: check with `{}`, then repeat",
                context.line("status")
            )
        }
        _ if exit == Exit::Denied && matches!(error, CallError::Rpc(_)) => {
            format!("not changed: {}", Denial::NO_METHOD)
        }
        _ if !context.is_answered() => context.silence(),
        CallError::Method(ChangeError::StillAlive { id }) => format!(
            "not changed: {} is running with its data; only a member that lost its data can be replaced",
            names::node(roster, *id)
        ),
        CallError::Method(ChangeError::AlreadyMember { id }) => format!(
            "not changed: {} is already a member at this address; if its data is lost, replace it",
            names::node(roster, *id)
        ),
        CallError::Method(ChangeError::QuorumAtRisk { alive, needed }) if !alive.is_empty() => {
            let alive: Vec<_> = alive.iter().map(|id| names::node(roster, *id)).collect();
            format!(
                "not changed: the cluster would lose its quorum: {needed} voters are needed, and only {} would answer",
                alive.join(" and ")
            )
        }
        CallError::Method(ChangeError::Refused(denied @ KvError::Denied { .. })) => {
            format!("not changed: {}", context.explain(&denied.clone().into()))
        }
        error => format!("not changed: {error}"),
    };
    context.fail(exit, code, message)
}

fn judge(error: &CallError<ChangeError>) -> (Exit, &'static str) {
    match error {
        CallError::Rpc(error) if error.code == Code::MethodNotFound => (Exit::Denied, "denied"),
        CallError::Rpc(error) if error.outcome == CallOutcome::NotExecuted => {
            (Exit::NotApplied, "unreachable")
        }
        CallError::Rpc(_) | CallError::Method(ChangeError::Refused(KvError::Unknown)) => {
            (Exit::Unknown, "unknown")
        }
        CallError::Method(error) => match error {
            ChangeError::Refused(KvError::Denied { .. }) => (Exit::Denied, "denied"),
            ChangeError::Refused(_) => (Exit::NotApplied, "refused"),
            ChangeError::UnknownMember { .. } => (Exit::NotFound, "unknown_member"),
            ChangeError::AlreadyMember { .. } => (Exit::ConditionFailed, "already_member"),
            ChangeError::QuorumAtRisk { .. } => (Exit::NotApplied, "quorum_at_risk"),
            ChangeError::StillAlive { .. } => (Exit::ConditionFailed, "still_alive"),
            ChangeError::Unreachable { .. } => (Exit::NotApplied, "unreachable_member"),
            ChangeError::NotEmpty { .. } => (Exit::ConditionFailed, "not_empty"),
            ChangeError::Unfinished { .. } => (Exit::Unknown, "unfinished"),
        },
    }
}

/// Default timeout. It is extended while a node that receives the state makes progress.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
