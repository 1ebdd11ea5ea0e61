//! `health`

use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use kv_client::api;
use kv_client::shell::no_store;
use rpc_core::rpc::{CallError, Code, Never};

use crate::cli::common::context::Context;
use crate::cli::common::nodes;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// Check that one node and its disk work
///
/// For container health checks. The quorum plays no part, so that no healthy node is restarted during a
/// partition; `wait` checks the cluster. Asks the first endpoint only. Exits 1 if something does not
/// work, 5 without an answer.
#[derive(Debug, Args)]
pub(crate) struct Health {
    /// Check the process and its disk, which is also what happens without this flag
    #[arg(long)]
    local: bool,
    /// Also fail while the node is not a voting member, as after the loss of its data. A member without a quorum passes
    #[arg(long)]
    member: bool,
}

impl Health {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
        let (exit, reason) = match self.ask(context, timeout).await {
            Ok(health) if health.healthy => (Exit::Done, None),
            Ok(health) => (Exit::Failure, Some(health.reason.unwrap_or_else(|| "unhealthy".to_owned()))),
            Err(why) => (Exit::NotApplied, Some(format!("{why:#}"))),
        };
        let printed = match (context.format, reason) {
            (Format::Json, reason) => print_json(&api::Health { healthy: exit == Exit::Done, reason }),
            (Format::Simple, Some(reason)) => {
                exit.because(reason);
                Ok(())
            }
            (Format::Simple, None) if context.quiet => Ok(()),
            (Format::Simple, None) => print_line("healthy"),
        };
        printed.err().unwrap_or(exit)
    }

    async fn ask(&self, context: &Context, timeout: Duration) -> anyhow::Result<api::Health> {
        let deadline = context.runtime.now() + timeout;
        let (endpoint, node) = nodes::first(context, deadline).await?;
        let silence = |error: CallError<Never>| match error {
            CallError::Rpc(error) if error.code == Code::MethodNotFound => anyhow!(no_store(&endpoint)),
            _ => anyhow!("{endpoint} did not answer within {timeout:?}"),
        };
        let health = node.health_local().deadline(deadline).await.map_err(silence)?;
        if !health.healthy || !self.member {
            return Ok(health);
        }

        let status = node.status().deadline(deadline).await.map_err(silence)?;
        let reason = membership_problem(&status);
        Ok(api::Health { healthy: reason.is_none(), reason })
    }
}

/// Returns why a node has no vote, judged by its own copy of the membership.
fn membership_problem(status: &api::Status) -> Option<String> {
    let is_own = |member: &&api::Member| member.id == status.id && member.incarnation == status.incarnation;
    match status.members.iter().find(is_own) {
        Some(member) if member.voter => None,
        Some(_) => Some("this node is a learner, and has no vote yet".to_owned()),
        None => Some(format!("this node is not a member: {}", status.phase)),
    }
}

/// Default timeout: less than the health checks of containers usually allow.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);
