//! Members in sentences. People know a member by its name, while the id of its node changes with each rebuild.

use std::time::Duration;

use kv_client::api::{Roster, RosterMember};
use kv_client::terminal;

use super::context::Context;

/// Returns `member NAME`, or `node ID` if the name says no more than that.
pub(crate) fn member(member: &RosterMember) -> String {
    match member.node {
        None => format!("member {}", member.id),
        Some(node) if member.name.is_empty() || member.name == node.to_string() => format!("node {node}"),
        Some(_) => format!("member {}", terminal::field(member.name.as_bytes())),
    }
}

/// As [`member`], for the member whose node has this id. Without one, the id must do.
pub(crate) fn node(roster: &Roster, id: u64) -> String {
    let listed = roster.members.iter().find(|listed| listed.node == Some(id));
    listed.map_or_else(|| format!("node {id}"), member)
}

/// Returns the members for the sentences of a command that works without them; none if that takes long.
pub(crate) async fn look_up(context: &Context) -> Roster {
    let timeout = LOOKUP_TIME_MAX.min(context.client.timeout() / 4);
    context.client.with_timeout(timeout).roster().await.unwrap_or_default()
}

const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_called_by_its_name() {
        let listed = |node, name: &str| {
            let mut member = RosterMember::of_node(node, "a:1".to_owned(), true, None);
            member.name = name.to_owned();
            member
        };
        let members = vec![listed(1, "1"), listed(1000, "2"), listed(3, "kv3"), listed(4, "a\nb")];
        let roster = Roster::new(members, true);
        let expected = ["node 1", "member 2", "member kv3", r#"member "a\nb""#, "node 9"];
        assert_eq!([1, 1000, 3, 4, 9].map(|id| node(&roster, id)), expected);
    }
}
