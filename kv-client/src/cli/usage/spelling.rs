//! Commands and options that a word may be a misspelling of.

use clap::{Arg, Command};

/// Commands that remove data, members or rights. A similar spelling is no reason to suggest them.
const DESTRUCTIVE_COMMANDS: &[&str] = &[
    "abandon",
    "cancel",
    "delete",
    "disable",
    "new-key",
    "remove",
    "replace",
    "resize",
    "revert",
    "revoke",
    "revoke-permission",
    "revoke-role",
    "switch",
    "unfence",
];
/// Options that skip a check or end something.
const DESTRUCTIVE_OPTIONS: &[&str] = &["abort", "close", "end", "end-unused", "force", "replace", "yes"];
/// Options with which `delete` removes many keys.
const RANGE_OPTIONS: &[&str] = &["from", "prefix", "to"];

pub(super) fn similar_command<'a>(parent: &'a Command, word: &str) -> Option<&'a str> {
    let visible = parent.get_subcommands().filter(|command| !command.is_hide_set());
    nearest(visible.map(Command::get_name), word).filter(|name| !DESTRUCTIVE_COMMANDS.contains(name))
}

/// Returns the name of an option, without hyphens.
pub(super) fn similar_option<'a>(command: &'a Command, word: &str) -> Option<&'a str> {
    let visible = command.get_arguments().filter(|option| !option.is_hide_set());
    let name = nearest(visible.filter_map(Arg::get_long), word)?;
    let deletes_range = command.get_name() == "delete" && RANGE_OPTIONS.contains(&name);
    let is_destructive = deletes_range || DESTRUCTIVE_OPTIONS.contains(&name);
    (name == word || !is_destructive).then_some(name)
}

/// Returns the name that the word abbreviates, or from which it differs by a slip of the fingers.
fn nearest<'a>(names: impl Iterator<Item = &'a str>, word: &str) -> Option<&'a str> {
    let slips_max = if word.len() > 6 { 2 } else { 1 };
    let slips =
        |name: &str| (0..=slips_max).find(|count| is_within(name.as_bytes(), word.as_bytes(), *count));
    let abbreviated = |name: &str| (word.len() > 2 && name.starts_with(word)).then_some(slips_max + 1);
    let ranked = names.filter_map(|name| Some((slips(name).or_else(|| abbreviated(name))?, name)));
    ranked.min().map(|(_, name)| name)
}

/// Returns whether two words differ by at most `slips` letters that are missing, added, wrong or swapped.
fn is_within(one: &[u8], other: &[u8], slips: usize) -> bool {
    let ([first, one_rest @ ..], [second, other_rest @ ..]) = (one, other) else {
        return one.len() + other.len() <= slips;
    };
    if first == second {
        return is_within(one_rest, other_rest, slips);
    }
    let Some(left) = slips.checked_sub(1) else { return false };
    let is_swapped = one_rest.first() == Some(second) && other_rest.first() == Some(first);
    is_within(one_rest, other, left)
        || is_within(one, other_rest, left)
        || is_within(one_rest, other_rest, left)
        || (is_swapped && is_within(&one[2..], &other[2..], left))
}
