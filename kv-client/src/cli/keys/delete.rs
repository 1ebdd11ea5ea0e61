//! `delete KEY`, `delete --prefix PREFIX`, `delete --from KEY --to KEY`

use std::ffi::OsString;

use clap::Args;
use kv_client::Outcome;
use kv_client::api::{KeyRange, WriteOp};

use super::delete_range;
use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::write;
use crate::cli::io::input;
use crate::cli::io::trace_id::TraceFlag;
use crate::cli::usage::patterns;

/// Remove a key, or all keys in a range; missing keys are not an error
#[derive(Debug, Args)]
#[command(override_usage = "kv-client delete [OPTIONS] <KEY>
       kv-client delete [OPTIONS] --prefix <PREFIX>
       kv-client delete [OPTIONS] --from <KEY> --to <KEY>")]
pub(crate) struct Delete {
    /// Key, 1 to 4096 bytes
    #[arg(required_unless_present_any = ["prefix", "from", "to"])]
    key: Option<OsString>,
    /// Remove all keys that begin with PREFIX
    #[arg(long, conflicts_with_all = ["key", "from", "to"])]
    prefix: Option<OsString>,
    /// Remove all keys from this one on
    #[arg(long, value_name = "KEY", conflicts_with = "key")]
    from: Option<OsString>,
    /// Remove all keys before this one, without it
    #[arg(long, value_name = "KEY", conflicts_with = "key")]
    to: Option<OsString>,
    #[command(flatten)]
    trace: TraceFlag,
}

impl Delete {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let keys = match (self.key, self.prefix) {
            (Some(key), _) => {
                let key = input::bytes(key);
                let read = || Ok(WriteOp::Delete { key: key.clone() });
                return match write::execute(read, self.trace, context).await {
                    Ok((ended, trace)) => tell(&key, &ended.outcome, trace, context),
                    Err(exit) => exit,
                };
            }
            // A script whose variable is not set must not remove everything.
            (None, Some(prefix)) if prefix.is_empty() => {
                return Exit::Usage.because("the prefix is empty; to remove all keys, use --from \"\"");
            }
            (None, Some(prefix)) => KeyRange::of_prefix(input::bytes(prefix)),
            (None, None) => {
                let from = self.from.map(input::bytes).unwrap_or_default();
                KeyRange { from, to: self.to.map(input::bytes) }
            }
        };
        delete_range::run(keys, self.trace, context).await
    }
}

/// Prints the outcome. That there was no such key comes first: it may be misspelt.
fn tell(key: &[u8], outcome: &Outcome, trace: Option<u128>, context: &Context) -> Exit {
    let sentence = match outcome {
        Outcome::Committed { revision, existed: false } => {
            if !context.quiet {
                patterns::tell_literal(key, "delete --prefix");
            }
            format!("nothing to delete: there is no such key at revision {revision}")
        }
        _ => write::sentence(outcome, context),
    };
    write::tell_as(outcome, &write::object(outcome, context).traced(trace), &sentence, context)
}
