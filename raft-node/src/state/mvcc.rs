//! Replicated state: applies committed entries in rounds, and serves reads at round boundaries.
//!
//! A round of entries changes the state in place, in memory. After several rounds, one write saves all of
//! their changes (rows, pieces of large values, and the state head), so a crash leaves the complete state of
//! one save. Entries after that save are applied again from the log. Reads wait for a round in progress, but
//! never for a sync of the disk, and return values and watermark of the same round boundary.
//!
//! This module knows nothing of networks and leadership, and does not interpret the rows of the state
//! machine.

mod apply;
mod core;
mod cut;
mod export;
mod forget;
mod held_export;
mod lost_history;
mod marks;
mod offline;
mod pinned;
mod raft_state_machine;
mod replica;
mod rows;
mod salvage;
mod snapshots;
mod stand_ins;
mod stored_rows;
#[cfg(test)]
mod tests;
mod versions;
mod view;
mod waiting;

use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raft_types::Lineage;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::oneshot;

use self::core::Core;
pub use self::export::ExportedRow;
pub use self::held_export::Export;
pub(crate) use self::marks::Mark;
pub use self::pinned::pins::{Pin, PinError};
pub use self::raft_state_machine::{SnapshotBuilder, SnapshotSource};
use self::replica::opening::Opening;
use self::rows::loads::Loads;
pub use self::rows::notes::Note;
pub use self::salvage::LostVersion;
use self::snapshots::Snapshots;
pub(crate) use self::stored_rows::{DamagedRow, Items, StoredRows};
pub use self::versions::charges::index_size_of;
pub use self::versions::space::{Amount, RowSpace};
use self::view::View;
pub use self::waiting::history::{Compacted, RowChange};
pub use self::waiting::ranges::{RangeIndex, RowRange};
use self::waiting::watchers::WatchId;
use crate::disk::Disk;
use crate::machine::{HistoryLimits, RowsRead, StateMachine, VersionsRead};
use crate::observe::measure::Histogram;
use crate::observe::timings::Timings;
use crate::snapshot::{SnapshotOffer, SnapshotReceiver, on_thread};
use crate::state::cluster_size::ClusterSize;
use crate::state::contents::Contents;
use crate::state::damage::{DamageReports, Suspect};
use crate::state::head::StateHead;
pub use crate::state::memory::{IndexTooLarge, MemoryLimits, MemoryUse};
use crate::state::registry::Registry;
use crate::state::retention::Retention;
pub use crate::state::retention::{HistoryBudget, HistoryUse};
use crate::state::session::{RECORD_MEMORY, SESSION_MEMORY, Sessions};
use crate::types::{LogId, StoredMembership};

/// MVCC engine of one state machine: implements openraft's state machine interface, and serves reads. Cheap to
/// clone.
pub struct Engine<S> {
    core: Arc<Core>,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) machine: Arc<S>,
}

/// Settings of an engine. None of them may change the effect of a command.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// Maximum memory in bytes for the old versions of rows that are overwritten while a snapshot is being
    /// written. If it is exceeded, the snapshot starts again. Half as much is used for the small values of
    /// versioned rows, which then need not be read from the disk, and a quarter for the versions that only slow
    /// readers still need. Default: 256 MiB.
    pub snapshot_undo_bytes_max: usize,
    /// Approximate size in bytes of the changed rows at which they are written to the disk; 0 writes after
    /// each round. Until then, they exist in memory and in the log. Default: 1 MiB.
    pub unsaved_size_max: usize,
    /// Reads all rows at the start and compares them with the state hash. Otherwise, a damaged row is
    /// detected only when it is read. Default: false, since it takes as long as reading the whole state.
    pub verify: bool,
}

impl EngineConfig {
    /// Returns the maximum total size in bytes of the values in the index of versioned rows.
    fn values_size_max(&self) -> usize {
        self.snapshot_undo_bytes_max / 2
    }

    /// Returns the memory in bytes for the index of pinned versions.
    fn pinned_size_max(&self) -> usize {
        self.snapshot_undo_bytes_max / 4
    }

