//! Computes the answer to a transaction from the state before it, and from its record if it has one.

use std::sync::Arc;
use std::vec;

use kv_client_protocol::api::{At, KeyRange, Wanted};
use kv_server_machine::etcd_txn::unreadable;
use kv_server_machine::txn::{Delete, Op, Put, Range, Txn};
use rpc_core::runtime::Instant;

use super::reading::Reading;
use super::selection::Allowance;
use super::view::{Changes, View};
use super::{listing, refused, sorting};
use crate::plant;
use crate::service::Running;
use crate::service::keys::read;
use crate::types::answers::Reader;
use crate::types::txn::{Branch, Done, Listing, Ranged, TxnError};

/// Effect of a transaction, as far as it is known without the state.
pub(super) struct Outcome {
    /// Revision of the state before the transaction.
    pub(super) seen: u64,
    /// Revision of the state after it.
    pub(super) revision: u64,
    /// Numbers in its record (`machine::etcd_txn`); `None` if it was not in the log.
    pub(super) path: Option<vec::IntoIter<u64>>,
}

/// Progress in the operations of a transaction.
pub(super) struct Answering<'a> {
    running: &'a Running,
    deadline: Instant,
    reading: Reading,
    allowance: Allowance,
    outcome: Outcome,
    /// Revision that the node is known to have applied.
    reached: u64,
    /// Revision after the operations so far.
    revision: u64,
    /// Changes of those operations, without `pending`.
    changes: Option<Arc<Changes>>,
    /// Puts and deletes since the last read. Most are never followed by one.
    pending: Vec<&'a Op>,
}

impl<'a> Answering<'a> {
    pub(super) fn new(
        running: &'a Running,
        reading: Reading,
        reader: Reader,
        outcome: Outcome,
        deadline: Instant,
    ) -> Self {
        Self {
            running,
            deadline,
            reading,
            allowance: Allowance::new(reader),
            reached: if outcome.path.is_some() { 0 } else { outcome.seen },
            revision: outcome.seen,
            outcome,
            changes: None,
            pending: Vec::new(),
        }
    }

    /// Returns the results of a transaction.
    pub(super) async fn branch(&mut self, txn: &'a Txn) -> Result<Branch, TxnError> {
        let held = match self.recorded() {
            Some(held) => held == 1,
            None => self.holds(txn).await?,
        };
        let mut results = Vec::with_capacity(txn.branch(held).len());
        for op in txn.branch(held) {
            results.push(match op {
                Op::Range(range) => Done::Range(self.range(range).await?),
                Op::Put(put) => self.put(put).await?,
                Op::Delete(delete) => self.delete(delete).await?,
                Op::Txn(nested) => Done::Txn(Box::pin(self.branch(nested)).await?),
            });
            if matches!(op, Op::Put(_) | Op::Delete(_)) && !plant::TXN_MISSES_OWN_WRITES.is_planted() {
                self.pending.push(op);
            }
        }
        Ok(Branch { held, results })
    }

    /// Returns the next number in the record, if it has one.
    fn recorded(&mut self) -> Option<u64> {
        self.outcome.path.as_mut()?.next()
    }

    async fn holds(&mut self, txn: &Txn) -> Result<bool, TxnError> {
        for compare in &txn.compare {
            self.reach(self.outcome.seen).await?;
            if !self.reading.holds(compare, self.outcome.seen).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn range(&mut self, range: &Range) -> Result<Ranged, TxnError> {
        let view = match range.revision {
            None => self.view(range.keys.clone()).await?,
            Some(revision) => {
                // The log has decided this for a transaction that was in it.
                if self.outcome.path.is_none() {
                    let seen = self.outcome.seen;
                    if let Some(reason) =
                        self.reading.look(seen, |rows, _| unreadable(rows, revision, seen)).await?
                    {
                        return Err(refused(reason));
                    }
                }
                self.reach(revision).await?;
                View::at(range.keys.clone(), revision)
            }
        };
        self.list(view, range).await
    }

    async fn put(&mut self, put: &Put) -> Result<Done, TxnError> {
        // Boxed so that the frequent requests are small.
        let previous = if put.previous { Box::pin(self.previous(put)).await? } else { Listing::default() };
        self.revision = self.outcome.revision;
        Ok(Done::Put { revision: self.revision, previous })
    }

    /// Returns the key that a put has replaced.
    async fn previous(&mut self, put: &Put) -> Result<Listing, TxnError> {
        let range = Range::of(KeyRange::of_key(put.key.clone()));
        let view = match self.recorded() {
            Some(0) => return Ok(Listing::default()),
            // The key is the same in all states from its last write to the transaction. A follower usually has one of
            // them, and need not wait for the entries just before the transaction.
            Some(written) => {
                self.reach(written).await?;
                let last =
                    if plant::PREVIOUS_AFTER_WRITE.is_planted() { u64::MAX } else { self.outcome.seen };
                View::at(range.keys.clone(), self.reading.newest().min(last))
            }
            None => self.view(range.keys.clone()).await?,
        };
        Ok(self.list(view, &range).await?.keys)
    }

    async fn delete(&mut self, delete: &Delete) -> Result<Done, TxnError> {
        let (count, previous) = match self.recorded() {
            Some(count) if count == 0 || !delete.previous => (count, Listing::default()),
            _ => {
                let wanted = if delete.previous { Wanted::Values } else { Wanted::Count };
                let range = Range { wanted, ..Range::of(delete.keys.clone()) };
                let removed = Box::pin(self.range(&range)).await?;
                (removed.count, removed.keys)
            }
        };
        if count > 0 {
            self.revision = self.outcome.revision;
        }
        Ok(Done::Delete { revision: self.revision, count, previous })
    }

    async fn list(&mut self, view: View, range: &Range) -> Result<Ranged, TxnError> {
        let Self { reading, allowance, revision, .. } = self;
        match range.order.filter(|_| range.wanted != Wanted::Count) {
            None => listing::list(reading, allowance, view, range, *revision).await,
            Some(order) => Box::pin(sorting::list(reading, allowance, view, range, order, *revision)).await,
        }
    }

    /// Returns keys as the next operation sees them.
    async fn view(&mut self, keys: KeyRange) -> Result<View, TxnError> {
        let Outcome { seen, revision, .. } = self.outcome;
        self.reach(seen).await?;
        for op in std::mem::take(&mut self.pending) {
            let changes = Arc::make_mut(self.changes.get_or_insert_default());
            match op {
                Op::Put(put) => {
                    let result =
                        self.reading.load(seen, |rows| changes.result_of(rows, put, seen, revision)).await?;
                    changes.add_put(put, result);
                }
                Op::Delete(delete) => changes.add_delete(&delete.keys),
                Op::Range(_) | Op::Txn(_) => {}
            }
        }
        Ok(View { keys, revision: seen, changes: self.changes.clone() })
    }

    /// Waits until the node has applied a revision. The leader may have answered before.
    async fn reach(&mut self, revision: u64) -> Result<(), TxnError> {
        if self.reached < revision {
            self.reached = self.reading.newest();
        }
        if self.reached < revision {
            Box::pin(read::reach(self.running, At { cluster: None, revision }, self.deadline)).await?;
            self.reached = revision;
        }
        Ok(())
    }
}
