//! Members in sentences. People know a member by its name, while the id of its node changes with each rebuild.

use crate::api::Roster;
use crate::console::terminal;

/// Returns whether any member has a name other than the id of its node.
pub fn has_names(roster: &Roster) -> bool {
    roster.members.iter().any(|member| member.node.is_some_and(|node| member.name != node.to_string()))
}

/// Returns the name of a node's member, if the members have names.
pub fn name(roster: &Roster, id: u64) -> Option<String> {
    let member = roster.of_node(id).filter(|member| has_names(roster) && !member.name.is_empty())?;
    Some(terminal::field(member.name.as_bytes()).into_owned())
}

/// Returns `member NAME` for every member if any has a name, so that no sentence mixes the forms. Otherwise, and for a node
/// that is no member, returns `node ID`.
pub fn node(roster: &Roster, id: u64) -> String {
    match name(roster, id) {
        Some(name) if roster.members.iter().any(|member| member.node == Some(id)) => format!("member {name}"),
        Some(name) => format!("the new node of member {name}"),
        None => format!("node {id}"),
    }
}

/// Returns an address, with its member if the members have names.
pub fn address(roster: &Roster, address: &str) -> String {
    let member = roster.members.iter().find(|member| member.address == address && has_names(roster));
    match member.and_then(|member| member.node) {
        Some(id) => format!("{} ({address})", node(roster, id)),
        None => address.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::RosterMember;

    fn roster(members: &[(u64, &str)]) -> Roster {
        let listed = |(node, name): &(u64, &str)| {
            let mut member = RosterMember::of_node(*node, format!("a:{node}"), true, None);
            member.name = (*name).to_owned();
            member
        };
        Roster::new(members.iter().map(listed).collect(), true)
    }

    #[test]
    fn all_members_are_named_alike() {
        let plain = roster(&[(1, "1"), (2, "2")]);
        assert_eq!([node(&plain, 1), address(&plain, "a:2")], ["node 1", "a:2"]);

        let mut named = roster(&[(1, "1"), (1000, "2"), (3, "kv3"), (4, "a\nb")]);
        named.members.iter_mut().find(|member| member.name == "kv3").unwrap().successor = Some(1001);
        let expected = [
            "member 1",
            "member 2",
            "member kv3",
            "the new node of member kv3",
            r#"member "a\nb""#,
            "node 9",
        ];
        assert_eq!([1, 1000, 3, 1001, 4, 9].map(|id| node(&named, id)), expected);
        assert_eq!(address(&named, "a:3"), "member kv3 (a:3)");
    }
}
