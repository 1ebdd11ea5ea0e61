//! `wait`

use std::time::Duration;

use clap::Args;
use kv_client::api::{Consistency, KvError, LeasesRequest, Standby};
use kv_client::survey::MEMBERS_ONLY;
use kv_client::{Client, Refusal};
use serde::Serialize;
use tokio::select;

use crate::cli::common::context::Context;
use crate::cli::common::nodes;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::io::reader;
use crate::cli::{Exit, Format};

/// Wait until the cluster is ready: a quorum answers a linearizable read
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Wait until the cluster serves reads and writes, which is also what happens without this flag
    #[arg(long)]
    ready: bool,
}

#[derive(Debug, Serialize)]
struct ReadyObject {
    ready: bool,
    rev: u64,
}

impl Wait {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        select! {
            biased;
            exit = ready(context) => exit,
            () = reader::end() => Exit::Unread,
        }
    }
}

/// Waits until a quorum answers, and reports it.
async fn ready(context: &Context) -> Exit {
    let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
    let deadline = context.runtime.now() + timeout;
    let mut last: Option<Refusal> = None;
    loop {
        let left = deadline - context.runtime.now();
        let read = match read_revision(&context.client.with_timeout(left.min(TRY))).await {
            Err(Refusal::Node(error)) if Standby::of(&error).is_some() => status_revision(context).await,
            Err(Refusal::Node(KvError::Denied { .. })) if is_for_members_only(context).await => {
                status_revision(context).await
            }
            read => read,
        };
        match read {
            Ok(revision) => {
                let printed = match context.format {
                    Format::Json => print_json(&ReadyObject { ready: true, rev: revision }),
                    Format::Simple if context.quiet => Ok(()),
                    Format::Simple => print_line(&format!("ready at revision {revision}")),
                };
                return printed.err().unwrap_or(Exit::Done);
            }
            Err(refusal) if refusal.is_final() => return context.refused("cannot wait", &refusal),
            // A node's refusal is more useful than the timeout of the last attempt.
            Err(refusal @ Refusal::Node(_)) => last = Some(refusal),
            Err(refusal) => last = last.or(Some(refusal)),
        }
        if let Some(refusal) = last.as_ref().filter(|_| context.runtime.now() >= deadline) {
            let message = format!("not ready within {timeout:?}: {}", context.explain(refusal));
            return context.fail(Exit::NotApplied, refusal.code(), message);
        }
    }
}

/// Returns the present revision, by a linearizable read that needs no right to any key.
async fn read_revision(client: &Client) -> Result<u64, Refusal> {
    let request = LeasesRequest { from: 0, limit: 1, keys: false, consistency: Consistency::Linearizable };
    Ok(client.leases(request).await?.at.revision)
}

/// Returns whether a node refuses clients without a key. It still tells its status.
async fn is_for_members_only(context: &Context) -> bool {
    let asked = nodes::find(context, TRY).await;
    let statuses = asked.iter().filter_map(|node| node.answer.as_ref().ok());
    statuses.flat_map(|status| &status.counters).any(|(name, _)| name == MEMBERS_ONLY)
}

/// Returns the revision of a cluster that has a quorum, but does not serve the read. A standby or a fenced cluster must
/// count as ready without its source, because that is when it is needed.
async fn status_revision(context: &Context) -> Result<u64, Refusal> {
    let asked = nodes::find(context, TRY).await;
    let ready = asked.iter().filter_map(|node| node.answer.as_ref().ok()).filter(|status| status.ready);
    let revision = ready.map(|status| status.revision).max();
    if revision.is_none() {
        context.runtime.sleep(TRY / 10).await;
    }
    revision.ok_or_else(|| KvError::NoQuorum.into())
}

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// Time limit per attempt.
const TRY: Duration = Duration::from_secs(1);
