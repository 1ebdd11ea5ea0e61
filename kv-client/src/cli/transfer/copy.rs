//! `cp SOURCE TARGET` and `mv SOURCE TARGET`
//!
//! A change of `mv` puts the target and deletes the source, on condition that neither has changed since the plan. So each
//! key has exactly one name wherever the command ends, and the same command moves the rest.

mod names;
mod plan;
mod report;

use std::ffi::OsString;

use clap::Args;
use kv_client::api::{Wanted, is_lock_key};
use kv_client::{Outcome, Reason, Refusal};

use self::names::Names;
use self::plan::{Mode, Plan};
use self::report::Done;
use super::{bulk, lookup};
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::io::input;

/// Copy a key, or all keys with a prefix
///
/// The copies are of one revision. A copy of a key with a TTL gets the time that the key has left. Up to 128 keys and
/// 2 MiB are copied atomically; if a larger copy ends early, the same command continues it. The keys of locks and
/// elections are left alone. You need the right to read the source, and to read and write the target.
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
/// Keys keep their leases, and so their TTLs. They move in transactions of up to 64 keys, so each key has one name at any
/// time. If the command ends early, the same command continues it. A key that changes meanwhile stays where it is, and the
/// exit code is 4. The keys of locks and elections are left alone. You need the right to read and write the source and the
/// target, and to write all other keys of their leases.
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
    source: OsString,
    /// New key, or with --prefix the beginning that replaces SOURCE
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

        let changes = plan.changes();
        let mut done = if bulk::fits_in_one(&changes) {
            context.set_unfinished("either all keys have changed, or none".to_owned());
            let outcome = bulk::send_together(&changes, context).await;
            // Somebody wrote one of the keys after we had read it. A new plan takes that into account.
            let is_outdated = matches!(outcome, Some(Outcome::NotCommitted(Reason::ConditionFailed { .. })));
            if is_outdated && attempts < ATTEMPTS_MAX {
                continue;
            }
            Done::atomically(&plan, outcome)
        } else {
            let verb = if mode == Mode::Copy { "copying" } else { "moving" };
            Done::in_parts(bulk::apply(&changes, verb, report::ADVICE, context).await)
        };

        if mode == Mode::Move && flags.prefix && !done.account.has_failed() {
            // The keys are moved, so a count that fails changes nothing about the outcome.
            done.left = count_sources(&names, context).await.unwrap_or(done.left);
        }
        return Ok(done.tell(&plan, context));
    }
}

/// Returns the number of keys that are still at the source, without those of locks.
///
/// That includes keys that were created after the plan, and no key that was deleted or has expired since.
async fn count_sources(names: &Names, context: &Context) -> Result<usize, Refusal> {
    let mut count = 0;
    let mut next = Some(lookup::first_page(names.sources(), Wanted::Keys));
    while let Some(request) = next {
        let page = context.client.read(request.clone()).await?;
        count += page.items.iter().filter(|item| !is_lock_key(&item.key, item.lease)).count();
        next = request.next(&page);
    }
    Ok(count)
}

/// Number of times that one transaction is planned and sent, while others keep writing its keys.
const ATTEMPTS_MAX: usize = 10;
