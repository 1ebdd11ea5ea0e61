//! What `cp` and `mv` print.

use kv_client::json::WriteObject;
use kv_client::{Outcome, Reason};
use serde::Serialize;

use super::names::Names;
use super::plan::{Entry, Found, Mode, Plan, Unplanned};
use crate::cli::common::context::Context;
use crate::cli::common::write;
use crate::cli::io::output::{note, print_json, print_line};
use crate::cli::transfer::bulk::{self, Account, AccountObject, KeyLine, counted};
use crate::cli::transfer::formats::quoted;
use crate::cli::usage::patterns;
use crate::cli::{Exit, Format};

/// Result of the writes.
pub(super) struct Done {
    pub(super) account: Account,
    /// Keys that others have kept from being copied or moved, by writing meanwhile.
    pub(super) left: usize,
    writes: Writes,
}

enum Writes {
    /// One transaction with this outcome, if there was anything to write.
    Atomic(Option<Outcome>),
    InParts,
}

#[derive(Serialize)]
struct CopiedObject {
    /// `None` in a dry run.
    #[serde(flatten)]
    account: Option<AccountObject>,
    dry_run: bool,
    keys: usize,
    create: usize,
    change: usize,
    unchanged: usize,
    conflicts: usize,
    locks: usize,
    message: String,
}

impl Done {
    pub(super) fn atomically(plan: &Plan, outcome: Option<Outcome>) -> Self {
        let account = Account::of_one_transaction(plan.written().count(), outcome.clone());
        Self { account, left: 0, writes: Writes::Atomic(outcome) }
    }

    pub(super) fn in_parts(account: Account) -> Self {
        Self { left: account.conflicts.len(), account, writes: Writes::InParts }
    }

    /// Prints the result. An output error does not change the exit code, since the outcome is known.
    pub(super) fn tell(&self, plan: &Plan, context: &Context) -> Exit {
        let has_conflicts = !self.account.has_failed() && self.left > 0;
        let exit = if has_conflicts { Exit::ConditionFailed } else { self.account.exit() };
        let message = match &self.writes {
            _ if !self.account.has_failed() => self.sentence(plan),
            Writes::Atomic(Some(Outcome::NotCommitted(Reason::ConditionFailed { .. }))) => {
                format!("{NOTHING}: other clients keep writing these keys")
            }
            Writes::Atomic(outcome) => outcome.iter().map(|it| write::sentence(it, context)).collect(),
            Writes::InParts => self.account.failure_text(ADVICE, context),
        };
        let _ = match context.format {
            Format::Json => {
                let account = Some(self.account.object(has_conflicts));
                print_json(&CopiedObject {
                    conflicts: self.left,
                    ..CopiedObject::new(plan, account, message)
                })
            }
            Format::Simple if exit != Exit::Done => return exit.because(message),
            Format::Simple if context.quiet => Ok(()),
            Format::Simple => print_line(&message),
        };
        exit
    }

    fn sentence(&self, plan: &Plan) -> String {
        let verb = if plan.mode == Mode::Copy { "copied" } else { "moved" };
        let mut sentence = format!("{} {verb}", counted(self.account.committed, "key"));
        match (self.account.revision, &self.writes) {
            (Some(revision), Writes::Atomic(_)) => sentence.push_str(&format!(" at revision {revision}")),
            (Some(revision), Writes::InParts) => sentence.push_str(&format!(" up to revision {revision}")),
            (None, _) => {}
        }
        let is_written = |entry: &&Entry| self.account.conflicts.binary_search(&entry.target).is_err();
        let replaced =
            plan.written().filter(|entry| matches!(entry.found, Found::Other(_))).filter(is_written);
        if let count @ 1.. = replaced.count() {
            sentence.push_str(&format!(", replacing {}", counted(count, "existing key")));
        }
        if let count @ 1.. = plan.entries.len() - plan.written().count() {
            sentence.push_str(&format!("; {} copied before", counted(count, "key")));
        }
        sentence.push_str(&locks_clause(plan));

        let left = counted(self.left, "key");
        match (plan.mode, self.left, self.account.conflicts.len()) {
            (_, 0, 0) => sentence,
            (Mode::Copy, ..) => format!("{sentence}; not overwritten: {left} that changed meanwhile"),
            (Mode::Move, 0, gone) => {
                format!("{sentence}; {} deleted or expired meanwhile", counted(gone, "key"))
            }
            (Mode::Move, ..) => {
                // That option would put an older value over a target that was written meanwhile.
                let how = if plan.may_overwrite { " without --overwrite" } else { "" };
                format!(
                    "{sentence}; {left} still at the source, because others wrote the source or the target meanwhile. To \
                     move the rest, repeat the command{how}"
                )
            }
        }
    }
}