    /// Returns the size in bytes after which the rows of a snapshot are synced. Until then, the store has them in memory.
    fn unsynced_size_max(&self) -> usize {
        (self.snapshot_undo_bytes_max / 16).clamp(1 << 20, 16 << 20)
    }
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self { snapshot_undo_bytes_max: 256 * 1024 * 1024, unsaved_size_max: 1024 * 1024, verify: false }
    }
}

/// Watermark of the state at a round boundary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    pub(crate) log_id: Option<LogId>,
    /// Revision of the last change. Before format level 1, each entry has one.
    pub revision: u64,
    /// Time in milliseconds that never goes back: the cluster clock, or, before format level 1, the highest
    /// wall clock in any applied command.
    pub time_ms: u64,
    /// Hash of everything that affects the application of entries. It is the same on all nodes that have
    /// applied the same entries.
    pub state_hash: u128,
}

impl Applied {
    /// Returns the index of the last applied entry.
    pub fn index(&self) -> Option<u64> {
        self.log_id.map(|id| id.index)
    }

    /// Returns the term of the last applied entry.
    pub fn term(&self) -> Option<u64> {
        self.log_id.map(|id| id.leader_id.term)
    }
}

/// Summary of the session table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionsSummary {
    /// Number of open sessions.
    pub sessions: usize,
    /// Number of records in all sessions.
    pub records: usize,
    /// Time at which the next session expires, on the clock of [`Applied::time_ms`].
    pub expiry_ms: Option<u64>,
    /// Lifetime of an unused session, in milliseconds.
    pub lifetime_ms: u64,
}

impl SessionsSummary {
    /// Returns the memory in bytes that the table is charged.
    fn memory_size(&self) -> usize {
        self.sessions * SESSION_MEMORY + self.records * RECORD_MEMORY
    }
}

/// Error of waiting for an applied index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WaitError {
    /// [`WAITERS_MAX`] calls are already waiting.
    #[error("{WAITERS_MAX} wait for an applied index already")]
    Full,
    /// The engine was dropped.
    #[error("the state is closed")]
    Closed,
}

/// Maximum number of calls that wait for an applied index. A further one fails with [`WaitError::Full`].
pub const WAITERS_MAX: usize = 65_536;

/// Maximum number of waiting watches. A further one is refused.
pub const WATCHES_MAX: usize = 65_536;

/// Maximum number of passes of a read that postpone values. Most need one. A search by time needs one for each step.
const LOADING_PASSES_MAX: usize = 64;

impl<S: StateMachine> Engine<S> {
    /// Opens the state on `disk` at its last complete save, and removes the leftovers of a crash.
    ///
    /// # Errors
    /// If the disk fails, or its data is damaged (`InvalidData`).
    pub fn open(disk: Disk, machine: Arc<S>, runtime: Runtime, config: EngineConfig) -> io::Result<Self> {
        Self::open_within(disk, machine, runtime, config, MemoryLimits::default())
    }

    fn open_within(
        disk: Disk,
        machine: Arc<S>,
        runtime: Runtime,
        config: EngineConfig,
        memory: MemoryLimits,
    ) -> io::Result<Self> {
        let state = Opening::begin(&disk, &config, memory.index)?.read()?;
        Ok(Self::of(Core::new(disk, runtime, config, memory, state)?, machine))
    }

    /// As [`Engine::open`], on several threads, and without the old versions that this node has given up.
    pub(crate) async fn open_on_threads(
        disk: Disk,
        machine: Arc<S>,
        runtime: Runtime,
        config: EngineConfig,
        memory: MemoryLimits,
    ) -> io::Result<Self> {
        let opening = Opening::begin(&disk, &config, memory.index)?.with_saved_stand_ins()?;
        let state = opening.read_on_threads(&runtime).await?;
        Ok(Self::of(Core::new(disk, runtime, config, memory, state)?, machine))
    }

    fn of(core: Core, machine: Arc<S>) -> Self {
        let core = Arc::new(core);
        Self { snapshots: Arc::new(Snapshots::new(Arc::clone(&core))), core, machine }
    }

    /// Reads rows and watermark at the same round boundary. Does not wait for a sync of the disk. Rounds wait
    /// for `reader`, so keep it short.
    pub fn read<R>(&self, reader: impl FnOnce(&dyn RowsRead, &Applied) -> R) -> R {
        self.read_versions(|rows, applied| reader(rows, applied))
    }

