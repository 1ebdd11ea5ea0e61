//! Task that follows the changes of the node for all watches. It exists only while there are any.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::{KvError, Standby};
use kv_server_machine::{KvMachine, auth, compaction, standby};
use parking_lot::{Mutex, MutexGuard};
use raft_node::Node;
use raft_node::machine::VersionsRead;
use raft_node::mvcc::{Pin, PinError};
use rpc_core::runtime::Runtime;
use tokio::sync::Notify;
use tokio::task::yield_now;

use super::pages::{LOOKED_AT_MAX, Wanted, each_change};
use super::registry::Registry;
use crate::plant;
use crate::service::admit::admission::Admission;
use crate::service::admit::labels::Sender;
use crate::types::Error;
use crate::types::watch::Position;

/// Shared state of all subscriptions of a node.
pub(crate) struct Hub {
    pub(super) node: Node<KvMachine>,
    /// Runtime of the workers.
    pub(super) runtime: Runtime,
    pub(super) admission: Arc<Admission>,
    /// Locked before the state of the node, never inside a read of it.
    registry: Mutex<Registry>,
    /// Revision of the last compaction, as it was at least [`COMPACTION_GRACE_TICKS`] ago.
    compacted: AtomicU64,
    /// Signal that the last watch is gone.
    emptied: Notify,
    /// Notified twice a second while the node hears no leader.
    pub(crate) leaderless: Notify,
}

impl Hub {
    pub(in crate::service) fn new(
        node: Node<KvMachine>,
        runtime: Runtime,
        admission: Arc<Admission>,
    ) -> Self {
        let (emptied, leaderless) = (Notify::new(), Notify::new());
        Self {
            node,
            runtime,
            admission,
            registry: Mutex::default(),
            compacted: AtomicU64::new(0),
            emptied,
            leaderless,
        }
    }

    pub(super) fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock()
    }

    /// Returns the number of watches of each client: long polls, ranges of wait sets, and those of the HTTP server's streams.
    pub(crate) fn watch_counts(&self) -> BTreeMap<Sender, u64> {
        self.registry().watch_counts()
    }

    /// Fails if an open watch has had its time for changes that are compacted.
    pub(super) fn check_not_compacted(&self, wanted: Wanted) -> Result<(), Error> {
        let compacted = self.compacted.load(Ordering::Relaxed);
        if wanted.from < wanted.end && wanted.from.revision < compacted {
            // A new watch can begin at the compacted revision.
            return Err(KvError::Compacted { after: compacted - 1 }.into());
        }
        Ok(())
    }

    /// Starts the task.
    pub(super) fn start(self: &Arc<Self>) {
        self.runtime.spawn("watch hub", Arc::clone(self).follow());
    }

    /// Ends the task if no watch is left.
    pub(super) fn note_removal(&self) {
        if self.registry().is_empty() {
            self.emptied.notify_one();
        }
    }

    async fn follow(self: Arc<Self>) {
        let mut checked_rights = 0;
        // Revision of the last compaction at each of the latest ticks, oldest first.
        let mut compactions = [0; COMPACTION_GRACE_TICKS];
        let mut tick = Box::pin(self.runtime.sleep(TICK));
        loop {
            let Some(seen) = self.registry().continue_following() else { return };
            self.node.note_watchers();
            let (index, newest, rights) =
                self.node.look(|rows, applied| (applied.index(), applied.revision, rights_revision(rows)));
            if newest > seen.revision() {
                self.compare(&seen, newest).await;
            }
            drop(seen);
            if rights != checked_rights {
                checked_rights = rights;
                self.registry().check_rights_again();
            }
            if self.node.look(|rows, _| standby::role(rows)) == Some(Standby::Fenced) {
                self.registry().check_all_again();
            }
            // The streams run before the next comparison, however fast entries are applied.
            yield_now().await;
            tokio::select! {
                biased;
                () = self.emptied.notified() => {}
                () = &mut tick => {
                    tick = Box::pin(self.runtime.sleep(TICK));
                    self.compacted.fetch_max(compactions[0], Ordering::Relaxed);
                    // The node notices a failed disk by itself.
                    compactions[0] = self.node.look(|rows, _| compaction::compacted(rows)).unwrap_or_default();
                    compactions.rotate_left(1);
                    if !self.node.hears_leader() {
                        self.leaderless.notify_waiters();
                    }
                }
                applied = self.node.wait_applied(index.map_or(0, |index| index + 1)) => {
                    if applied.is_err() {
                        self.runtime.sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
    }

    /// Marks the watches whose keys have changed after `seen` and up to `newest`.
    async fn compare(&self, seen: &Pin, newest: u64) {
        let mut changed: BTreeMap<u64, Range<Position>> = BTreeMap::new();
        let mut unread = Position::after(seen.revision())..Position::after(newest);
        while !unread.is_empty() {
            match self.compare_some(seen, unread.clone(), &mut changed) {
                Ok(next) => unread.start = next,
                Err(_) => return self.registry().skip_to(self.node.pin()),
            }
            if !unread.is_empty() {
                yield_now().await;
            }
        }
        // Watches learn only of whole revisions.
        let mut pin = seen.clone();
        pin.advance(newest);
        self.registry().publish(changed, pin);
    }

    /// Adds the positions of the first `unread` changes to those of their feeds. Returns where to continue.
    fn compare_some(
        &self,
        seen: &Pin,
        unread: Range<Position>,
        changed: &mut BTreeMap<u64, Range<Position>>,
    ) -> Result<Position, PinError> {
        let mut keys = Vec::new();
        let stopped = self.node.read_pinned(seen, |rows| {
            Ok(each_change(rows, unread.clone(), |position, key| {
                if keys.len() == LOOKED_AT_MAX {
                    return ControlFlow::Break(());
                }
                keys.push((position, Bytes::copy_from_slice(key)));
                ControlFlow::Continue(())
            }))
        })?;
        let registry = self.registry();
        let mut compared = 0;
        for (position, key) in keys {
            if compared >= RANGES_COMPARED_MAX {
                return Ok(position);
            }
            compared += registry.index().each_with(&key, |feed| {
                let positions = changed.entry(feed).or_insert_with(|| position..position.next());
                if !plant::REVISION_DIVIDED.is_planted() {
                    positions.end = position.next();
                }
            });
        }
        Ok(stopped.unwrap_or(unread.end))
    }
}

/// Returns a number that changes with users and roles.
fn rights_revision(rows: &dyn VersionsRead) -> u64 {
    // The node notices a failed disk by itself.
    auth::settings(rows).map_or(0, |settings| settings.revision)
}

/// Number of comparisons of a key with a range after which the other tasks run.
const RANGES_COMPARED_MAX: usize = 16_384;
/// Pause if the node has no slot for another call that waits for an entry.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Interval at which the task looks for a leader, and reminds it of the watches.
const TICK: Duration = Duration::from_millis(500);
/// Number of ticks for which an open watch can still report compacted changes. Every watch is a moment behind the log, so a
/// compaction at the current revision would otherwise cancel healthy ones.
const COMPACTION_GRACE_TICKS: usize = 2;
const _: () = assert!(TICK.as_millis() <= Node::<KvMachine>::WATCHERS_INTERVAL.as_millis());
