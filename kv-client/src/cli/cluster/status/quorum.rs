//! Lack of voters, and what to do about it.

use kv_client::api::{Roster, Status};

use super::attendance::{Attendance, Presence};
use super::survey;
use crate::cli::common::names;
use crate::cli::common::nodes::NodeAnswer;

/// If too few voters answer, says so, and which ones are missing.
pub(super) fn loss(asked: &[NodeAnswer<Status>], roster: &Roster) -> Option<String> {
    let Shortage { count, advice, is_certain, may_serve } = shortage(asked, roster)?;
    if survey(asked).describe().leader.is_some() {
        // Only this command is cut off from them.
        return None;
    }

    let headline = if is_certain { "THE QUORUM IS LOST" } else { "CANNOT REACH A QUORUM" };
    let mut lines = vec![format!("{headline}: {count}.")];
    for mut sentence in advice {
        sentence[..1].make_ascii_uppercase();
        lines.push(sentence);
    }
    if may_serve {
        lines.push("If they run, they may still serve on the other side of a partition".to_owned());
    }
    Some(lines.join("\n "))
}

/// Lack of voters, as parts of a sentence.
pub(super) struct Shortage {
    /// Numbers of the voters that answer, and that are needed.
    pub(super) count: String,
    /// Clauses that name the missing voters, and the remedy.
    pub(super) advice: Vec<String>,
    /// The voters that could not be asked would not make a quorum either.
    is_certain: bool,
    /// The voters that are out of sight could be a quorum by themselves.
    may_serve: bool,
}

/// Returns the lack of voters, if too few answer.
pub(super) fn shortage(asked: &[NodeAnswer<Status>], roster: &Roster) -> Option<Shortage> {
    let attendance = Attendance::new(asked, roster);
    let voters = || attendance.members.iter().filter(|member| member.voter);
    let named = |presence| -> Vec<String> {
        let found = voters().filter(|voter| attendance.presence(voter) == presence);
        found.map(|voter| format!("{} ({})", names::node(roster, voter.id), voter.address)).collect()
    };
    let [answering, emptied, silent, unasked] =
        [Presence::Answers, Presence::Emptied, Presence::Silent, Presence::Unasked].map(named);
    let count = voters().count();
    let needed = count / 2 + 1;
    if count == 0 || answering.len() >= needed {
        return None;
    }

    let mut advice = Vec::new();
    if !silent.is_empty() {
        advice.push(format!("start {}", silent.join(" or ")));
    }
    if !unasked.is_empty() {
        advice.push(format!("this command could not ask {}", unasked.join(" or ")));
    }
    if !emptied.is_empty() {
        advice.push(format!("check the volume of {}: the data is missing", emptied.join(" and ")));
    }
    if count - emptied.len() < needed {
        advice.push(
            "if it is gone, restore a backup, or use `kv-server recover` on a node with data".to_owned(),
        );
    }

    let verb = if answering.len() == 1 { "answers" } else { "answer" };
    let data = if emptied.is_empty() { "" } else { " with data" };
    Some(Shortage {
        count: format!("{} of {count} voters {verb}{data}, {needed} are needed", answering.len()),
        advice,
        is_certain: answering.len() + unasked.len() < needed,
        may_serve: silent.len() + unasked.len() >= needed,
    })
}
