//! Results of a transaction, as `txn` prints them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kv_client::api::{Branch, Item, OperationResult, PAGE_KEYS_MAX};
use kv_client::json::WriteObject;
use kv_client::{Outcome, terminal};
use serde::Serialize;

use super::get::PairObject;
use crate::cli::common::context::Context;
use crate::cli::common::read::Metadata;
use crate::cli::common::write::{self, WriteResult};
use crate::cli::io::output::{Fields, print};
use crate::cli::{Exit, Format};

/// JSON of a transaction that was committed.
#[derive(Debug, Serialize)]
struct PerformedObject<'a> {
    #[serde(flatten)]
    write: WriteObject,
    /// `then` or `else`.
    branch: &'static str,
    results: Vec<ResultObject<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    incremented: BTreeMap<Cow<'a, str>, i64>,
}

/// JSON of the result of one operation.
#[derive(Debug, Serialize)]
#[serde(tag = "op", rename_all = "lowercase")]
enum ResultObject<'a> {
    Get {
        /// Null if the state that the write read is no longer kept, or could not be read in time.
        keys: Option<Vec<KeyObject<'a>>>,
        /// There are more keys than `txn` reads.
        more: bool,
    },
    Put {
        existed: bool,
    },
    Delete {
        deleted: u64,
    },
}

/// JSON of a key that was read.
#[derive(Debug, Serialize)]
struct KeyObject<'a> {
    #[serde(flatten)]
    pair: PairObject<'a>,
    mod_rev: u64,
    #[serde(flatten)]
    metadata: Metadata,
}

/// Prints the outcome of `txn` and its results. Returns its exit code.
pub(crate) fn tell(ended: &WriteResult, trace: Option<u128>, context: &Context) -> Exit {
    let outcome = &ended.outcome;
    let (Some(performed), Outcome::Committed { revision, .. }) = (&ended.performed, outcome) else {
        return ended.tell(trace, context);
    };
    let Branch { held, results } = &performed.branch;
    let object = PerformedObject {
        write: write::object(outcome, context).traced(trace),
        branch: if *held { "then" } else { "else" },
        results: results.iter().map(object).collect(),
        incremented: ended
            .incremented
            .iter()
            .map(|(key, value)| (String::from_utf8_lossy(key), *value))
            .collect(),
    };
    let why = if *held {
        let values =
            ended.incremented.iter().map(|(key, value)| format!("; {} is {value}", terminal::field(key)));
        values.collect::<Vec<_>>().concat()
    } else {
        "; a condition did not hold, so `else` was performed".to_owned()
    };
    let exit = write::tell_as(outcome, &object, &format!("committed at revision {revision}{why}"), context);
    if context.format == Format::Json {
        return exit;
    }

    // The outcome is known, so an output error does not change the exit code.
    let _ = print(&text(results, Fields::of_stdout()));
    let (failure, gap) = if results.contains(&OperationResult::Compacted) {
        let gap = "keys that the transaction read are missing: their state is no longer kept, or no node answered in time";
        (Exit::NotApplied, gap.to_owned())
    } else if results.iter().any(|result| matches!(result, OperationResult::Got { more: true, .. })) {
        let gap = format!(
            "there are more keys: a transaction reads up to {PAGE_KEYS_MAX} of a prefix, `list PREFIX --rev {}` all",
            performed.seen
        );
        (Exit::Limit, gap)
    } else {
        return exit;
    };
    // After a write, a failure would make a script repeat it.
    let only_reads = results
        .iter()
        .all(|result| matches!(result, OperationResult::Got { .. } | OperationResult::Compacted));
    if only_reads { failure.because(gap) } else { exit.because(gap) }
}

fn object(result: &OperationResult) -> ResultObject<'_> {
    match result {
        OperationResult::Got { items, more } => {
            ResultObject::Get { keys: Some(items.iter().map(key_object).collect()), more: *more }
        }
        OperationResult::Compacted => ResultObject::Get { keys: None, more: false },
        OperationResult::Put { existed } => ResultObject::Put { existed: *existed },
        OperationResult::Deleted { count } => ResultObject::Delete { deleted: *count },
        // `txn` sends no such operations.
        OperationResult::Revoked { .. } | OperationResult::Nested(_) => ResultObject::Delete { deleted: 0 },
    }
}

fn key_object(item: &Item) -> KeyObject<'_> {
    KeyObject {
        pair: PairObject::new(&item.key, item.value.as_ref()),
        mod_rev: item.modified,
        metadata: Metadata::new(Some(item)),
    }
}

/// Returns a line for each key that was read.
fn text(results: &[OperationResult], fields: Fields) -> Vec<u8> {
    let mut text = Vec::new();
    for result in results {
        let OperationResult::Got { items, .. } = result else { continue };
        for Item { key, value, .. } in items {
            fields.push(&mut text, key);
            text.push(b'\t');
            fields.push(&mut text, value.as_deref().unwrap_or_default());
            text.push(b'\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_results_of_a_transaction_are_fixed() {
        let value = Some("v".into());
        let item = Item { key: "k".into(), value, created: 3, modified: 5, version: 2, lease: None };
        let results = [
            OperationResult::Got { items: vec![item], more: false },
            OperationResult::Compacted,
            OperationResult::Put { existed: true },
            OperationResult::Deleted { count: 2 },
        ];
        let objects: Vec<_> = results.iter().map(object).collect();
        assert_eq!(
            serde_json::to_string(&objects).unwrap(),
            concat!(
                r#"[{"op":"get","keys":[{"key":"k","value":"v","mod_rev":5,"create_rev":3,"version":2,"#,
                r#""lease":null}],"more":false},{"op":"get","keys":null,"more":false},"#,
                r#"{"op":"put","existed":true},{"op":"delete","deleted":2}]"#
            )
        );
        assert_eq!(text(&results, Fields::Exact), b"k\tv\n");
    }
}
