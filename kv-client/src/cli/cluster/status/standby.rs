//! Relations to other clusters, as a node reports them.

use std::time::Duration;

use kv_client::api::{FollowPhase, FollowStatus, Following, KvStandbyClient};
use kv_client::terminal;

use crate::cli::common::context::Context;
use crate::cli::common::nodes;

/// A node has not answered.
pub(super) struct Unanswered;

/// Returns the relations that a node knows; `None` if there are none.
pub(super) async fn ask(
    context: &Context,
    node: Option<&str>,
    timeout: Duration,
) -> Result<Option<FollowStatus>, Unanswered> {
    let deadline = context.runtime.now() + timeout;
    let node = node.ok_or(Unanswered)?;
    let address =
        nodes::address(&context.client, &context.runtime, node, deadline).await.map_err(|_| Unanswered)?;
    match KvStandbyClient::new(context.remote(address)).follow_status(true).deadline(deadline).once().await {
        Ok(status) => Ok((status.following.is_some() || status.fenced_for.is_some()).then_some(status)),
        Err(_) => Err(Unanswered),
    }
}

/// Judges the leader's answer. Returns `None` if the cluster is no standby.
pub(super) fn check(answer: Result<Option<FollowStatus>, Unanswered>) -> Option<Result<String, String>> {
    match answer {
        Ok(status) => Some(check_following(&status?.following?)),
        Err(Unanswered) => Some(Err("the leader does not report whether it follows a source".to_owned())),
    }
}

/// Returns a phrase if the standby could take over now, and otherwise the reason why not.
fn check_following(following: &Following) -> Result<String, String> {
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
