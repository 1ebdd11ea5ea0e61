//! Warning that an unconditional put has removed the time to live (TTL) of keys.
//!
//! The answer to a write says only whether the key existed. So a command collects the keys that it has overwritten, and
//! asks about them while it closes its session, which takes a round trip anyway. For a user who may only write, a put
//! never finds a key.

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use kv_client::api::{Attach, Branch, ChangeId, Operation, OperationResult, Transaction, TtlEvent, WriteOp};
use kv_client::{Client, Outcome, terminal};
use parking_lot::Mutex;

use crate::cli::io::output::note;

/// Committed puts without a lease whose keys existed before.
#[derive(Debug, Default)]
pub(super) struct Overwrites(Mutex<Vec<ChangeId>>);

impl Overwrites {
    /// Records a write of one key, if it is a put.
    pub(super) fn add_write(&self, op: &WriteOp, outcome: &Outcome) {
        if let (WriteOp::Put { key, .. }, &Outcome::Committed { revision, existed: true }) = (op, outcome) {
            self.add(key, revision);
        }
    }

    /// Records the puts of the branch that a transaction has performed.
    pub(super) fn add_branch(&self, transaction: &Transaction, branch: &Branch, revision: u64) {
        let operations = if branch.held { Some(&transaction.then) } else { transaction.otherwise.as_ref() };
        for step in operations.into_iter().flatten().zip(&branch.results) {
            match step {
                (
                    Operation::Put { key, lease: Attach::None | Attach::Auto, .. },
                    OperationResult::Put { existed: true },
                ) => {
                    self.add(key, revision);
                }
                (Operation::Nested(nested), OperationResult::Nested(branch)) => {
                    self.add_branch(nested, branch, revision);
                }
                _ => {}
            }
        }
    }

    fn add(&self, key: &Bytes, revision: u64) {
        let mut changes = self.0.lock();
        if changes.len() < CHANGES_MAX {
            changes.push(ChangeId { key: key.clone(), revision });
        }
    }

    /// Returns the recorded puts, and forgets them.
    pub(super) fn take(&self) -> Vec<ChangeId> {
        mem::take(&mut self.0.lock())
    }

    /// Prints a warning if any of the puts has removed a TTL.
    pub(super) async fn tell(&self, client: &Client) {
        let changes = self.take();
        // The writes are committed and reported, so a failure here must not look like theirs.
        let Ok(events) = client.with_timeout(PATIENCE).ttl_events(None, &changes).await else { return };

        let mut persisted = changes.iter().zip(events).filter(|(_, event)| *event == TtlEvent::Persisted);
        let Some((first, _)) = persisted.next() else { return };
        let key = terminal::field(&first.key);
        let what = match persisted.count() {
            0 => format!("`{key}` had a TTL, and no longer expires"),
            others => format!("`{key}` and {others} more had a TTL, and no longer expire"),
        };
        note(format_args!("warning: {what}. `expire` sets a new TTL; `cas` and `put --keep-lease` keep one"));
    }
}

/// Maximum number of puts that are checked. The history hardly reaches further back.
const CHANGES_MAX: usize = 1 << 20;
/// Time limit for each question.
const PATIENCE: Duration = Duration::from_secs(1);
