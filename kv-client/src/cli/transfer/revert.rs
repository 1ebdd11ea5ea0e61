//! `revert PREFIX --to TIME|REVISION`

mod past;
mod plan;

use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use indicatif::HumanCount;
use kv_client::api::{KvError, Point};
use kv_client::{Refusal, point, shell};
use serde::Serialize;

use self::past::PastError;
use self::plan::Plan;
use super::bulk::{self, Account, AccountObject, KeyLine, counted};
use super::change::Change;
use crate::cli::common::context::Context;
use crate::cli::common::question;
use crate::cli::io::input;
use crate::cli::io::output::{note, print_json, print_line};
use crate::cli::usage::patterns;
use crate::cli::{Exit, Format};

/// Put keys back as they were at an earlier time, from the history or a backup
///
/// Shows what would change, and asks. Keys that were created since are deleted. A key that changes after the preview
/// is not overwritten. Keys that had a lease, and new keys that have one, are left alone, so that no lock comes back
/// or is taken away. So are the records of flows, which would run their finished steps again, unless PREFIX begins with
/// `flows/`.
#[derive(Debug, Args)]
pub(crate) struct Revert {
    /// Keys that begin with PREFIX
    #[arg(required_unless_present_any = ["prefix_flag", "all"])]
    prefix: Option<OsString>,
    /// The same as PREFIX
    #[arg(long = "prefix", value_name = "PREFIX", conflicts_with = "prefix")]
    prefix_flag: Option<OsString>,
    /// All keys
    #[arg(long, conflicts_with_all = ["prefix", "prefix_flag"])]
    all: bool,
    /// A revision, or a time: 14:02, '2026-03-01 14:02', 2026-03-01T13:02:00Z, '10m ago'
    #[arg(long, value_name = "TIME|REVISION")]
    to: String,
    /// Print all that would change, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
    /// Make the changes that a dry run has shown at this revision, and leave keys alone that changed since
    #[arg(long, value_name = "REVISION", value_parser = input::number(0..=u64::MAX))]
    previewed: Option<u64>,
}

/// JSON of the result.
#[derive(Serialize)]
struct RevertedObject {
    /// `None` in a dry run.
    #[serde(flatten)]
    account: Option<AccountObject>,
    dry_run: bool,
    to_rev: u64,
    source: &'static str,
    previewed_rev: u64,
    create: usize,
    change: usize,
    delete: usize,
    unchanged: usize,
    leased: usize,
    flows: usize,
    conflicts: usize,
    message: String,
}

