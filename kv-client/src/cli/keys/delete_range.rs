//! Removes a range of keys at one revision. Before format level 7, a transaction changes a limited number of keys,
//! so a large range needs several.

use bytes::Bytes;
use indicatif::HumanCount;
use kv_client::api::{
    CHANGED_KEYS_MAX, Consistency, Denial, KeyRange, Operation, OperationResult, ReadRequest, Transaction,
    Wanted,
};
use kv_client::{Outcome, Reason, Refusal};
use serde::Serialize;

use crate::cli::Exit;
use crate::cli::common::context::Context;
use crate::cli::common::write::{self, WriteResult, Writer};
use crate::cli::io::output::{WriteObject, note};
use crate::cli::io::trace_id::TraceFlag;
use crate::cli::usage::patterns;

/// JSON of the command: its last write, and the sum of all.
#[derive(Debug, Serialize)]
struct DeletedObject {
    #[serde(flatten)]
    write: WriteObject,
    /// Number of keys that were certainly removed.
    deleted: u64,
    /// Number of revisions at which they were removed.
    revisions: u64,
}

/// Keys that were removed so far.
#[derive(Clone, Copy, Debug, Default)]
struct RangeProgress {
    deleted: u64,
    revisions: u64,
}

/// Removes all keys in a range, and prints their number, also if it ends early.
pub(crate) async fn run(mut keys: KeyRange, trace: TraceFlag, context: &Context) -> Exit {
    let mut writer = match Writer::new(context) {
        Ok(writer) => writer,
        Err(exit) => return exit,
    };
    writer.follow(trace);
    let mut progress = RangeProgress::default();
    let whole = match writer.send(deletion(keys.clone()).into()).await {
        Ok(whole) => whole,
        Err(exit) => return exit,
    };
    if !is_too_large(&whole.outcome) {
        progress.add(&whole);
        if progress.deleted == 0 && !context.quiet {
            patterns::tell_literal(&keys.from, "list");
        }
        return tell(&whole.outcome, progress, writer.trace(), context);
    }
    loop {
        let (ended, next) = match step(&keys, &mut writer, context).await {
            Ok(step) => step,
            Err(exit) => return exit,
        };
        progress.add(&ended);
        match next.filter(|_| matches!(ended.outcome, Outcome::Committed { .. })) {
            Some(next) => keys.from = next,
            None => return tell(&ended.outcome, progress, writer.trace(), context),
        }
        if progress.revisions == 1 && !context.quiet {
            note("there are too many keys for one revision; removing them in several");
        }
        context.set_unfinished(format!("{} keys are deleted", HumanCount(progress.deleted)));
    }
}

/// Removes the first keys of a range. Returns the first one of the rest.
async fn step(
    keys: &KeyRange,
    writer: &mut Writer<'_>,
    context: &Context,
) -> Result<(WriteResult, Option<Bytes>), Exit> {
    let (what, consistency) = (Wanted::Count, Consistency::Linearizable);
    let request = ReadRequest { keys: keys.clone(), at: None, limit: KEYS_MAX, what, consistency };
    let next = match context.client.read(request).await {
        Ok(page) => page.next,
        Err(refusal) => return Ok((not_committed(refusal), None)),
    };
    let part = KeyRange { from: keys.from.clone(), to: next.clone().or_else(|| keys.to.clone()) };
    Ok((writer.send(deletion(part).into()).await?, next))
}

fn deletion(keys: KeyRange) -> Transaction {
    Transaction::default().then(Operation::Delete { keys })
}

/// Returns whether a cluster has refused a delete because of its number of keys, as those before format level 7 do.
fn is_too_large(outcome: &Outcome) -> bool {
    let Outcome::NotCommitted(Reason::Refused(Refusal::Node(error))) = outcome else { return false };
    Denial::of(error) == Some(Denial::TooManyKeys)
}

fn not_committed(refusal: Refusal) -> WriteResult {
    Outcome::NotCommitted(Reason::Refused(refusal)).into()
}

impl RangeProgress {
    fn add(&mut self, ended: &WriteResult) {
        let results = ended.performed.iter().flat_map(|performed| &performed.branch.results);
        let deleted: u64 = results.map(deleted).sum();
        self.deleted += deleted;
        self.revisions += u64::from(deleted > 0);
    }
}

fn deleted(result: &OperationResult) -> u64 {
    if let OperationResult::Deleted { count } = result { *count } else { 0 }
}

fn tell(outcome: &Outcome, progress: RangeProgress, trace: Option<u128>, context: &Context) -> Exit {
    let RangeProgress { deleted, revisions } = progress;
    let write = write::object(outcome, context).traced(trace);
    let object = DeletedObject { write, deleted, revisions };
    let sentence = sentence(outcome, progress, &write::sentence(outcome, context));
    write::tell_as(outcome, &object, &sentence, context)
}

/// Returns the result in words. `last` is the outcome of the last write.
fn sentence(outcome: &Outcome, RangeProgress { deleted, revisions }: RangeProgress, last: &str) -> String {
    let keys = format!("{} {}", HumanCount(deleted), if deleted == 1 { "key" } else { "keys" });
    match outcome {
        Outcome::Committed { revision, .. } if deleted == 0 => {
            format!("nothing to delete: the range has no keys at revision {revision}")
        }
        Outcome::Committed { revision, .. } if revisions > 1 => {
            format!("{keys} deleted at {revisions} revisions, the last one is {revision}")
        }
        Outcome::Committed { revision, .. } => format!("{keys} deleted at revision {revision}"),
        _ if deleted == 0 => last.to_owned(),
        _ => format!("{keys} deleted, then it ended early: {last}"),
    }
}

/// Maximum number of keys in one transaction. It leaves some room for keys that are created in the meantime.
const KEYS_MAX: u32 = CHANGED_KEYS_MAX as u32 - 96;

#[cfg(test)]
mod tests {
    use kv_client::api::KvError;

    use super::*;

    #[test]
    fn the_number_of_deleted_keys_is_always_told() {
        let printed = |outcome: &Outcome, deleted, revisions| {
            sentence(outcome, RangeProgress { deleted, revisions }, "not committed: no quorum answers")
        };
        let committed = Outcome::Committed { revision: 12, existed: true };
        let refused = not_committed(KvError::NoQuorum.into()).outcome;
        assert_eq!(printed(&committed, 0, 0), "nothing to delete: the range has no keys at revision 12");
        assert_eq!(printed(&committed, 1, 1), "1 key deleted at revision 12");
        assert_eq!(printed(&committed, 9_312, 3), "9,312 keys deleted at 3 revisions, the last one is 12");
        assert_eq!(printed(&refused, 0, 0), "not committed: no quorum answers");
        assert_eq!(
            printed(&refused, 8_000, 2),
            "8,000 keys deleted, then it ended early: not committed: no quorum answers"
        );
    }
}
