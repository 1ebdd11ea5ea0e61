//! Relations to other clusters, as a node reports them.

use std::time::Duration;

use kv_client::api::{FollowStatus, KvFollowClient};

use crate::cli::context::Context;
use crate::cli::nodes;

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