impl Revert {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        self.revert(context).await.unwrap_or_else(|exit| exit)
    }

    async fn revert(&self, context: &Context) -> Result<Exit, Exit> {
        bulk::refuse_token_file(context)?;
        if self.prefix().is_empty() && !self.all {
            return Err(Exit::Usage.because("the prefix is empty; to revert all keys, use --all"));
        }
        let point = point::parse(&self.to, context.runtime.wall_ms());
        let point = point.map_err(|why| Exit::Usage.because(format_args!("--to: {why}")))?;
        if self.previewed.is_some() && matches!(point, Point::TimeMs(_)) {
            return Err(Exit::Usage
                .because("with --previewed, --to must be the revision that the dry run has printed"));
        }
        context.set_unfinished(NOTHING.to_owned());
        let plan = Plan::make(self.prefix(), point, self.previewed, context).await;
        let plan = plan.map_err(|error| unread(error, context))?;
        if plan.changes.is_empty() && plan.unchanged == 0 && !context.quiet {
            patterns::tell_literal(&self.prefix(), "list");
        }

        self.preview(&plan, context)?;
        // The revision stays the same, while `10m ago` moves on.
        let as_previewed = format!("{} --previewed {} --yes", self.line(plan.to, context), plan.seen);
        if self.dry_run {
            let mut message = format!("dry run, {NOTHING}");
            if !plan.changes.is_empty() {
                message.push_str(&format!(". To make exactly these changes:\n  {as_previewed}"));
            }
            match context.format {
                Format::Json => print_json(&RevertedObject::new(&plan, None, message))?,
                Format::Simple if context.quiet => {}
                Format::Simple => note(message),
            }
            return Ok(Exit::Done);
        }
        if !self.yes && !plan.changes.is_empty() {
            confirm(&plan, &as_previewed, context).await?;
        }
        let advice = format!("It is safe to continue with `{as_previewed}`");
        let account = bulk::apply(&plan.changes, "writing", &advice, context).await;
        Ok(self.report(&plan, &account, &advice, context))
    }

    /// Prints the changes, and a summary to stderr.
    fn preview(&self, plan: &Plan, context: &Context) -> Result<(), Exit> {
        if self.yes && context.quiet {
            return Ok(());
        }
        let lines_max = if self.dry_run || context.format == Format::Json { usize::MAX } else { LINES_MAX };
        let changes = plan.changes.iter().take(lines_max);
        let changes =
            changes.map(|it| KeyLine { action: action(it), key: &it.key, value: it.value.as_ref() });
        let leased =
            plan.leased.iter().take(lines_max).map(|key| KeyLine { action: "leased", key, value: None });
        bulk::print_keys(changes.chain(leased), context.format)?;
        if plan.changes.len().max(plan.leased.len()) > lines_max {
            note("only the first keys are shown; --dry-run prints all");
        }
        if context.format == Format::Simple && !(self.dry_run && context.quiet) {
            let number = |count: usize| HumanCount(count as u64);
            let mut summary = format!(
                "back to revision {} (from the {}): {} to create, {} to change, {} to delete, {} unchanged",
                plan.to,
                source(plan),
                number(count(plan, "create")),
                number(count(plan, "change")),
                number(count(plan, "delete")),
                number(plan.unchanged),
            );
            if !plan.leased.is_empty() {
                summary.push_str(&format!(", {} left alone because of a lease", number(plan.leased.len())));
            }
            if plan.flow_count > 0 {
                summary.push_str(&format!(", {} left alone below `flows/`", number(plan.flow_count)));
            }
            note(summary);
        }
        Ok(())
    }

    /// Prints the result. An output error does not change the exit code, since the outcome is known.
    fn report(&self, plan: &Plan, account: &Account, advice: &str, context: &Context) -> Exit {
        let conflicts = account.conflicts.iter().map(|key| KeyLine { action: "conflict", key, value: None });
        let _ = bulk::print_keys(conflicts, context.format);
        let mut message = match account.revision {
            _ if account.has_failed() => account.failure_text(advice, context),
            Some(revision) => {
                format!("{} reverted; committed up to revision {revision}", counted(account.committed, "key"))
            }
            None => NOTHING.to_owned(),
        };
        let mut exit = account.exit();
        if !account.has_failed() {
            if !account.conflicts.is_empty() {
                exit = Exit::ConditionFailed;
                let keys = counted(account.conflicts.len(), "key");
                message.push_str(&format!("; not overwritten: {keys} that changed after the preview"));
            }
            if let Some(first) = account.first_revision {
                // The revision of the preview would also undo what others wrote while the question was open.
                let before = if plan.is_resumed { plan.seen } else { first - 1 };
                let line = self.line(before, context);
                message.push_str(&format!(
                    ". To put all keys with this prefix back as they were before:\n  {line}"
                ));
            }
        }
        let _ = match context.format {
            Format::Json => print_json(&RevertedObject::new(plan, Some(account), message)),
            Format::Simple if exit != Exit::Done => return exit.because(message),
            Format::Simple if context.quiet => Ok(()),
            Format::Simple => print_line(&message),
        };
        exit
    }

    /// Returns the command line that reverts the same keys to a revision.
    fn line(&self, revision: u64, context: &Context) -> String {
        if self.all {
            return context.line(&format!("revert --all --to {revision}"));
        }
        let prefix = self.prefix();
        let word = match str::from_utf8(&prefix) {
            Ok(text) if !text.contains(char::is_control) => shell::quote(text).to_string(),
            _ => format!("$'{}'", prefix.escape_ascii()),
        };
        let flag = if prefix.starts_with(b"-") { "--prefix=" } else { "" };
        context.line(&format!("revert {flag}{word} --to {revision}"))
    }

    fn prefix(&self) -> Bytes {
        self.prefix.clone().or_else(|| self.prefix_flag.clone()).map(input::bytes).unwrap_or_default()
    }
}

/// Asks the user at the terminal, and fails unless the answer is yes.
async fn confirm(plan: &Plan, as_previewed: &str, context: &Context) -> Result<(), Exit> {
    if !question::can_ask() {
        return Err(Exit::Usage.because(format_args!(
            "{NOTHING}: there is no terminal to ask, and --yes is missing. To make exactly these changes:\n  \
             {as_previewed}"
        )));
    }
    let is_wanted = question::ask(context, &format!("Revert {}?", counted(plan.changes.len(), "key"))).await;
    if is_wanted { Ok(()) } else { Err(Exit::NotApplied.because(NOTHING)) }
}

/// Reports that the keys could not be compared.
fn unread(error: PastError, context: &Context) -> Exit {
    match error {
        PastError::Gone(why) => context.fail(Exit::NotApplied, "compacted", format!("{NOTHING}: {why}")),
        PastError::Refused(Refusal::Node(KvError::Compacted { .. })) => {
            let message =
                format!("{NOTHING}: the revision of the preview is no longer kept; make a new preview");
            context.fail(Exit::NotApplied, "compacted", message)
        }
        PastError::Refused(refusal) => context.refused(NOTHING, &refusal),
    }
}

impl RevertedObject {
    fn new(plan: &Plan, account: Option<&Account>, message: String) -> Self {
        Self {
            account: account.map(|account| account.object(!account.conflicts.is_empty())),
            dry_run: account.is_none(),
            to_rev: plan.to,
            source: source(plan),
            previewed_rev: plan.seen,
            create: count(plan, "create"),
            change: count(plan, "change"),
            delete: count(plan, "delete"),
            unchanged: plan.unchanged,
            leased: plan.leased.len(),
            flows: plan.flow_count,
            conflicts: account.map_or(0, |account| account.conflicts.len()),
            message,
        }
    }
}

fn action(change: &Change) -> &'static str {
    match change {
        Change { value: None, .. } => "delete",
        Change { if_modified: Some(0), .. } => "create",
        _ => "change",
    }
}

fn count(plan: &Plan, wanted: &str) -> usize {
    plan.changes.iter().filter(|change| action(change) == wanted).count()
}

fn source(plan: &Plan) -> &'static str {
    if plan.is_from_backup { "backup" } else { "history" }
}

const NOTHING: &str = "nothing was changed";
/// Maximum number of changes, and of keys with a lease, in the preview before the question.
const LINES_MAX: usize = 40;
