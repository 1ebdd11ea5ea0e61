//! `incr KEY [BY]`

use std::ffi::OsString;

use clap::Args;
use kv_client::api::{Increments, Transaction};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::write::{self, Request};
use crate::cli::io::input;
use crate::cli::io::output::WriteObject;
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
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    by: i64,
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
        let increments = Increments(vec![(input::bytes(self.key), self.by)]);
        let read = || Ok(Request::Increment(Transaction::default(), increments));
        let (ended, trace) = match write::execute(read, self.trace, context).await {
            Ok(ended) => ended,
            Err(exit) => return exit,
        };

        let outcome = &ended.outcome;
        let Some(&(_, value)) = ended.incremented.first() else {
            return write::tell(outcome, trace, context);
        };
        let object = IncrementedObject { write: write::object(outcome, context).traced(trace), value };
        write::tell_as(outcome, &object, &value.to_string(), context)
    }
}
