//! `cp SOURCE TARGET` and `mv SOURCE TARGET`
//!
//! What fits in one transaction is done in one. More is first copied; `mv` then reads the copies back, and deletes each
//! source on the condition that neither it nor its copy has changed. So wherever the command ends, each value is under
//! at least one of its names, and the same command continues.

mod names;
mod plan;
mod report;

use std::ffi::OsString;

use clap::Args;
use kv_client::api::{
    At, Condition, Consistency, Operation, ReadRequest, Relation, Test, Transaction, Wanted,
};
use kv_client::{CommitOutcome, Outcome, Reason};

use self::names::Names;
use self::plan::{Mode, Plan};
use self::report::Done;
use super::bulk;
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::input;

/// Copy a key, or all keys with a prefix
///
/// The copies are of one revision. A copy of a key with a TTL gets the time that the key has left. Up to 128 keys and
/// 2 MiB are copied atomically; if a larger copy ends early, the same command continues it. You need the right to read
/// the source, and to read and write the target.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kv-client cp app/config app/config.old\n  kv-client cp --prefix staging/ live/ --overwrite"
)]
pub(crate) struct Cp {
    #[command(flatten)]
    flags: Flags,
}

/// Rename a key, or all keys with a prefix
///
/// Keys keep their leases, and so their TTLs. Up to 64 keys and 2 MiB are moved atomically. More are copied, verified
/// and then deleted; if that ends early, the same command continues it. A key that changes meanwhile is not deleted,
/// and the exit code is 4. You need the right to read and write the source and the target, and to write all other
/// keys of their leases.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kv-client mv app/host app/db/host\n  kv-client mv --prefix qa/ staging/"
)]
pub(crate) struct Mv {
    #[command(flatten)]
    flags: Flags,
}

#[derive(Debug, Args)]
struct Flags {
    /// Key, or with --prefix the beginning of the keys
    #[arg(allow_hyphen_values = true)]
    source: OsString,
    /// New key, or with --prefix the beginning that replaces SOURCE
    #[arg(allow_hyphen_values = true)]
    target: OsString,
    /// Take all keys that begin with SOURCE
    #[arg(long, short_alias = 'r', aliases = ["recursive", "recurse"])]
    prefix: bool,
    /// Replace keys that exist with another value or lease [default: change nothing, and exit with 4]
    #[arg(long, aliases = ["force", "replace"])]
    overwrite: bool,
    /// Print what would change, and write nothing
    #[arg(long)]
    dry_run: bool,
}

impl Cp {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        run(self.flags, Mode::Copy, context).await.unwrap_or_else(|exit| exit)
    }
}

impl Mv {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        run(self.flags, Mode::Move, context).await.unwrap_or_else(|exit| exit)
    }
}

async fn run(flags: Flags, mode: Mode, context: &Context) -> Result<Exit, Exit> {
    bulk::refuse_token_file(context)?;
    let names = Names::new(input::bytes(flags.source), input::bytes(flags.target), flags.prefix);
    let names = names.map_err(|why| Exit::Usage.because(why))?;
    let mut attempts = 0;
    loop {
        attempts += 1;
        context.set_unfinished(report::NOTHING.to_owned());
        let plan = match Plan::make(&names, mode, flags.overwrite, context).await {
            Ok(plan) => plan,
            Err(why) => return Err(report::unplanned(why, &names, context)),
        };
        if flags.dry_run {
            return report::preview(&plan, context);
        }
        let whole = plan.as_one_transaction();
        let mut done = if bulk::fits_in_one(&whole) {
            context.set_unfinished("either all keys have changed, or none".to_owned());
            let outcome = bulk::send_together(&whole, context).await;
            // Somebody wrote one of the keys after we had read it. A new plan takes that into account.
            let is_outdated = matches!(outcome, Some(Outcome::NotCommitted(Reason::ConditionFailed { .. })));
            if is_outdated && attempts < ATTEMPTS_MAX {
                continue;
            }
            Done::atomically(&plan, outcome)
        } else {
            if mode == Mode::Move {
                check_right_to_delete(&names, context).await?;
            }
            in_steps(&plan, context).await?
        };
        if mode == Mode::Move && flags.prefix && !done.account.has_failed() {
            // The keys are moved, so a count that fails changes nothing about the outcome.
            done.left = count_sources(&names, done.account.revision, context).await.unwrap_or(done.left);
        }
        return Ok(done.tell(&plan, context));
    }
}

async fn in_steps(plan: &Plan, context: &Context) -> Result<Done, Exit> {
    let copied =
        bulk::apply(&plan.copies(), "copying", report::advice_while_copying(plan.mode), context).await;
    if plan.mode == Mode::Copy || copied.has_failed() {
        return Ok(Done::copied(plan, copied));
    }
    context.set_unfinished(format!("the keys are copied. {}", report::advice_while_copying(plan.mode)));
    let deletes =
        plan.verified_deletes(context).await.map_err(|refusal| report::unverified(&refusal, context))?;
    let deleted = bulk::apply(&deletes, "deleting", report::ADVICE_WHILE_DELETING, context).await;
    Ok(Done::moved(plan, &deletes, deleted))
}

/// Fails if the user may not delete the sources, so that a move does not end as a copy.
async fn check_right_to_delete(names: &Names, context: &Context) -> Result<(), Exit> {
    // The rights are checked for all operations of a transaction, even if its condition can never hold.
    let never = Condition { key: names.source.clone(), relation: Relation::Less, test: Test::Created(0) };
    let probe = Transaction::default().when(never).then(Operation::Delete { keys: names.sources() });
    match context.client.commit(probe).await {
        CommitOutcome::NotCommitted(Reason::Refused(refusal)) if refusal.is_denial() => {
            Err(report::unplanned(refusal.into(), names, context))
        }
        // The writes that follow report any other trouble.
        _ => Ok(()),
    }
}

/// Returns the number of keys with the source's prefix, after the last change at `revision`.
async fn count_sources(names: &Names, revision: Option<u64>, context: &Context) -> Option<usize> {
    let mut count = 0;
    let mut next = Some(ReadRequest {
        keys: names.sources(),
        at: revision.map(|revision| At { cluster: None, revision }),
        limit: u32::MAX,
        what: Wanted::Count,
        consistency: Consistency::Linearizable,
    });
    while let Some(request) = next {
        let page = context.client.read(request.clone()).await.ok()?;
        count += page.count;
        next = request.next(&page);
    }
    usize::try_from(count).ok()
}

/// Number of times that one transaction is planned and sent, while others keep writing its keys.
const ATTEMPTS_MAX: usize = 10;
