//! `member resize N`

use std::time::Duration;

use clap::Args;
use clap::builder::FalseyValueParser;
use kv_client::api::{
    CLUSTER_SIZE_MAX, ChangeError, KvError, KvSizeClient, ResizeRequest, Resized, Role, Roster, Status,
};
use kv_client::survey::counter;
use rpc_core::rpc::{CallError, CallOutcome, Code};
use rpc_core::runtime::Instant;
use serde::Serialize;

use super::{TIMEOUT_DEFAULT, fail, report};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::nodes::{self, NodeAnswer};
use crate::cli::io::input;

/// Set the number of members, in a cluster whose nodes run with --size
///
/// Removes the members with the numbers from N on, so run it before you stop their nodes. Missing nodes join by
/// themselves when they start; the command does not wait for them. It is safe to repeat.
#[derive(Debug, Args)]
pub(super) struct Resize {
    /// Number of members
    #[arg(value_name = "N", value_parser = input::number(1..=CLUSTER_SIZE_MAX))]
    size: u64,
    /// Also succeed without a quorum, if the nodes that answer have this size already. For hooks that must not block the
    /// update that repairs a cluster
    #[arg(long, env = "KV_ALLOW_NO_QUORUM", value_parser = FalseyValueParser::new())]
    allow_no_quorum: bool,
}

#[derive(Debug, Serialize)]
struct ResizedObject<'a> {
    size: u64,
    removed: &'a [u64],
    missing: &'a [u64],
}

impl Resize {
    pub(super) async fn run(self, context: &Context) -> Exit {
        let size = self.size;
        let again = context.line(&format!("member resize {size}"));
        context.set_unfinished(format!(
            "the size may be set, and members removed; type this to go on:\n  {again}"
        ));
        match resize(context, size, self.allow_no_quorum).await {
            Ok(resized) => {
                let object = ResizedObject { size, removed: &resized.removed, missing: &resized.missing };
                report(context, &object, &sentence(size, &resized))
            }
            Err(error) => fail(context, &error, &Roster::default()),
        }
    }
}

/// Asks whichever node leads, until one gives a final answer or the time is over.
async fn resize(
    context: &Context,
    size: u64,
    allow_no_quorum: bool,
) -> Result<Resized, CallError<ChangeError>> {
    let runtime = &context.runtime;
    let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
    let deadline = runtime.now() + timeout;
    let elected_by = runtime.now() + ELECTION_TIME.min(timeout / 2);
    let mut failure = CallError::Method(ChangeError::Refused(KvError::NoQuorum));
    let mut may_have_begun = false;
    while runtime.now() < deadline {
        let asked = nodes::find(context, STATUS_TIMEOUT.min(timeout / 4)).await;
        match ask_leader(context, &asked, size, deadline).await {
            Some(Ok(resized)) => return Ok(resized),
            Some(Err(error)) => {
                let (is_final, is_unknown) = (is_final(&error), is_unknown(&error));
                // No later refusal may hide that a change may have been made.
                if is_unknown || !may_have_begun {
                    failure = error;
                }
                may_have_begun |= is_unknown;
                if is_final {
                    break;
                }
            }
            None if allow_no_quorum
                && runtime.now() >= elected_by
                && !may_have_begun
                && has_size(&asked, size) =>
            {
                return Ok(Resized::default());
            }
            None => {}
        }
        runtime.sleep_until(deadline.min(runtime.now() + PAUSE)).await;
    }
    Err(failure)
}

/// Returns the leader's answer; `None` if no node leads with a quorum.
async fn ask_leader(
    context: &Context,
    asked: &[NodeAnswer<Status>],
    size: u64,
    deadline: Instant,
) -> Option<Result<Resized, CallError<ChangeError>>> {
    let leads = |status: &Status| status.role == Role::Leader && status.ready;
    // A leader that was cut off a moment ago still calls itself ready.
    let leaders = asked.iter().filter(|node| node.answer.as_ref().is_ok_and(leads));
    let leader = leaders.max_by_key(|node| node.answer.as_ref().ok().map(|status| status.term))?;
    let address = nodes::address(&context.client, &context.runtime, &leader.name, deadline).await.ok()?;
    let node = KvSizeClient::new(context.remote(address));
    Some(node.resize(ResizeRequest { size }).deadline(deadline).once().await)
}

/// Returns whether another attempt would fail in the same way.
fn is_final(error: &CallError<ChangeError>) -> bool {
    match error {
        CallError::Method(error) => {
            matches!(error, ChangeError::QuorumAtRisk { .. } | ChangeError::Refused(KvError::Denied { .. }))
        }
        CallError::Rpc(error) => error.code == Code::MethodNotFound,
    }
}

fn is_unknown(error: &CallError<ChangeError>) -> bool {
    match error {
        CallError::Method(error) => matches!(error, ChangeError::Unfinished { .. }),
        CallError::Rpc(error) => error.outcome != CallOutcome::NotExecuted,
    }
}

/// Returns whether the node that has applied the most knows the cluster at this size.
fn has_size(asked: &[NodeAnswer<Status>], size: u64) -> bool {
    let statuses = asked.iter().filter_map(|node| node.answer.as_ref().ok());
    statuses.max_by_key(|status| status.applied).is_some_and(|status| {
        let voters = status.members.iter().filter(|member| member.voter).count() as u64;
        voters == size && counter(status, "cluster_size").is_none_or(|stored| stored == size)
    })
}

fn sentence(size: u64, resized: &Resized) -> String {
    let list = |numbers: &[u64]| numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let mut sentence = format!("the size is {size}");
    if !resized.removed.is_empty() {
        sentence += &format!("; removed: {}", list(&resized.removed));
    }
    if !resized.missing.is_empty() {
        sentence += &format!("; to join once started: {}", list(&resized.missing));
    }
    sentence
}

/// Time without a leader after which the command no longer expects one soon.
const ELECTION_TIME: Duration = Duration::from_secs(5);
/// Timeout for the status of a node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);
