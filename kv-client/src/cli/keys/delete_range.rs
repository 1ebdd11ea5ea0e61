//! Removes a range of keys at one revision.

use bytes::Bytes;
use indicatif::HumanCount;
use kv_client::Outcome;
use kv_client::api::{KeyRange, Operation, OperationResult, Transaction};
use kv_client::json::WriteObject;
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::write;
use crate::cli::io::trace_id::TraceFlag;
use crate::cli::usage::patterns;

/// JSON of the command.
#[derive(Debug, Serialize)]
struct DeletedObject {
    #[serde(flatten)]
    write: WriteObject,
    /// Number of keys that were certainly removed.
    deleted: u64,
}

/// Removes all keys in the range that `read` returns, and prints their number.
pub(crate) async fn run(
    read: impl FnOnce() -> Result<KeyRange, Exit>,
    trace: TraceFlag,
    context: &Context,
) -> Exit {
    let mut first = Bytes::new();
    let deletion = || {
        let keys = read()?;
        first = keys.from.clone();
        Ok(Transaction::default().then(Operation::Delete { keys }))
    };
    let (ended, trace) = match write::execute(deletion, trace, context).await {
        Ok(ended) => ended,
        Err(exit) => return exit,
    };

    let deleted = match ended.performed.as_ref().and_then(|performed| performed.branch.results.first()) {
        Some(OperationResult::Deleted { count }) => *count,
        _ => 0,
    };
    let outcome = &ended.outcome;
    let sentence = match outcome {
        Outcome::Committed { revision, .. } if deleted == 0 => {
            if !context.quiet {
                patterns::tell_literal(&first, "list");
            }
            format!("nothing to delete: the range has no keys at revision {revision}")
        }
        Outcome::Committed { revision, .. } => {
            let keys = if deleted == 1 { "key" } else { "keys" };
            format!("{} {keys} deleted at revision {revision}", HumanCount(deleted))
        }
        _ => write::sentence(outcome, context),
    };
    let object = DeletedObject { write: write::object(outcome, context).traced(trace), deleted };
    write::tell_as(outcome, &object, &sentence, context)
}
