//! `incr KEY [BY]`

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use kv_client::api::{Increment, Increments, Transaction};
use kv_client::json::WriteObject;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::write::{self, Request};
use crate::cli::io::input;
use crate::cli::io::trace_id::TraceFlag;

/// Add to a number exactly once, and print the new value
///
/// The value is a signed 64-bit integer in decimal text. A missing key counts as 0, and an existing one keeps its lease.
/// If the value is not such a number, or the sum overflows, the write is not committed.
#[derive(Debug, Args)]
pub(crate) struct Incr {
    /// Key, 1 to 4096 bytes
    key: OsString,
    /// Number to add; a negative one subtracts
    #[arg(default_value_t = 1)]
    by: i64,
    /// Change nothing, and exit with 4, if the new value would be below this
    #[arg(long, value_name = "NUMBER")]
    min: Option<i64>,
    /// Change nothing, and exit with 4, if the new value would be above this
    #[arg(long, value_name = "NUMBER")]
    max: Option<i64>,
    /// If this creates the key, remove it after this time, as in 30s or 2h. Later increments do not extend the time
    #[arg(long, value_name = "TIME", value_parser = input::ttl)]
    ttl: Option<Duration>,
    #[command(flatten)]
    trace: TraceFlag,
}

/// JSON of an increment that was committed.
#[derive(Debug, Serialize)]
struct IncrementedObject {
    #[serde(flatten)]
    write: WriteObject,
    value: i64,
}

impl Incr {
    pub(crate) async fn run(self, context: &Context) -> Exit {
        let increment =
            Increment::new(input::bytes(self.key), self.by).min(self.min).max(self.max).ttl(self.ttl);
        let read = || match (self.min, self.max) {
            (Some(min), Some(max)) if min > max => {
                Err(Exit::Usage.because(format_args!("--min {min} is above --max {max}")))
            }
            _ => Ok(Request::Increment(Transaction::default(), Increments(vec![increment]))),
        };
        let (ended, trace) = match write::execute(read, self.trace, context).await {
            Ok(ended) => ended,
            Err(exit) => return exit,
        };

        let outcome = &ended.outcome;
        let Some(&(_, value)) = ended.incremented.first() else {
            return ended.tell(trace, context);
        };
        let object = IncrementedObject { write: write::object(outcome, context).traced(trace), value };
        write::tell_as(outcome, &object, &value.to_string(), context)
    }
}
