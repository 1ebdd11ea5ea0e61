//! Reads the state at past revisions in short turns, between which entries are applied. A turn reads only the index.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use kv_client_protocol::api::KeyRange;
use kv_server_machine::KvMachine;
use kv_server_machine::etcd_txn::compare;
use kv_server_machine::txn::{Checked, Compare, Op, Target, Txn};
use kv_server_machine::walk::{Effort, Visited, Walked};
use raft_node::Node;
use raft_node::machine::{Version, VersionsRead};
use raft_node::mvcc::{Pin, PinError};

use super::counts::Counts;
use super::view::View;
use crate::types::Error;
use crate::types::txn::TxnError;

/// Size in bytes of a page. A page has at least one key, and may be larger for it.
pub(super) const PAGE_SIZE: usize = 256 << 10;

/// State that all readings of a node share.
#[derive(Default)]
pub(crate) struct Readings {
    /// Queue of those that need another turn. Only one of them begins one between two rounds of the other tasks, however
    /// many there are.
    turnstile: tokio::sync::Mutex<()>,
    counts: Counts,
}

/// Access to the states that a transaction may read. Clones share its pin.
#[derive(Clone)]
pub(crate) struct Reading {
    node: Node<KvMachine>,
    pin: Arc<Pin>,
    all: Arc<Readings>,
    /// Work that is left in this turn.
    effort: Effort,
}

impl Reading {
    /// Keeps the present and all later revisions readable, and the earlier ones that `txn` asks for.
    pub(super) fn begin(node: &Node<KvMachine>, all: &Arc<Readings>, txn: &Txn) -> Self {
        let mut pin = node.pin();
        if let Some(earliest) = earliest_revision(txn).filter(|earliest| *earliest < pin.revision()) {
            // A range at a revision that is gone is refused only if its branch is performed.
            pin = node.pin_at(earliest).or_else(|gone| node.pin_at(gone.begin)).unwrap_or(pin);
        }
        Self { node: node.clone(), pin: Arc::new(pin), all: Arc::clone(all), effort: Effort::TURN }
    }

    /// Returns the revision that the node has applied.
    pub(super) fn newest(&self) -> u64 {
        self.node.look(|rows, _| rows.span().newest)
    }

