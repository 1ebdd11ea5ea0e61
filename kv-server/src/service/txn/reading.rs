//! Reads the state at past revisions in short turns, between which the node does its other work.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use kv_port::Error;
use kv_port::txn::{Checked, Compare, Op, Txn, TxnError};
use raft_node::Node;
use raft_node::host::{Pin, PinError};
use raft_node::machine::VersionsRead;

use super::view::View;
use crate::machine::KvMachine;
use crate::machine::txn::compare;
use crate::machine::walk::{Effort, Visited, Walked};

/// Queue of the readings of a node that need another turn. Only one of them works between two rounds of the node's
/// other tasks, however many there are.
pub(in crate::service) type Turnstile = Arc<tokio::sync::Mutex<()>>;

/// Access to the states that a transaction may read. Clones share its pin.
#[derive(Clone)]
pub(crate) struct Reading {
    node: Node<KvMachine>,
    pin: Arc<Pin>,
    turnstile: Turnstile,
    /// Work that is left in this turn.
    effort: Effort,
}

impl Reading {
    /// Keeps the present and all later revisions readable, and the earlier ones that `txn` asks for.
    pub(super) fn begin(node: &Node<KvMachine>, turnstile: &Turnstile, txn: &Txn) -> Self {
        let mut pin = node.pin();
        if let Some(earliest) = earliest_revision(txn).filter(|earliest| *earliest < pin.revision()) {
            // A range at a revision that is gone is refused only if its branch is performed.
            pin = node.pin_at(earliest).or_else(|gone| node.pin_at(gone.begin)).unwrap_or(pin);
        }
        Self {
            node: node.clone(),
            pin: Arc::new(pin),
            turnstile: Arc::clone(turnstile),
            effort: Effort::TURN,
        }
    }

    /// Returns the revision that the node has applied.
    pub(super) fn newest(&self) -> u64 {
        self.node.look(|rows, _| rows.span().newest)
    }

    /// Calls `read` with rows that have the state at `revision`.
    pub(super) async fn look<T>(
        &mut self,
        revision: u64,
        read: impl FnOnce(&dyn VersionsRead, &mut Effort) -> io::Result<T>,
    ) -> Result<T, TxnError> {
        if self.effort.is_spent() {
            // Boxed so that the frequent requests are small.
            Box::pin(self.next_turn()).await;
        }
        let effort = &mut self.effort;
        // Before format level 1, there is no history for a pin to keep.
        let read = |rows: &dyn VersionsRead| {
            (rows.span().oldest <= revision).then(|| read(rows, effort)).transpose()
        };
        match self.node.read_pinned(&self.pin, read) {
            Ok(Some(value)) => Ok(value),
            Ok(None) | Err(PinError::Lost { .. }) => Err(TxnError::RevisionLost),
            Err(PinError::Disk(error)) => Err(Error::disk(error).into()),
        }
    }

    async fn next_turn(&mut self) {
        let _first = self.turnstile.lock().await;
        tokio::task::yield_now().await;
        self.effort = Effort::TURN;
    }

    /// Visits the keys of a view from `from` on, ascending. Returns the key at which `visit` broke, if it did.
    pub(super) async fn walk(
        &mut self,
        view: &View,
        mut from: Bytes,
        mut visit: impl FnMut(&dyn VersionsRead, Visited<'_>, &mut Effort) -> io::Result<ControlFlow<()>>,
    ) -> Result<Option<Bytes>, TxnError> {
        loop {
            let walk = |rows: &dyn VersionsRead, effort: &mut Effort| {
                view.walk(rows, &from, effort, &mut |key, effort| visit(rows, key, effort))
            };
            match self.look(view.revision, walk).await? {
                Walked::All => return Ok(None),
                Walked::Broke(key) => return Ok(Some(key)),
                Walked::Paused(key) => from = key,
            }
        }
    }

    /// Returns whether a comparison holds at a revision.
    pub(super) async fn holds(&mut self, compare: &Compare, revision: u64) -> Result<bool, TxnError> {
        let mut is_empty = true;
        let view = View::at(compare.keys.clone(), revision);
        let visit = |rows: &dyn VersionsRead, key: Visited<'_>, effort: &mut Effort| {
            is_empty = false;
            compare::visit(rows, compare, key, effort)
        };
        let failing = self.walk(&view, compare.keys.from.clone(), visit).await?;
        Ok(if is_empty { compare::holds_if_empty(compare) } else { failing.is_none() })
    }

    /// Returns the result of a comparison at the revision that the node has applied.
    pub(super) async fn check(&mut self, compare: &Compare) -> Result<Checked, TxnError> {
        let revision = self.newest();
        let view = View::at(compare.keys.clone(), revision);
        let visit = |rows: &dyn VersionsRead, key: Visited<'_>, effort: &mut Effort| {
            compare::visit(rows, compare, key, effort)
        };
        let failing = self.walk(&view, compare.keys.from.clone(), visit).await?;
        Ok(Checked { revision, failing })
    }
}

/// Returns the least revision that a range of a transaction asks for.
fn earliest_revision(txn: &Txn) -> Option<u64> {
    let of_op = |op: &Op| match op {
        Op::Range(range) => range.revision,
        Op::Txn(nested) => earliest_revision(nested),
        Op::Put(_) | Op::Delete(_) => None,
    };
    txn.ops().filter_map(of_op).min()
}