    /// As [`Engine::read`], with the versioned rows.
    pub fn read_versions<R>(&self, reader: impl FnOnce(&dyn VersionsRead, &Applied) -> R) -> R {
        let replica = self.core.replica();
        reader(&View::of(&replica), &replica.applied)
    }

    /// Returns the reports of damage on this node's disk.
    pub(crate) fn damage(&self) -> &Arc<DamageReports> {
        &self.core.damage
    }

    /// Returns the saved rows, to check and repair them.
    pub(crate) fn stored_rows(&self) -> StoredRows {
        StoredRows::of(&self.core)
    }

    /// Returns the number of old versions that this node has given up, and that the history still has.
    pub(crate) fn lost_version_count(&self) -> usize {
        self.core.summary().lost_version_count
    }

    /// Has the other members asked for these versions again, and waits for that.
    pub(crate) async fn repair_lost_versions(&self) {
        let rows: Vec<Bytes> = {
            let replica = self.core.replica();
            let lost = replica.lost.iter();
            lost.flat_map(|(name, it)| StoredRows::rows_of_version(name, it.kept.version.revision)).collect()
        };
        if !rows.is_empty() {
            self.core.damage.add(rows.into_iter().map(Suspect::Row));
            self.core.damage.all_repaired().await;
        }
    }

    /// Returns the leader's wall clock at the last revision, in milliseconds since the Unix epoch, if it is known.
    pub(crate) fn written_ms(&self) -> Option<u64> {
        self.core.replica().last_write.map(|write| write.wall_ms).filter(|wall_ms| *wall_ms > 0)
    }

    /// Returns the fingerprint of the state. The first call after a change without a revision reads all such rows.
    pub(crate) fn contents(&self) -> io::Result<Contents> {
        let replica = self.core.replica();
        let digest = match replica.unversioned_digest.get() {
            Some(digest) => *digest,
            None => {
                let digest = self.read_versions(|rows, _| self.machine.unversioned_digest(rows))?;
                *replica.unversioned_digest.get_or_init(|| digest)
            }
        };
        let last_write =
            replica.last_write.and_then(|write| replica.head.lineage.clone().until(write.index).tip());
        Ok(Contents { digest, last_write })
    }

    /// Pins the revision of the present state.
    pub(crate) fn pin(&self) -> Pin {
        let replica = self.core.replica();
        replica.pinned.pins.add(replica.applied.revision)
    }

    /// Pins a revision of the history, or one that this node has not reached yet.
    pub(crate) fn pin_at(&self, revision: u64) -> Result<Pin, Compacted> {
        let replica = self.core.replica();
        let begin = View::of(&replica).next_kept(revision);
        if begin != revision {
            return Err(Compacted { begin });
        }
        Ok(replica.pinned.pins.add(revision))
    }

    /// Pins the changes after a revision. Unlike [`Engine::pin_at`], it does without the state at that revision if only
    /// the changes of the next one are known. If that one has none, the pin is at the next revision.
    pub(crate) fn pin_changes_after(&self, revision: u64) -> Result<Pin, Compacted> {
        let replica = self.core.replica();
        let pins = &replica.pinned.pins;
        let view = View::of(&replica);
        let begin = view.next_kept(revision);
        if begin == revision {
            return Ok(pins.add(revision));
        }
        if begin != revision + 1 {
            return Err(Compacted { begin });
        }

        // The revision after a gap has changed nothing. If a restore has dropped the history, only the head shows the gap.
        let restored = replica.head.timeline.and_then(|timeline| timeline.restored_revision);
        if revision >= view.span().oldest || restored == Some(begin) {
            return Ok(pins.add(begin));
        }
        match replica.kept_changes_of(begin) {
            Some(_) => Ok(pins.add(revision).without_state()),
            None => Err(Compacted { begin }),
        }
    }

