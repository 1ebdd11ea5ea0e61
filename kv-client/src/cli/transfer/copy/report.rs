//! What `cp` and `mv` print.

use bytes::Bytes;
use kv_client::{Outcome, Reason, Refusal};
use serde::Serialize;

use super::names::Names;
use super::plan::{Found, Mode, Plan, Unplanned};
use crate::cli::common::context::Context;
use crate::cli::common::write;
use crate::cli::io::output::{WriteObject, note, print_json, print_line};
use crate::cli::transfer::bulk::{self, Account, AccountObject, KeyLine, counted};
use crate::cli::transfer::change::Change;
use crate::cli::transfer::formats::quoted;
use crate::cli::usage::patterns;
use crate::cli::{Exit, Format};

/// Result of the writes.
pub(super) struct Done {
    /// Account of the last step that was begun.
    pub(super) account: Account,
    /// Keys that were copied, or for `mv`, moved.
    finished: usize,
    /// Keys that others have kept from being copied or moved, by writing meanwhile.
    pub(super) left: usize,
    /// True if a source without a lease was not moved. The others may simply have expired.
    lacks_permanent_key: bool,
    failure: Failure,
}

/// How to describe writes that have failed.
enum Failure {
    /// As the outcome of the only transaction, if there was anything to write.
    Atomic(Option<Outcome>),
    /// As the numbers of the account, with this advice.
    Partial(&'static str),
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
    message: String,
}

impl Done {
    pub(super) fn atomically(plan: &Plan, outcome: Option<Outcome>) -> Self {
        let account = Account::of_one_transaction(plan.entries.len(), outcome.clone());
        let finished = if account.has_failed() { 0 } else { plan.entries.len() };
        Self { account, finished, left: 0, lacks_permanent_key: false, failure: Failure::Atomic(outcome) }
    }

    pub(super) fn copied(plan: &Plan, account: Account) -> Self {
        let left = account.conflicts.len();
        let failure = Failure::Partial(advice_while_copying(plan.mode));
        Self { account, finished: plan.entries.len() - left, left, lacks_permanent_key: false, failure }
    }

    pub(super) fn moved(plan: &Plan, deletes: &[Change], account: Account) -> Self {
        let is_moved = |key: &Bytes| {
            deletes.binary_search_by(|delete| delete.key.cmp(key)).is_ok()
                && account.conflicts.binary_search(key).is_err()
        };
        let lacks_permanent_key =
            plan.entries.iter().any(|it| it.is_permanent() && !is_moved(&it.source.key));
        let finished = account.committed;
        let left = if account.has_failed() { 0 } else { plan.entries.len() - finished };
        Self {
            account,
            finished,
            left,
            lacks_permanent_key,
            failure: Failure::Partial(ADVICE_WHILE_DELETING),
        }
    }

