//! The members as the nodes know them, and whether enough of them answer.

use kv_client::api::{Member, Roster, Status};

use super::{answered, survey};
use crate::cli::common::names;
use crate::cli::common::nodes::NodeAnswer;

/// Returns the members that the node with the latest term lists.
fn members(asked: &[NodeAnswer<Status>]) -> &[Member] {
    let listing = answered(asked).filter(|status| !status.members.is_empty());
    listing.max_by_key(|status| status.term).map_or(&[], |status| &status.members)
}

/// Returns the id of the member at an address, which the node itself may not tell.
pub(super) fn id_at(asked: &[NodeAnswer<Status>], address: &str) -> Option<u64> {
    members(asked).iter().find(|member| member.address == address).map(|member| member.id)
}

/// If too few voters answer, says so, and which ones are missing.
pub(super) fn loss(asked: &[NodeAnswer<Status>], roster: &Roster) -> Option<String> {
    let Shortage { count, missing } = shortage(asked, roster)?;
    if survey(asked).describe().leader.is_some() {
        // Only this command is cut off from them.
        return None;
    }
    Some(format!(
        "THE QUORUM IS LOST: {count}.\n Start {missing}\n If they run, they may still serve on the other side of a partition"
    ))
}

/// Lack of voters, as parts of a sentence.
pub(super) struct Shortage {
    /// Numbers of the voters that answer, and that are needed.
    pub(super) count: String,
    /// Voters that do not answer.
    pub(super) missing: String,
}

/// Returns the lack of voters, if too few answer.
pub(super) fn shortage(asked: &[NodeAnswer<Status>], roster: &Roster) -> Option<Shortage> {
    let voters = || members(asked).iter().filter(|member| member.voter);
    let missing: Vec<_> = voters()
        .filter(|voter| {
            answered(asked).all(|status| (status.id, status.incarnation) != (voter.id, voter.incarnation))
        })
        .collect();
    let (count, needed) = (voters().count(), voters().count() / 2 + 1);
    let answering = count - missing.len();
    if count == 0 || answering >= needed {
        return None;
    }
    let missing: Vec<_> = missing
        .into_iter()
        .map(|voter| format!("{} ({})", names::node(roster, voter.id), voter.address))
        .collect();
    let verb = if answering == 1 { "answers" } else { "answer" };
    let count = format!("{answering} of {count} voters {verb}, {needed} are needed");
    Some(Shortage { count, missing: missing.join(" or ") })
}
