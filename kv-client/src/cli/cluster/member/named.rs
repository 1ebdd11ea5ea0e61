//! Members as arguments of commands: by the id of their node, their name or their number.

use std::time::Duration;

use kv_client::api::{FindError, Roster, RosterMember};
use kv_client::terminal;

use super::TIMEOUT_DEFAULT;
use crate::cli::Exit;
use crate::cli::common::context::Context;

/// Member that an argument means.
pub(in crate::cli) enum Named {
    /// Member of the roster.
    Listed(RosterMember),
    /// Id of a node, which the leader checks itself.
    Node(u64),
}

impl Named {
    /// Finds the member that `text` means. Fails if it is also the name or number of another one.
    pub(in crate::cli) async fn find(context: &Context, text: &str) -> Result<Self, Exit> {
        let Ok(id) = text.parse::<u64>() else { return listed(context, text).await.map(Self::Listed) };
        // An id needs no roster, so most of the time is left for the change.
        let timeout = context.client_with_default(TIMEOUT_DEFAULT).timeout();
        let Ok(roster) = context.client.with_timeout(LOOKUP_TIME_MAX.min(timeout / 4)).roster().await else {
            return Ok(Self::Node(id));
        };
        match roster.find(text) {
            Err(FindError::Unknown(_)) => Ok(Self::Node(id)),
            Ok(member) if member.successor == Some(id) => Ok(Self::Node(id)),
            _ => choose(context, &roster, text).map(Self::Listed),
        }
    }

    /// Returns the id of the member's node. Fails if it has none yet.
    pub(in crate::cli) fn node(&self, context: &Context) -> Result<u64, Exit> {
        match self {
            Self::Node(id) => Ok(*id),
            Self::Listed(member) => member.node.ok_or_else(|| {
                let message = format!("not changed: member {} has not started", member.id);
                context.fail(Exit::ConditionFailed, "not_started", message)
            }),
        }
    }
}

/// Returns the member of the roster that `text` means.
pub(super) async fn listed(context: &Context, text: &str) -> Result<RosterMember, Exit> {
    choose(context, &roster(context).await?, text)
}

/// Returns the members, or reports why that failed.
pub(super) async fn roster(context: &Context) -> Result<Roster, Exit> {
    context.client.roster().await.map_err(|refusal| context.refused("cannot list the members", &refusal))
}

fn choose(context: &Context, roster: &Roster, text: &str) -> Result<RosterMember, Exit> {
    let found = roster.find(text).or_else(|error| match error {
        FindError::Unknown(_) => of_etcdctl(roster, text).ok_or(error),
        _ => Err(error),
    });
    let member = found.map_err(|error| match error {
        FindError::Ambiguous(..) => context.fail(Exit::Usage, "ambiguous_member", error.to_string()),
        _ => context.fail(Exit::NotFound, "unknown_member", error.to_string()),
    })?;
    let matches =
        |other: &&RosterMember| other.name == text || other.number.is_some_and(|it| text.parse() == Ok(it));
    if let Some(other) = roster.members.iter().filter(matches).find(|other| other.id != member.id) {
        let message = format!(
            "`{}` may mean {} or {}: write {:#x} or {:#x}",
            terminal::line(text.as_bytes()),
            with_id(member),
            with_id(other),
            member.id,
            other.id
        );
        return Err(context.fail(Exit::Usage, "ambiguous_member", message));
    }
    Ok(member.clone())
}

/// Returns the member with this id as `etcdctl` prints it, in hexadecimal. Digits alone are decimal, and a text that
/// begins with a letter is a name, so these need `0x`.
fn of_etcdctl<'a>(roster: &'a Roster, text: &str) -> Option<&'a RosterMember> {
    let is_plainly_hexadecimal =
        text.starts_with(|it: char| it.is_ascii_digit()) && text.parse::<u64>().is_err();
    let digits = text.strip_prefix("0x").or_else(|| is_plainly_hexadecimal.then_some(text))?;
    let id = u64::from_str_radix(digits, 16).ok()?;
    roster.members.iter().find(|member| member.id == id)
}

/// Describes a member by its node.
fn with_id(member: &RosterMember) -> String {
    match member.node {
        None => format!("member {}", member.id),
        Some(node) if member.name == node.to_string() => format!("node {node}"),
        Some(node) => format!("node {node} ({})", terminal::field(member.name.as_bytes())),
    }
}

/// Time for the roster, if the command can do without it.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(5);