    /// As [`Engine::read_versions`], with a history that reaches back to `pin`.
    pub(crate) fn read_pinned<T>(
        &self,
        pin: &Pin,
        read: impl FnOnce(&dyn VersionsRead) -> io::Result<T>,
    ) -> Result<T, PinError> {
        let replica = self.core.replica();
        replica.check_pin(pin)?;
        pinned::read_pinned(&View::for_pin(&replica, pin), &replica.pinned, pin, None, read)
    }

    /// As [`Engine::read_versions`] or, with a pin, [`Engine::read_pinned`]. Values are loaded from the disk on other threads
    /// and without a lock, so `read` may be called several times, and only its last result counts ([`loads`]).
    pub(crate) async fn load<T>(
        &self,
        pin: Option<&Pin>,
        mut read: impl FnMut(&dyn VersionsRead, &Applied) -> io::Result<T>,
    ) -> Result<T, PinError> {
        let mut loads = Some(Loads::new(&self.core.loader));
        let mut pass_count = 0;
        loop {
            let unfinished = {
                let replica = self.core.replica();
                pin.map_or(Ok(()), |pin| replica.check_pin(pin))?;
                let mut view = pin.map_or_else(|| View::of(&replica), |pin| View::for_pin(&replica, pin));
                view.loads = loads.take().map(RefCell::new);
                let mut read = |rows: &dyn VersionsRead| read(rows, &replica.applied);
                let found = match pin {
                    Some(pin) => pinned::read_pinned(&view, &replica.pinned, pin, view.loads.as_ref(), read),
                    None => read(&view).map_err(PinError::Disk),
                };
                match view.loads.map(RefCell::into_inner) {
                    Some(missing) if !missing.is_complete() => Ok(missing),
                    _ => match found {
                        Err(PinError::Disk(error)) => Err(error),
                        found => return found,
                    },
                }
            };
            let mut missing = match unfinished {
                Ok(missing) => missing,
                Err(error) => {
                    Box::pin(self.core.damage.recover_from(error)).await.map_err(PinError::Disk)?;
                    loads = Some(Loads::new(&self.core.loader));
                    continue;
                }
            };
            // Boxed so that the frequent reads are small.
            let has_loaded = Box::pin(missing.load_missing()).await;

            // A value that cannot be loaded is gone or damaged. A pass that reads the disk itself finds out which.
            pass_count += 1;
            loads = (has_loaded && pass_count < LOADING_PASSES_MAX).then_some(missing);
        }
    }

    /// Sets the memory in bytes for values that were loaded from the disk.
    pub(crate) fn limit_cache(&self, size_max: usize) {
        self.core.loader.limit_cache(size_max);
    }

    /// Reads a part of a finished snapshot on another thread.
    pub(crate) async fn load_snapshot_part(
        &self,
        name: String,
        offset: u64,
        length: usize,
    ) -> io::Result<Bytes> {
        let snapshots = Arc::clone(&self.snapshots);
        self.core.loader.run(move || snapshots.read(&name, offset, length)).await
    }

    /// Keeps the newest notes from now on, up to `size_max` bytes.
    pub(crate) fn keep_notes(&self, size_max: usize) {
        self.core.replica_mut().notes.size_max = size_max;
    }

    /// Returns the notes of the entries after `index`, or `None` if some are not kept.
    pub(crate) fn notes_after(&self, index: u64) -> Option<Vec<Note>> {
        self.core.replica().notes.after(index)
    }

    /// Returns the lineage of the applied entries.
    pub(crate) fn lineage(&self) -> Lineage {
        self.core.replica().head.lineage.clone()
    }

    /// Returns the watermark, unless its revision is ahead of its entry: while a bulk removal is being settled, or
    /// after an entry has failed.
    pub(crate) fn settled(&self) -> Option<Applied> {
        let replica = self.core.replica();
        (!replica.is_torn && replica.versions.unsettled_revision().is_none()).then_some(replica.applied)
    }

    /// Ends the pins of stalled readers, and those whose space the disk needs. Call it once per second.
    pub(crate) fn check_pins(&self) {
        if self.core.replica().pinned.is_empty() {
            return;
        }
        let mut replica = self.core.replica_mut();
        let oldest = replica.head.timeline.map_or(0, |timeline| timeline.oldest);
        replica.pinned.pins.remove_stalled(oldest);
        replica.pinned.follow(oldest, oldest);
        replica.pinned.limit_space();
    }

