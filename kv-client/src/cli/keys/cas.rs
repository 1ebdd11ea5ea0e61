//! `cas KEY EXPECT NEW`, `cas KEY --rev N NEW`, `cas KEY --absent NEW`

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory as _};
use kv_client::api::{Expect, WriteOp};
use kv_client::{Outcome, Reason};

use super::lease_flags::LeaseFlags;
use crate::cli::common::context::Context;
use crate::cli::common::write::{self, Request};
use crate::cli::io::input;
use crate::cli::io::trace_id::TraceFlag;
use crate::cli::{Arguments, Exit};

/// Set a key if it holds the expected value
///
/// The key keeps its TTL or lease, unless you give --ttl or --lease.
#[derive(Debug, Args)]
#[command(override_usage = "kv-client cas [OPTIONS] <KEY> <EXPECT> <NEW>
       kv-client cas [OPTIONS] <KEY> --rev <N> <NEW>
       kv-client cas [OPTIONS] <KEY> --absent <NEW>")]
pub(crate) struct Cas {
    /// Key, 1 to 4096 bytes
    key: OsString,
    /// Expected value, as in `put`. Leave it out with --rev or --absent
    #[arg(value_name = "EXPECT")]
    first: Option<OsString>,
    /// New value, as in `put` (required)
    #[arg(value_name = "NEW")]
    second: Option<OsString>,
    /// Expect that the key was last written at this revision (`mod_rev` of `get --output json`); 0 if it does
    /// not exist
    #[arg(long, value_name = "N", conflicts_with = "absent", value_parser = input::number(0..=u64::MAX))]
    rev: Option<u64>,
    /// Expect that the key does not exist
    #[arg(long)]
    absent: bool,
    #[command(flatten)]
    lease: LeaseFlags,
    #[command(flatten)]
    trace: TraceFlag,
}

impl Cas {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let trace = self.trace;
        let expects_value = !self.absent && self.rev.is_none();
        let (ended, trace) = match write::execute(|| self.request(), trace, context).await {
            Ok((ended, trace)) => (ended.without_number(), trace),
            Err(exit) => return exit,
        };

        // A cas removes a TTL only on request.
        context.forget_overwrites();

        // The outcome does not say what was compared.
        let outcome = &ended.outcome;
        if expects_value
            && let Outcome::NotCommitted(Reason::ConditionFailed {
                revision,
                mod_revision: Some(written),
                ..
            }) = outcome
        {
            let sentence = format!(
                "not committed: the condition failed at revision {revision}: \
                 the value differs from the expected one (last written at {written})"
            );
            return write::tell_as(
                outcome,
                &write::object(outcome, context).traced(trace),
                &sentence,
                context,
            );
        }
        ended.tell_with_lease(trace, context)
    }

    fn request(self) -> Result<Request, Exit> {
        let condition = if self.absent { Some(Expect::Absent) } else { self.rev.map(written_at) };
        let (expect, new) = match (condition, self.first, self.second) {
            (Some(condition), Some(new), None) => (condition, new),
            (None, Some(expect), Some(new)) => (Expect::Value(input::any_value(expect)?), new),
            (Some(_), _, Some(_)) => {
                usage("with --rev or --absent there is no expected value: pass only the new one")
            }
            (_, _, None) => usage("the new value is missing: cas KEY EXPECT NEW"),
            (None, None, Some(_)) => usage("the expected value is missing: cas KEY EXPECT NEW"),
        };

        let key = input::bytes(self.key);
        let value = input::value(new)?;
        Ok(match self.lease.expiry() {
            None => Request::Op(WriteOp::Cas { key, expect, value }),
            Some(expiry) => Request::of_one_key(expiry.put(key, Some(expect), value)),
        })
    }
}

/// Returns the condition that a key was last written at this revision; 0 means that it does not exist.
pub(crate) fn written_at(revision: u64) -> Expect {
    if revision == 0 { Expect::Absent } else { Expect::Revision(revision) }
}

/// Ends the process as clap does for wrong usage.
fn usage(what: &str) -> ! {
    let mut command = Arguments::command();
    command.build();
    let cas = command.find_subcommand_mut("cas").map(std::mem::take).unwrap_or_default();
    cas.clone().error(ErrorKind::WrongNumberOfValues, what).exit()
}
