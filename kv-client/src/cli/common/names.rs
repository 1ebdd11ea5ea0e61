//! Members in sentences. People know a member by its name, while the id of its node changes with each rebuild.

use std::time::Duration;

use kv_client::api::{Roster, RosterMember};
pub(crate) use kv_client::survey::names::{address, has_names, name, node};
use kv_client::terminal;

use super::context::Context;

/// Returns `member NAME`, or `node ID` if the name says no more than that. For a sentence about several members, use [`node`].
pub(crate) fn member(member: &RosterMember) -> String {
    match member.node {
        None => format!("member {}", member.id),
        Some(node) if member.name.is_empty() || member.name == node.to_string() => format!("node {node}"),
        Some(_) => format!("member {}", terminal::field(member.name.as_bytes())),
    }
}

/// Returns the members for the sentences of a command that works without them; none if that takes long.
pub(crate) async fn look_up(context: &Context) -> Roster {
    let timeout = LOOKUP_TIME_MAX.min(context.client.timeout() / 4);
    context.client.with_timeout(timeout).roster().await.unwrap_or_default()
}

const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);