    /// Removes some of the versions that no pin needs any more. Returns whether there were any.
    pub(crate) fn remove_unpinned(&self) -> bool {
        let has_leftovers = self.core.replica().pinned.has_leftovers();
        if has_leftovers {
            self.core.replica_mut().pinned.remove_leftovers(forget::FORGOTTEN_PER_TICK);
        }
        has_leftovers
    }

    /// Returns the approximate memory use in bytes of the index of versioned rows, which grows with their
    /// keys.
    pub fn index_size(&self) -> usize {
        let MemoryUse { rows, history, .. } = self.memory_use();
        rows + history
    }

    /// Returns the memory that the state is charged.
    pub(crate) fn memory_use(&self) -> MemoryUse {
        let replica = self.core.replica();
        MemoryUse { sessions: replica.sessions.memory_size(), ..replica.versions.memory_use() }
    }

    /// Returns the number of further sessions for which this node has memory.
    pub(crate) fn room_for_sessions(&self) -> usize {
        self.core.memory.sessions.saturating_sub(self.sessions().memory_size())
            / (SESSION_MEMORY + RECORD_MEMORY)
    }

    /// Returns the size in bytes of the keys and values of the versioned rows that exist.
    pub(crate) fn content_size(&self) -> u64 {
        self.core.replica().versions.current_size()
    }

    /// Returns the total of the rows with a prefix, if it is counted completely.
    pub(crate) fn total(&self, prefix: &[u8]) -> Option<Amount> {
        self.core.replica().versions.total(prefix)
    }

    /// Begins or continues the count of a prefix.
    pub(crate) fn count_total(&self, prefix: &Bytes) {
        self.core.replica_mut().versions.count_total(prefix);
    }

    /// Forgets the totals of all other prefixes.
    pub(crate) fn retain_totals(&self, prefixes: &[Bytes]) {
        self.core.replica_mut().versions.retain_totals(prefixes);
    }

    /// Visits some rows with a prefix, ascending from `from`. Returns the key at which to continue.
    pub(crate) fn walk_space(
        &self,
        prefix: &[u8],
        from: &[u8],
        revision: u64,
        each: &mut dyn FnMut(&[u8], RowSpace),
    ) -> Result<Option<Bytes>, Compacted> {
        let replica = self.core.replica();
        let begin = View::of(&replica).next_kept(revision);
        if begin != revision {
            return Err(Compacted { begin });
        }
        Ok(replica.versions.walk_space(prefix, from, revision, each))
    }

    /// Returns the number of the last applied entry.
    pub(crate) fn entry_number(&self) -> u64 {
        let head = &self.core.replica().head;
        head.entry_number(head.last_applied.map_or(0, |last| last.index))
    }

    /// Returns the format level of the state.
    pub fn level(&self) -> u8 {
        self.core.summary().level
    }

    /// Returns the [mark](VersionsRead::mark) of the applied state.
    pub(crate) fn mark(&self) -> u8 {
        self.core.summary().mark
    }

    /// Returns the limits of the history.
    pub(crate) fn history_limits(&self) -> HistoryLimits {
        apply::history_limits(&self.core.replica().head, &*self.machine)
    }

    /// Returns the rule that keeps the newest revisions beyond these limits.
    pub(crate) fn retention(&self) -> Option<Retention> {
        self.core.replica().head.timeline?.retention
    }

    /// Returns the size that was ordered for the cluster.
    pub(crate) fn cluster_size(&self) -> Option<ClusterSize> {
        self.core.replica().head.timeline?.size
    }

    /// Returns the size of the history, and what limits it.
    pub(crate) fn history_use(&self) -> HistoryUse {
        self.core.replica().history_use()
    }

    /// Returns the number of versioned rows that exist.
    pub(crate) fn row_count(&self) -> usize {
        self.core.replica().versions.row_count()
    }

    /// Returns the times that the saves of the state took.
    pub(crate) fn save_times(&self) -> Histogram {
        self.core.save_times.lock().clone()
    }

    /// Returns whether earlier states can be read.
    pub(crate) fn has_history(&self) -> bool {
        self.core.replica().versions.changes_after(0).next().is_some()
    }