    /// Calls `read` with rows that have the state at `revision`. It must not read values.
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
        let read = |rows: &dyn VersionsRead| {
            (rows.span().oldest <= revision).then(|| read(rows, effort)).transpose()
        };
        if_kept(self.node.read_pinned(&self.pin, read))
    }

    /// As [`Reading::look`], for about a page of values. `read` may be called several times ([`Node::load_pinned`]).
    pub(super) async fn load<T>(
        &self,
        revision: u64,
        mut read: impl FnMut(&dyn VersionsRead) -> io::Result<T>,
    ) -> Result<T, TxnError> {
        let read = |rows: &dyn VersionsRead| (rows.span().oldest <= revision).then(|| read(rows)).transpose();
        if_kept(self.node.load_pinned(&self.pin, read).await)
    }

    async fn next_turn(&mut self) {
        let _first = self.all.turnstile.lock().await;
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

    /// As [`Reading::walk`], with the value of each key.
    pub(super) async fn walk_values(
        &mut self,
        view: &View,
        mut from: Bytes,
        mut visit: impl FnMut(&dyn VersionsRead, Visited<'_>, &mut Effort) -> io::Result<ControlFlow<()>>,
    ) -> Result<Option<Bytes>, TxnError> {
        loop {
            let mut keys = Vec::new();
            let mut size = 0;
            let collect = |_: &dyn VersionsRead, key: Visited<'_>, _: &mut Effort| {
                if size >= PAGE_SIZE {
                    return Ok(ControlFlow::Break(()));
                }
                size += size_of::<Noted>() + key.key.len() + key.version.size as usize;
                keys.push(Noted::of(key));
                Ok(ControlFlow::Continue(()))
            };
            let next = self.walk(view, from, collect).await?;
            let values = self.values(view.revision, &keys).await?;

            let visit_all = |rows: &dyn VersionsRead, effort: &mut Effort| {
                for (key, value) in keys.iter().zip(&values) {
                    if visit(rows, Visited { value: Some(value), ..key.visited() }, effort)?.is_break() {
                        return Ok(Some(key.key.clone()));
                    }
                }
                Ok(None)
            };
            match (self.look(view.revision, visit_all).await?, next) {
                (None, Some(next)) => from = next,
                (broken_at, _) => return Ok(broken_at),
            }
        }
    }

    /// Returns the values of keys that were visited at `revision`.
    pub(super) async fn values(&self, revision: u64, keys: &[Noted]) -> Result<Vec<Bytes>, TxnError> {
        let mut effort = Effort::UNLIMITED;
        self.load(revision, |rows| keys.iter().map(|key| key.visited().read(rows, &mut effort)).collect())
            .await
    }

    /// Returns the number of keys in a view without changes, if a range was counted that has at most `gap_max` more.
    pub(super) async fn recall_count(&mut self, view: &View, gap_max: u64) -> Result<Option<u64>, TxnError> {
        let all = Arc::clone(&self.all);
        let mark = self.look(view.revision, |rows, _| all.counts.recall(rows, &view.keys, view.revision));
        let Some(mark) = mark.await? else { return Ok(None) };

        let gap = KeyRange { from: mark.keys.from.clone(), to: Some(view.keys.from.clone()) };
        let mut gap_count = 0;
        let count = |_: &dyn VersionsRead, _: Visited<'_>, _: &mut Effort| {
            gap_count += 1;
            Ok(if gap_count > gap_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        let broken_at = self.walk(&View::at(gap, view.revision), mark.keys.from, count).await?;
        Ok(broken_at.is_none().then(|| mark.count - gap_count))
    }

    /// As [`Counts::remember`].
    pub(super) async fn remember_count(&mut self, view: &View, count: u64) -> Result<(), TxnError> {
        let all = Arc::clone(&self.all);
        self.look(view.revision, |rows, _| all.counts.remember(rows, &view.keys, view.revision, count)).await
    }

    /// Returns whether a comparison holds at a revision.
    pub(super) async fn holds(&mut self, compare: &Compare, revision: u64) -> Result<bool, TxnError> {
        let Compared { is_empty, failing } = self.compare(compare, revision).await?;
        Ok(if is_empty { compare::holds_if_empty(compare) } else { failing.is_none() })
    }

    /// Returns the result of a comparison at the revision that the node has applied.
    pub(super) async fn check(&mut self, compare: &Compare) -> Result<Checked, TxnError> {
        let revision = self.newest();
        Ok(Checked { revision, failing: self.compare(compare, revision).await?.failing })
    }

    async fn compare(&mut self, compare: &Compare, revision: u64) -> Result<Compared, TxnError> {
        let mut is_empty = true;
        let view = View::at(compare.keys.clone(), revision);
        let from = compare.keys.from.clone();
        let visit = |rows: &dyn VersionsRead, key: Visited<'_>, effort: &mut Effort| {
            is_empty = false;
            compare::visit(rows, compare, key, effort)
        };
        let failing = match compare.target {
            // Boxed so that the frequent requests are small.
            Target::Value(_) => Box::pin(self.walk_values(&view, from, visit)).await?,
            _ => self.walk(&view, from, visit).await?,
        };
        Ok(Compared { is_empty, failing })
    }
}

/// Result of a comparison of all keys in a range.
struct Compared {
    is_empty: bool,
    /// First key for which it does not hold.
    failing: Option<Bytes>,
}

/// Key that was visited, and whose value may not be read yet.
pub(super) struct Noted {
    pub(super) key: Bytes,
    version: Version,
    value: Option<Bytes>,
}

impl Noted {
    pub(super) fn of(key: Visited<'_>) -> Self {
        Self::named(Bytes::copy_from_slice(key.key), key)
    }

    /// As [`Noted::of`], for a caller that has a copy of the key's `name`.
    pub(super) fn named(name: Bytes, key: Visited<'_>) -> Self {
        Self { key: name, version: *key.version, value: key.value.cloned() }
    }

    fn visited(&self) -> Visited<'_> {
        Visited { key: &self.key, version: &self.version, value: self.value.as_ref() }
    }
}

/// Returns the result of a read, which is `None` if the rows did not reach back to its revision.
fn if_kept<T>(read: Result<Option<T>, PinError>) -> Result<T, TxnError> {
    match read {
        Ok(Some(value)) => Ok(value),
        Ok(None) | Err(PinError::Lost { .. }) => Err(TxnError::RevisionLost),
        Err(PinError::Disk(error)) => Err(Error::disk(error).into()),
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
