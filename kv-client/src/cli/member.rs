//! `member add|remove|replace|resize`

mod resize;

use std::time::Duration;

use clap::{Args, Subcommand};
use kv_client::Endpoint;
use kv_client::api::{ChangeError, KvError, MemberChange};
use kv_client::shell::quote;
use rpc_core::rpc::{CallError, CallOutcome};
use serde::Serialize;

use super::context::Context;
use super::learners::{Newcomer, sentence};
use super::output::{print_json, print_line};
use super::{Exit, Format, input};

/// Add, remove and replace members of the cluster
#[derive(Debug, Args)]
pub(crate) struct Member {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Add(Add),
    Remove(Remove),
    Replace(Replace),
    Resize(resize::Resize),
}

/// Add an empty node: it gets an id, copies the state, and becomes a voter once it has caught up
///
/// Waits as long as the node makes progress, unless --timeout is given. If the command ends earlier, run it
/// again to continue.
#[derive(Debug, Args)]
struct Add {
    /// Address of the empty node
    #[arg(value_name = "HOST:PORT")]
    address: Endpoint,
}

/// Remove a member, dead or alive; no other node gets its id
#[derive(Debug, Args)]
struct Remove {
    /// Id of the member
    #[arg(value_parser = input::number(0..=u64::MAX))]
    id: u64,
}

/// Replace a member that lost its data with an empty node, which gets a new id
///
/// Waits as long as the node makes progress, unless --timeout is given. If the command ends earlier, run it
/// again to continue.
#[derive(Debug, Args)]
struct Replace {
    /// Id of the lost member
    #[arg(value_parser = input::number(0..=u64::MAX))]
    id: u64,
    /// Address of the empty node, if it differs from that of the lost member
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<Endpoint>,
}

#[derive(Debug, Serialize)]
struct AddedObject {
    added: u64,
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
        match self.verb {
            Verb::Resize(resize) => resize.run(context).await,
            Verb::Add(Add { address }) => {
                let added = MemberChange::Add { address: address.to_string() };
                let describe =
                    |id| (AddedObject { added: id }, format!("the node at {address} votes as node {id}"));
                change(context, added, describe).await
            }
            Verb::Remove(Remove { id }) => {
                let describe =
                    |id| (RemovedObject { removed: id }, format!("node {id} is no longer a member"));
                change(context, MemberChange::Remove { id }, describe).await
            }
            Verb::Replace(Replace { id: old, address }) => {
                let address = address.map(|address| address.to_string());
                let describe = |new| {
                    let sentence = format!("node {old} is replaced: its successor votes as node {new}");
                    (ReplacedObject { old, new }, sentence)
                };
                change(context, MemberChange::Replace { old, address }, describe).await
            }
        }
    }
}

/// Changes the membership and prints the result. `describe` converts the id in the answer to JSON and to a
/// sentence.
pub(super) async fn change<T: Serialize>(
    context: &Context,
    change: MemberChange,
    describe: impl FnOnce(u64) -> (T, String),
) -> Exit {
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
        (Ok(changed), ..) => {
            let (object, sentence) = describe(changed.id);
            report(context, &object, &sentence)
        }
        // The node is already a member, whatever the error is.
        (Err(error), Some(seen), Some(again)) => {
            let (exit, code) = judge(&error);
            context.fail(
                exit,
                code,
                format!("{error}. But the cluster took it in: {}; {again}", sentence(&seen)),
            )
        }
        (Err(error), ..) => fail(context, &error),
    }
}

/// Prints the result of a change.
fn report(context: &Context, object: &impl Serialize, sentence: &str) -> Exit {
    let printed = match context.format {
        Format::Json => print_json(object),
        Format::Simple if context.quiet => Ok(()),
        Format::Simple => print_line(sentence),
    };
    printed.err().unwrap_or(Exit::Done)
}

/// Prints the reason why a change failed.
fn fail(context: &Context, error: &CallError<ChangeError>) -> Exit {
    let (exit, code) = judge(error);
    let message = match error {
        _ if exit == Exit::Unknown => {
            format!(
                "{error}. The change may be under way or done: check with `{}`, then repeat",
                context.line("status")
            )
        }
        _ if !context.is_answered() => context.silence(),
        error => format!("not changed: {error}"),
    };
    context.fail(exit, code, message)
}

fn judge(error: &CallError<ChangeError>) -> (Exit, &'static str) {
    match error {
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
