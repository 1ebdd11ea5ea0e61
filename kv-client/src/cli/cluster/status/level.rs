//! Format level of the cluster, and the members that keep it from rising.

use kv_client::api::{self, Roster};
use kv_client::survey::counter;
use serde::Serialize;

use crate::cli::common::names;
use crate::cli::common::nodes::NodeAnswer;

/// Format level of a cluster. Its JSON is a part of `status`.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct FormatLevel<'a> {
    level: u64,
    /// Highest level that the program of any member supports.
    supported: u64,
    /// Members that have a setting, or that keep the cluster below `supported`.
    held_by: Vec<Holder<'a>>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Holder<'a> {
    id: u64,
    address: &'a str,
    reason: Reason,
    /// Highest level that the member allows, if it tells it.
    level: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Reason {
    /// The member was started with `format_level_max`.
    Setting,
    /// It runs an older program.
    Version,
    /// It does not answer.
    Silent,
}

impl<'a> FormatLevel<'a> {
    /// Returns the level of the cluster to which `reference` belongs, or `None` if no member tells it.
    pub(super) fn of(reference: &'a api::Status, asked: &'a [NodeAnswer<api::Status>]) -> Option<Self> {
        let status_of = |member: &api::Member| {
            let mut answers = asked.iter().filter_map(|node| node.answer.as_ref().ok());
            answers.find(|status| status.incarnation == member.incarnation && status.id == member.id)
        };
        let highest = |name| reference.members.iter().filter_map(|it| counter(status_of(it)?, name)).max();
        let level = highest("format_level")?;
        let supported = highest("format_level_supported")?;
        let mut held_by = Vec::new();
        for member in &reference.members {
            let status = status_of(member);
            let setting = status.and_then(|status| counter(status, "format_level_max"));
            let own = status.and_then(|status| counter(status, "format_level_supported"));
            let (reason, allowed) = match status {
                _ if setting.is_some() => (Reason::Setting, setting),
                _ if level == supported || own == Some(supported) => continue,
                Some(_) => (Reason::Version, own),
                None => (Reason::Silent, None),
            };
            held_by.push(Holder { id: member.id, address: &member.address, reason, level: allowed });
        }
        Some(Self { level, supported, held_by })
    }

    /// Returns the lines for people.
    pub(super) fn lines(&self, roster: &Roster) -> Vec<String> {
        let Self { level, supported, .. } = self;
        let mut lines = vec![if level < supported {
            format!("format level {level}; not switched to level {supported} yet")
        } else {
            format!("format level {level}")
        }];
        for Holder { id, reason, level: allowed, .. } in &self.held_by {
            let name = names::node(roster, *id);
            lines.push(match (reason, allowed) {
                (Reason::Setting, Some(allowed)) if allowed < level => {
                    format!(
                        "WARNING: {name} has --format-level-max {allowed}, but the switch is already made"
                    )
                }
                (Reason::Setting, Some(allowed)) => {
                    format!("  {name} holds it: --format-level-max {allowed}")
                }
                (Reason::Silent, _) => format!("  {name} may hold it: its version is not known"),
                _ => format!("  {name} holds it: it runs an older version"),
            });
        }
        lines
    }
}
