//! Resolution of writes with an unknown outcome.

use std::time::Duration;

use kv_client::api::{Resolved, WriteReply};
use serde::Serialize;

use super::run::Run;
use super::tally::Unknown;
use super::watch_latency::WatchLatency;
use crate::cli::common::context::Context;
use crate::cli::io::output::note;

/// Number of writes with an initially unknown outcome, by their final outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Settled {
    pub(super) committed: u64,
    pub(super) rolled_back: u64,
    pub(super) unknowable: u64,
    pub(super) unresolved: u64,
}

impl Settled {
    pub(super) fn count(&self) -> u64 {
        self.committed + self.rolled_back + self.unknowable + self.unresolved
    }
}

/// Resolves writes. After the time limit or a second signal, prints the commands that resolve the rest. Reports the
/// committed ones to `watch_latency`.
pub(super) async fn settle(
    context: &Context,
    run: &Run,
    unknown: Vec<Unknown>,
    watch_latency: Option<&WatchLatency>,
) -> Settled {
    if !unknown.is_empty() && !context.quiet {
        let seconds = SETTLE_TIME.as_secs();
        note(format_args!("resolving unknown writes, which needs a quorum; waiting for up to {seconds} s"));
    }
    let mut settled = Settled::default();
    let mut end = context.runtime.now() + SETTLE_TIME;
    for Unknown { token, client, key } in unknown {
        let client = client.with_timeout(end - context.runtime.now());
        let resolved = run.unless_hurried(client.resolve(&token)).await;
        if resolved.is_none() {
            end = context.runtime.now();
        }
        match resolved.and_then(Result::ok) {
            Some(Resolved::Settled(WriteReply::Committed { revision, .. })) => {
                settled.committed += 1;
                if let Some(watch_latency) = watch_latency {
                    watch_latency.answered(key, revision, context.runtime.now());
                }
            }
            Some(Resolved::Settled(_)) => settled.rolled_back += 1,
            Some(Resolved::Unknowable(_)) => settled.unknowable += 1,
            None => {
                settled.unresolved += 1;
                note(format_args!(
                    "a write is still unknown. To settle it:\n  {}",
                    context.resolve_line(&token)
                ));
            }
        }
    }
    settled
}

/// Time to resolve all unknown writes.
const SETTLE_TIME: Duration = Duration::from_secs(30);
