//! `member list`

use clap::Args;
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use kv_client::api::{Roster, RosterMember};
use kv_client::terminal;
use serde::Serialize;

use super::named;
use crate::cli::common::context::Context;
use crate::cli::io::output::{print_json, print_line};
use crate::cli::{Exit, Format};

/// List the members with their names, roles and URLs; works without a quorum
#[derive(Debug, Args)]
pub(super) struct List {}

#[derive(Debug, Serialize)]
struct ListObject<'a> {
    members: Vec<ListedObject<'a>>,
}

/// JSON of one member.
#[derive(Debug, Serialize)]
pub(in crate::cli) struct ListedObject<'a> {
    id: u64,
    node: Option<u64>,
    name: &'a str,
    number: Option<u64>,
    address: &'a str,
    peer_urls: &'a [String],
    client_urls: &'a [String],
    voter: bool,
    learner: bool,
    started: bool,
}

impl<'a> ListedObject<'a> {
    /// Returns the JSON of all members.
    pub(in crate::cli) fn all(roster: &'a Roster) -> Vec<Self> {
        let object = |member: &'a RosterMember| Self {
            id: member.id,
            node: member.node,
            name: &member.name,
            number: member.number,
            address: &member.address,
            peer_urls: &member.peer_urls,
            client_urls: &member.client_urls,
            voter: member.voter,
            learner: member.learner,
            started: member.node.is_some(),
        };
        roster.members.iter().map(object).collect()
    }
}

impl List {
    pub(super) async fn run(self, context: &Context) -> Result<Exit, Exit> {
        let roster = named::roster(context).await?;
        match context.format {
            Format::Json => print_json(&ListObject { members: ListedObject::all(&roster) })?,
            Format::Simple => print_line(&table(&roster))?,
        }
        Ok(Exit::Done)
    }
}

fn table(roster: &Roster) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_header(["id", "name", "number", "node", "role", "peer URLs", "client URLs"]);
    for column in table.column_iter_mut() {
        column.set_padding((0, 1));
    }
    let cell =
        |text: &str| if text.is_empty() { "-".into() } else { terminal::field(text.as_bytes()).into_owned() };
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
    for member in &roster.members {
        table.add_row([
            member.id.to_string(),
            cell(&member.name),
            number(member.number),
            number(member.node),
            role(member).to_owned(),
            cell(&member.peer_urls.join(",")),
            cell(&member.client_urls.join(",")),
        ]);
    }
    table.trim_fmt()
}

fn role(member: &RosterMember) -> &'static str {
    if member.node.is_none() {
        "unstarted"
    } else if member.voter {
        "voter"
    } else if member.learner {
        "learner"
    } else {
        "joining"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_control_the_terminal_or_begin_a_row() {
        let mut member = RosterMember::of_node(1, "a:1".to_owned(), true, Some(1));
        member.name = "x\n\u{1b}[2J".to_owned();
        let table = table(&Roster::new(vec![member], true));
        assert_eq!(table.lines().count(), 2, "{table}");
        assert!(table.contains(r#""x\n\u001b[2J""#), "{table}");
    }
}