    /// Returns the cluster clock after which the oldest change is too old for the history, if there is one.
    pub(crate) fn history_expiry_ms(&self) -> Option<u64> {
        let replica = self.core.replica();
        let limits = apply::history_limits(&replica.head, &*self.machine);
        replica.versions.oldest_change().map(|change| change.clock_ms.saturating_add(limits.age_ms_max))
    }

    /// Returns whether the history exceeds its limits, so that the next entries shorten it.
    pub(crate) fn has_excess_history(&self) -> bool {
        let replica = self.core.replica();
        let limits = apply::history_limits(&replica.head, &*self.machine);
        replica.has_excess(&limits)
    }

    /// Returns the approximate size in bytes of the rows that were removed from the store since the last reset.
    pub(crate) fn removed_size(&self) -> u64 {
        self.core.replica().removed_size.load(Ordering::Relaxed)
    }

    /// Counts the size of removed rows from 0 again.
    pub(crate) fn reset_removed_size(&self) {
        self.core.replica().removed_size.store(0, Ordering::Relaxed);
    }

    /// Returns the time of the cluster clock at which a tick has work, if there will be any.
    pub(crate) fn due_ms(&self) -> io::Result<Option<u64>> {
        self.read_versions(|rows, _| self.machine.due_ms(rows))
    }

    /// Returns the total time in which entries had to wait for bulk removals.
    pub(crate) fn settling_time(&self) -> Duration {
        *self.core.settling_time.lock()
    }

    /// Returns the watermark of the state.
    pub fn applied(&self) -> Applied {
        self.core.summary().applied
    }

    /// Waits until the entry at `index` is applied and can be read.
    pub fn wait_applied(&self, index: u64) -> impl Future<Output = Result<(), WaitError>> + Send + use<S> {
        // A round first updates the watermark and then wakes the waiters. A call between these steps sees the
        // new watermark.
        let mut waiters = self.core.waiters.lock();
        let waiting = (self.applied().index() < Some(index)).then(|| waiters.add(index, WAITERS_MAX));
        async move {
            let Some(applied) = waiting else { return Ok(()) };
            applied.ok_or(WaitError::Full)?.await.map_err(|_| WaitError::Closed)
        }
    }

    /// Saves all applied changes. Does not wait for a sync of the disk.
    pub(crate) fn save(&self) -> io::Result<()> {
        self.core.save(&mut self.core.sessions.lock())
    }

    /// Writes a copy of the index for the next start, unless there are unsaved changes or it takes until
    /// `deadline`. Does not wait for a sync of the disk.
    pub(crate) async fn copy_index(&self, deadline: Instant) -> io::Result<()> {
        let core = Arc::clone(&self.core);
        on_thread(&self.core.runtime, "index", async move { core.copy_index(deadline) }).await
    }

    /// Calls `each` with every change of the machine's rows after `revision`, in order, until it breaks.
    /// Returns the last revision whose changes were all passed to `each`. Rounds wait for `each`, so keep it
    /// short.
    ///
    /// # Errors
    /// If changes after `revision` are no longer in the history, or never were.
    pub fn changes(
        &self,
        revision: u64,
        each: impl FnMut(&RowChange) -> ControlFlow<()>,
    ) -> Result<u64, Compacted> {
        self.core.replica().history.after(revision, each)
    }

