//! `delete KEY`, `delete --prefix PREFIX`, `delete --from KEY --to KEY`, `delete --all`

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
       kv-client delete [OPTIONS] --from <KEY> --to <KEY>
       kv-client delete [OPTIONS] --all")]
pub(crate) struct Delete {
    /// Key, 1 to 4096 bytes
    #[arg(required_unless_present_any = ["prefix", "from", "to", "all"])]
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
    /// Remove every key
    #[arg(long, conflicts_with_all = ["key", "prefix", "from", "to"])]
    all: bool,
    #[command(flatten)]
    trace: TraceFlag,
}

impl Delete {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let trace = self.trace;
        let Some(key) = self.key.clone().map(input::bytes) else {
            return delete_range::run(|| self.range(), trace, context).await;
        };
        match write::execute(|| Ok(WriteOp::Delete { key: key.clone() }), trace, context).await {
            Ok((ended, trace)) => tell(&key, &ended.outcome, trace, context),
            Err(exit) => exit,
        }
    }

    fn range(self) -> Result<KeyRange, Exit> {
        if self.all {
            return Ok(KeyRange::default());
        }
        if let Some(prefix) = self.prefix {
            return Ok(KeyRange::of_prefix(input::bound(prefix, "the prefix")?));
        }

        let from = self.from.map(|from| input::bound(from, "--from")).transpose()?.unwrap_or_default();
        let to = self.to.map(|to| input::bound(to, "--to")).transpose()?;
        if to.as_ref().is_some_and(|to| *to <= from) {
            return Err(Exit::Usage.because("nothing was sent: --to must sort after --from"));
        }
        Ok(KeyRange { from, to })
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