    /// Prints the result. An output error does not change the exit code, since the outcome is known.
    pub(super) fn tell(&self, plan: &Plan, context: &Context) -> Exit {
        let has_conflicts = !self.account.has_failed() && (self.left > 0 || self.lacks_permanent_key);
        let exit = if has_conflicts { Exit::ConditionFailed } else { self.account.exit() };
        let message = match &self.failure {
            _ if !self.account.has_failed() => self.sentence(plan),
            Failure::Atomic(Some(Outcome::NotCommitted(Reason::ConditionFailed { .. }))) => {
                format!("{NOTHING}: other clients keep writing these keys")
            }
            Failure::Atomic(outcome) => outcome.iter().map(|it| write::sentence(it, context)).collect(),
            Failure::Partial(advice) => self.account.failure_text(advice, context),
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
        let unchanged = if plan.mode == Mode::Copy { count(plan, "unchanged") } else { 0 };
        let verb = if plan.mode == Mode::Copy { "copied" } else { "moved" };
        let mut sentence = format!("{} {verb}", counted(self.finished - unchanged, "key"));
        match (self.account.revision, &self.failure) {
            (Some(revision), Failure::Atomic(_)) => sentence.push_str(&format!(" at revision {revision}")),
            (Some(revision), Failure::Partial(_)) => {
                sentence.push_str(&format!(" up to revision {revision}"))
            }
            (None, _) => {}
        }
        if let overwritten @ 1.. = count(plan, "change") {
            sentence.push_str(&format!(", replacing {}", counted(overwritten, "existing key")));
        }
        if unchanged > 0 {
            sentence.push_str(&format!("; {} copied before", counted(unchanged, "key")));
        }

        let left = counted(self.left, "key");
        let gone = counted(plan.entries.len() - self.finished, "key");
        match plan.mode {
            Mode::Copy if self.left > 0 => {
                format!("{sentence}; not overwritten: {left} that changed meanwhile")
            }
            Mode::Move if self.left > 0 => format!(
                "{sentence}; {left} still at the source, because others changed the source or the target meanwhile. To \
                 move the latest values, repeat the command with --overwrite"
            ),
            Mode::Move if self.lacks_permanent_key => {
                format!(
                    "{sentence}; others deleted {gone} meanwhile, and the target may still have the old values"
                )
            }
            Mode::Move if self.finished < plan.entries.len() => {
                format!("{sentence}; {gone} expired meanwhile")
            }
            Mode::Copy | Mode::Move => sentence,
        }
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
    let message = format!("dry run, {NOTHING}: {} to {verb}", counted(plan.entries.len(), "key"));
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
        Unplanned::Overlap(target) => {
            let sentence = format!(
                "the new key {} would also begin with {source}; go by way of another prefix",
                quoted(target)
            );
            (Exit::Usage, "overlap", sentence)
        }
        Unplanned::Occupied { count, first } => {
            let others =
                if count > 1 { format!(" (the first of {})", counted(count, "key")) } else { String::new() };
            let sentence = format!(
                "{}{others} exists with another value or lease; --overwrite replaces it",
                quoted(first)
            );
            (Exit::ConditionFailed, "condition_failed", sentence)
        }
        Unplanned::BadTarget(key, error) => {
            (Exit::Limit, "too_large", format!("the new name of {}: {error}", quoted(key)))
        }
        Unplanned::TooLargeForLease(key) => {
            (Exit::Limit, "too_large", format!("the value of {} is too large to keep its TTL", quoted(key)))
        }
        Unplanned::OutOfMemory => {
            let sentence =
                "the keys need more memory than this command may use; take longer prefixes one by one";
            (Exit::Limit, "too_large", sentence.to_owned())
        }
    };
    not_sent(exit, code, format!("{NOTHING}: {sentence}"), context)
}

/// Reports that `mv` could not read its copies.
pub(super) fn unverified(refusal: &Refusal, context: &Context) -> Exit {
    let advice = advice_while_copying(Mode::Move);
    let message =
        format!("stopped: the copies could not be verified: {}. {advice}", context.explain(refusal));
    not_sent(Exit::of_refusal(refusal), refusal.code(), message, context)
}

fn not_sent(exit: Exit, code: &'static str, message: String, context: &Context) -> Exit {
    match context.format {
        Format::Json => print_json(&WriteObject::not_sent(code, message)).err().unwrap_or(exit),
        Format::Simple => exit.because(message),
    }
}

fn action(found: Found) -> &'static str {
    match found {
        Found::Missing => "create",
        Found::Other(_) => "change",
        Found::Copy(_) => "unchanged",
    }
}

fn count(plan: &Plan, wanted: &str) -> usize {
    plan.entries.iter().filter(|entry| action(entry.found) == wanted).count()
}

pub(super) fn advice_while_copying(mode: Mode) -> &'static str {
    match mode {
        Mode::Copy => "To copy the rest, just repeat the command",
        Mode::Move => "This run has deleted no source. To continue, just repeat the command",
    }
}

pub(super) const ADVICE_WHILE_DELETING: &str = "All keys are copied, and these are the deletes of the sources. To delete the rest, just repeat the command";
pub(super) const NOTHING: &str = "nothing was changed";
