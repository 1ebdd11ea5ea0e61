//! Relations to other clusters, as a node reports them.

use std::time::Duration;

use kv_client::api::{FollowPhase, FollowStatus, KvFollowClient};
use kv_client::terminal;

use crate::cli::common::context::Context;
use crate::cli::common::nodes;

/// Returns the relations that a node knows; `None` if there are none, or it runs an earlier version or does not answer.
pub(super) async fn ask(context: &Context, node: Option<&str>, timeout: Duration) -> Option<FollowStatus> {
    let deadline = context.runtime.now() + timeout;
    let address = nodes::address(&context.client, &context.runtime, node?, deadline).await.ok()?;
    let status = KvFollowClient::new(context.remote(address))
        .follow_status(true)
        .deadline(deadline)
        .once()
        .await
        .ok()?;
    (status.following.is_some() || status.fenced_for.is_some()).then_some(status)
}

/// Returns a phrase if the cluster is a standby that could take over now, and otherwise the reason why not.
pub(super) fn check(status: Option<&FollowStatus>) -> Result<String, String> {
    let Some(following) = status.and_then(|status| status.following.as_ref()) else {
        return Err("this cluster follows no source".to_owned());
    };
    let text = |text: &str| terminal::field(text.as_bytes()).to_string();
    if let FollowPhase::Halted(reason) = &following.phase {
        return Err(format!("the standby has halted: {}", text(reason)));
    }
    if let Some(error) = &following.error {
        return Err(format!("the standby cannot follow: {}", text(error)));
    }
    match following.lag_ms {
        _ if following.phase != FollowPhase::Following => {
            Err("a switch has begun, and is not finished".to_owned())
        }
        _ if !following.has_copy || following.copied_keys.is_some() => {
            Err("the standby is copying its source".to_owned())
        }
        None => Err("the standby has not caught up with its source".to_owned()),
        Some(lag_ms) if lag_ms > LAG_MS_MAX => Err(format!("the standby is {} s behind", lag_ms / 1_000)),
        Some(_) => Ok("the standby follows its source".to_owned()),
    }
}

/// Lag above which a standby counts as behind. The alert `KvStandbyBehind` has the same limit.
const LAG_MS_MAX: u64 = 60_000;