    /// Starts to wait for a change of `rows` after `revision`. A caller that then checks the
    /// [changes](Self::changes) and finds none will not miss any. Returns `None` if [`WATCHES_MAX`] watches
    /// are already waiting.
    pub fn watch(&self, rows: RowRange, revision: u64) -> Option<Watch<'_>> {
        let (watch_id, woken) = self.core.watchers.lock().add(rows, revision, WATCHES_MAX)?;
        Some(Watch { core: &self.core, watch_id, woken })
    }

    /// Wakes every watch, so that it checks whether it can continue.
    pub(crate) fn wake_watches(&self) {
        self.core.watchers.lock().wake_all();
    }

    /// Returns the hashes of the state at the end of the latest rounds.
    pub(crate) fn marks(&self) -> Vec<Mark> {
        self.core.marks.lock().all()
    }

    /// Returns the id of the cluster, once [`crate::command::Command::Found`] has been applied.
    pub fn cluster(&self) -> Option<u128> {
        self.core.summary().cluster
    }

    /// Waits for the end of a large round. Only the thread of consensus starts rounds, so a caller on it can then lock the state
    /// without waiting for one, until its next await.
    pub(crate) async fn between_rounds(&self) {
        drop(self.core.large_round.lock().await);
    }

    /// Returns the id of the node in the applied membership, if it has exactly one.
    pub(crate) fn only_member(&self) -> Option<u64> {
        self.core.summary().only_member
    }

    /// Returns a summary of the session table.
    pub fn sessions(&self) -> SessionsSummary {
        self.core.replica().sessions
    }

    /// Calls `look` with the session table. Rounds wait for `look`, so keep it short and call this rarely.
    pub(crate) fn look_at_sessions<R>(&self, look: impl FnOnce(&Sessions) -> R) -> R {
        look(&self.core.sessions.lock())
    }

    /// Returns the last applied membership.
    pub(crate) fn membership(&self) -> StoredMembership {
        self.core.replica().head.membership.clone()
    }

    /// Returns the index of the last applied entry, with the membership and the registrations after it.
    pub(crate) fn members(&self) -> (u64, StoredMembership, Registry) {
        let head = &self.core.replica().head;
        (head.last_applied.map_or(0, |id| id.index), head.membership.clone(), head.registry.clone())
    }

    /// Returns the applied state apart from its rows.
    pub(crate) fn head(&self) -> StateHead {
        self.core.replica().head.clone()
    }

    /// Returns the id of the member to which a node belongs.
    pub(crate) fn member_id(&self, node: u64) -> u64 {
        self.core.replica().head.registry.of_node(node).map_or(node, |member| member.id)
    }

    /// Records the time of each round of entries from now on.
    pub(crate) fn time_rounds(&self, timings: Arc<Timings>) {
        // Only the first call has an effect.
        let _ = self.core.timings.set(timings);
    }

    /// Refuses to apply entries from `committed` on, which is the number of entries known to be committed.
    /// Returns the number of entries, from the first one on, whose effects are saved. Each save raises it.
    pub(crate) fn follow(&self, committed: Arc<AtomicU64>) -> Arc<AtomicU64> {
        // Only the first log counts: a state belongs to one.
        let _ = self.core.committed.set(committed);
        Arc::clone(&self.core.saved)
    }

    /// Starts to receive a snapshot, or continues one that was started before.
    ///
    /// # Errors
    /// If the offer is not valid (`InvalidInput`), or the disk fails.
    pub fn receive_snapshot(&self, offer: SnapshotOffer) -> io::Result<SnapshotReceiver> {
        SnapshotReceiver::open(Arc::clone(&self.core.disk.files), self.core.runtime.clone(), offer)
    }
}

/// Watch that waits for a change of its rows. Dropping it removes it.
pub struct Watch<'a> {
    core: &'a Core,
    watch_id: WatchId,
    woken: oneshot::Receiver<u64>,
}

impl Watch<'_> {
    /// Waits until a row has changed, `end` is ready, or the node may no longer receive changes. Returns a
    /// revision up to which no row has changed.
    pub async fn wait(mut self, end: impl Future<Output = ()> + Send) -> u64 {
        let woken = tokio::select! {
            biased;
            woken = &mut self.woken => woken.ok(),
            () = end => self.core.watchers.lock().remove(&self.watch_id),
        };
        // The watch may have been woken just before it was removed.
        woken.or_else(|| self.woken.try_recv().ok()).unwrap_or(0)
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        self.core.watchers.lock().remove(&self.watch_id);
    }
}

impl fmt::Debug for Watch<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watch")
    }
}

impl<S> Clone for Engine<S> {
    fn clone(&self) -> Self {
        let Self { core, snapshots, machine } = self;
        Self { core: Arc::clone(core), snapshots: Arc::clone(snapshots), machine: Arc::clone(machine) }
    }
}

impl<S> fmt::Debug for Engine<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("applied", &self.core.replica().applied).finish_non_exhaustive()
    }
}