fn locks_clause(plan: &Plan) -> String {
    match plan.lock_count {
        0 => String::new(),
        count => format!("; {} of locks left alone", counted(count, "key")),
    }
}

impl CopiedObject {
    fn new(plan: &Plan, account: Option<AccountObject>, message: String) -> Self {
        Self {
            dry_run: account.is_none(),
            account,
            keys: plan.entries.len(),
            create: count(plan, "create"),
            change: count(plan, "change"),
            unchanged: count(plan, "unchanged"),
            conflicts: 0,
            locks: plan.lock_count,
            message,
        }
    }
}

pub(super) fn preview(plan: &Plan, context: &Context) -> Result<Exit, Exit> {
    let written = plan.entries.iter().filter(|entry| !matches!(entry.found, Found::Copy(_)));
    let puts =
        written.map(|it| KeyLine { action: action(it.found), key: &it.target, value: Some(&it.value) });
    let deleted = plan.entries.iter().filter(|_| plan.mode == Mode::Move);
    let deletes = deleted.map(|it| KeyLine { action: "delete", key: &it.source.key, value: None });
    bulk::print_keys(puts.chain(deletes), context.format)?;
    let verb = if plan.mode == Mode::Copy { "copy" } else { "move" };
    let keys = counted(plan.entries.len(), "key");
    let message = format!("dry run, {NOTHING}: {keys} to {verb}{}", locks_clause(plan));
    match context.format {
        Format::Json => print_json(&CopiedObject::new(plan, None, message))?,
        Format::Simple if context.quiet => {}
        Format::Simple => note(message),
    }
    Ok(Exit::Done)
}

pub(super) fn unplanned(why: Unplanned, names: &Names, context: &Context) -> Exit {
    let source = quoted(&names.source);
    let (exit, code, sentence) = match why {
        Unplanned::Refused(refusal) => {
            (Exit::of_refusal(&refusal), refusal.code(), context.explain(&refusal))
        }
        Unplanned::NoSource { has_longer_keys } => {
            if !context.quiet {
                patterns::tell_literal(&names.source, "list");
            }
            let sentence = match (names.are_prefixes, has_longer_keys) {
                (true, _) => format!("no key begins with {source}"),
                (false, true) => {
                    format!("there is no key {source}; --prefix takes all keys that begin with it")
                }
                (false, false) => format!("there is no key {source}"),
            };
            (Exit::NotFound, "not_found", sentence)
        }
        Unplanned::OnlyLocks => {
            (Exit::NotFound, "not_found", format!("only keys of locks begin with {source}"))
        }
        Unplanned::Overlap(target) => {
            let sentence = format!(
                "the new key {} would also begin with {source}; go by way of another prefix",
                quoted(target)
            );
            (Exit::Usage, "overlap", sentence)
        }
        Unplanned::Occupied { count, example, is_newer } => {
            let others =
                if count > 1 { format!(" (one of {})", counted(count, "key")) } else { String::new() };
            let advice = if is_newer {
                ", which is newer than its source. Delete the key that you do not need: --overwrite would lose the newer value"
            } else {
                "; --overwrite replaces it"
            };
            let sentence = format!("{}{others} exists with another value or lease{advice}", quoted(example));
            (Exit::ConditionFailed, "condition_failed", sentence)
        }
        Unplanned::Lock(key) => {
            let sentence = format!(
                "{} belongs to a lock or an election, and only its holder may change it",
                quoted(key)
            );
            (Exit::Usage, "lock", sentence)
        }
        Unplanned::BadTarget(key, error) => {
            (Exit::Limit, "too_large", format!("the new name of {}: {error}", quoted(key)))
        }
        Unplanned::OutOfMemory => {
            let sentence =
                "the keys need more memory than this command may use; take longer prefixes one by one";
            (Exit::Limit, "too_large", sentence.to_owned())
        }
    };
    let message = format!("{NOTHING}: {sentence}");
    match context.format {
        Format::Json => print_json(&WriteObject::not_sent(code, message)).err().unwrap_or(exit),
        Format::Simple => exit.because(message),
    }
}

fn action(found: Found) -> &'static str {
    match found {
        Found::Missing => "create",
        Found::Other(_) | Found::Lock => "change",
        Found::Copy(_) => "unchanged",
    }
}

fn count(plan: &Plan, wanted: &str) -> usize {
    plan.entries.iter().filter(|entry| action(entry.found) == wanted).count()
}

pub(super) const ADVICE: &str = "To continue, repeat the command";
pub(super) const NOTHING: &str = "nothing was changed";
