//! Resolution of writes with an unknown outcome.

use std::time::Duration;

use kv_client::api::{Resolved, WriteReply};
use serde::Serialize;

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

/// Resolves writes. If the time is over, prints the commands that resolve the rest. Reports the committed
/// ones to `watch_latency`.
pub(super) async fn settle(
    context: &Context,
    unknown: Vec<Unknown>,
    watch_latency: Option<&WatchLatency>,
) -> Settled {
    if !unknown.is_empty() && !context.quiet {
        let seconds = SETTLE_TIME.as_secs();
        note(format_args!("resolving unknown writes, which needs a quorum; waiting for up to {seconds} s"));
    }
    let mut settled = Settled::default();
    let end = context.runtime.now() + SETTLE_TIME;
    for Unknown { token, client, key } in unknown {
        let left = end - context.runtime.now();
        match client.with_timeout(left).resolve(&token).await {
            Ok(Resolved::Settled(WriteReply::Committed { revision, .. })) => {
                settled.committed += 1;
                if let Some(watch_latency) = watch_latency {
                    watch_latency.answered(key, revision, context.runtime.now());
                }
            }
            Ok(Resolved::Settled(_)) => settled.rolled_back += 1,
            Ok(Resolved::Unknowable(_)) => settled.unknowable += 1,
            Err(_) => {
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
