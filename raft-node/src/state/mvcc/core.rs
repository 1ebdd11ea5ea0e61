//! Shared part of all handles of an engine: the state, its locks, and the order of round, save and wake-up.
//!
//! Locks are taken in this order, and never held across an await: `sessions` (for a round, a save, or the
//! switch to an installed state), `cuts`, `waiters` or `watchers`, `replica` or `marks`.

use std::collections::VecDeque;
use std::io;
use std::mem;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use openraft::type_config::alias::EntryOf;
use parking_lot::Mutex;
use rpc_core::runtime::{Instant, Runtime};

use super::apply::Writer;
use super::cut::Cuts;
use super::marks::Marks;
use super::replica::state_lock::{ReadGuard, StateLock, Summary, WriteGuard};
use super::replica::{Loaded, Replica};
use super::rows::loads::Loader;
use super::rows::row::{CLASS_HEAD, CLASS_SESSION, Origin, Row, encode_head, key_of};
use super::waiting::waiters::Waiters;
use super::waiting::watchers::Watchers;
use super::{Applied, EngineConfig};
use crate::command::Reply;
use crate::disk::{Disk, join};
use crate::machine::StateMachine;
use crate::observe::measure::Histogram;
use crate::observe::timings::Timings;
use crate::plant;
use crate::snapshot;
use crate::state::damage::DamageReports;
use crate::state::levels::LINEAGE_LEVEL;
use crate::state::memory::MemoryLimits;
use crate::state::session::Sessions;
use crate::state::thread_pool::ThreadPool;
use crate::types::{LogId, TypeConfig};

/// Number of entries after which a save is due. It limits the entries that are applied again after a start.
const UNSAVED_COUNT_MAX: usize = 1_024;
/// Maximum number of entries in a round on the thread of consensus, and the size of their commands in bytes.
const QUICK_COUNT_MAX: usize = 8;
const QUICK_SIZE_MAX: usize = 8 * 1024;
/// Number of rows of a bulk removal that one step settles.
const SETTLED_PER_STEP: usize = 256;
/// Maximum number of changes of a round that are compared with the waiting watches. More wake all of them.
const COMPARED_COUNT_MAX: usize = 16_384;

pub(super) struct Core {
    pub(super) disk: Disk,
    pub(super) runtime: Runtime,
    pub(super) config: EngineConfig,
    pub(super) memory: MemoryLimits,
    pub(super) damage: Arc<DamageReports>,
    pub(super) loader: Arc<Loader>,
    pub(super) sessions: Mutex<Sessions>,
    pub(super) cuts: Mutex<Cuts>,
    pub(super) waiters: Mutex<Waiters>,
    pub(super) watchers: Mutex<Watchers>,
    replica: StateLock,
    /// Thread for large rounds and for saves.
    pub(super) applier: ThreadPool,
    /// Locked while that thread has a round.
    pub(super) large_round: tokio::sync::Mutex<()>,
    /// Hashes of recent states.
    pub(super) marks: Mutex<Marks>,
    /// Number of entries, from the first one on, whose effects are saved.
    pub(super) saved: Arc<AtomicU64>,
    /// Number of entries, from the first one on, that the log knows to be committed.
    pub(super) committed: OnceLock<Arc<AtomicU64>>,
    /// Total time in which entries had to wait for bulk removals.
    pub(super) settling_time: Mutex<Duration>,
    /// Times that the saves took.
    pub(super) save_times: Mutex<Histogram>,
    /// Not set for a state without a log.
    pub(super) timings: OnceLock<Arc<Timings>>,
}

impl Core {
    pub(super) fn new(
        disk: Disk,
        runtime: Runtime,
        config: EngineConfig,
        mut memory: MemoryLimits,
        (replica, sessions): (Replica, Sessions),
    ) -> io::Result<Self> {
        // This also removes the copy of the index, which is outdated soon.
        snapshot::remove_unfinished(disk.files.as_ref())?;
        if config.verify {
            replica.verify(&sessions)?;
        }
        // A table that was filled under a higher limit would lock all new clients out for a day.
        memory.sessions = memory.sessions.max(replica.sessions.memory_size() + memory.sessions / 8);
        let damage = Arc::clone(&replica.tree.damage);
        let (saved, sessions, replica) =
            (Arc::new(entry_count(&replica).into()), sessions.into(), StateLock::new(replica));
        let (cuts, waiters, watchers, marks, committed) = Default::default();
        Ok(Self {
            disk,
            damage,
            applier: ThreadPool::new(runtime.clone(), "apply", 1),
            large_round: tokio::sync::Mutex::new(()),
            loader: Arc::new(Loader::new(runtime.clone())),
            runtime,
            config,
            memory,
            sessions,
            cuts,
            waiters,
            watchers,
            replica,
            marks,
            saved,
            committed,
            settling_time: Mutex::default(),
            save_times: Mutex::default(),
            timings: OnceLock::new(),
        })
    }

    /// Applies one round of entries from the front of `entries`. Returns their replies in order: none if the
    /// first one must wait for a repair.
    pub(super) fn apply_round<S: StateMachine>(
        &self,
        machine: &S,
        entries: &mut VecDeque<EntryOf<TypeConfig>>,
    ) -> io::Result<Vec<Reply>> {
        self.round(|replica, sessions| {
            if plant::CLOCK_IN_APPLY.is_planted() {
                replica.head.time_ms = replica.head.time_ms.max(self.runtime.wall_ms());
            }
            Writer { machine, replica, sessions, can_repeat: false }.apply(entries)
        })
    }

    /// Returns whether a round of `count` entries with `size` bytes of commands probably takes less time than its way to
    /// another thread and back.
    pub(super) fn is_quick(&self, count: usize, size: usize) -> bool {
        if count > QUICK_COUNT_MAX || size > QUICK_SIZE_MAX || self.sessions.try_lock().is_none() {
            return false;
        }
        // A save may wait for a snapshot that is being read from the disk.
        let replica = self.replica();
        replica.unsaved_count + count < UNSAVED_COUNT_MAX
            && replica.tree.unsaved_size + 2 * QUICK_SIZE_MAX < self.config.unsaved_size_max
    }

    /// Completes a round that has ended with a bulk removal. Other tasks run between its steps.
    pub(super) async fn settle(&self) -> io::Result<()> {
        while self.is_unsettled() {
            let begun = self.runtime.now();
            self.settle_step()?;
            // Unlike a task that wakes itself, this lets the runtime poll its sockets and timers after each step.
            tokio::task::yield_now().await;
            *self.settling_time.lock() += self.runtime.now() - begun;
        }
        Ok(())
    }

    /// Performs one step of [`Core::settle`].
    pub(super) fn settle_step(&self) -> io::Result<()> {
        self.round(|replica, _| {
            replica.versions.settle(SETTLED_PER_STEP);
            Ok(())
        })
    }

    /// Returns whether the index lacks a part of the last entry.
    pub(super) fn is_unsettled(&self) -> bool {
        self.replica().versions.unsettled_revision().is_some()
    }

    /// Changes the state, lets readers see it, and saves it if that is due.
    pub(super) fn round<T>(
        &self,
        change: impl FnOnce(&mut Replica, &mut Sessions) -> io::Result<T>,
    ) -> io::Result<T> {
        let (mut sessions, mut replica) = (self.sessions.lock(), self.replica_mut());
        let Applied { revision: before, log_id: last_before, .. } = replica.applied;
        replica.check()?;
        replica.is_torn = true;
        replica.tree.is_applying = true;
        let changed = change(&mut replica, &mut sessions);
        replica.tree.is_applying = false;
        // The entries before one that has failed can be read.
        replica.applied.revision = replica.readable_revision();
        let changed = changed.and_then(|changed| replica.end_round(&sessions).map(|()| changed))?;
        let Replica { applied, unsaved_count, ref tree, .. } = *replica;
        let is_full = tree.unsaved_size >= self.config.unsaved_size_max || unsaved_count >= UNSAVED_COUNT_MAX;
        let is_comparable = replica.lost.has_exact_hashes();
        drop(replica);
        assert!(before <= applied.revision, "the state goes back from revision {before} to {applied:?}");
        if let Some(index) = applied.index().filter(|_| applied.log_id != last_before && is_comparable) {
            self.marks.lock().add(index, applied.state_hash);
        }
        self.wake(before);
        if is_full { self.save(&mut sessions) } else { Ok(()) }.map(|()| changed)
    }

    /// Writes the changes since the last save, in one write. Readers continue in the meantime.
    pub(super) fn save(&self, sessions: &mut Sessions) -> io::Result<()> {
        let (mut cuts, replica) = (self.cuts.lock(), self.replica());
        replica.check()?;
        if replica.unsaved_count == 0 {
            return Ok(());
        }
        let begun = self.runtime.now();
        let row = |(name, value): (Bytes, Option<Bytes>)| {
            let key = key_of(CLASS_SESSION, &[&name]);
            // Rows of sessions are not created by a single write.
            let item = value
                .map(|value| Row::of(&key, Origin::default(), &value))
                .map(|Row(head, tail)| join(&head, &tail));
            (key, item)
        };
        let mut items: Vec<_> = sessions.unsaved_rows().into_iter().map(row).collect();
        let keys = replica.tree.unsaved_keys().chain(items.iter().map(|(key, _)| &key[..]));
        cuts.save(keys, self.config.snapshot_undo_bytes_max)?;
        drop(cuts);
        // An earlier program would go on without notes, and leave these rows with a hole.
        let saves_notes = replica.notes.size_max > 0
            && replica.head.level() >= LINEAGE_LEVEL
            && !plant::NOTES_LOST_AT_RESTART.is_planted();
        if saves_notes {
            items.extend(replica.notes.unsaved_items());
        }
        items.push((key_of(CLASS_HEAD, &[]), Some(encode_head(&replica.head)?)));
        replica.tree.write(&items, replica.head.level())?;
        sessions.set_saved();
        self.saved.store(entry_count(&replica), Ordering::Relaxed);
        drop(replica);
        let mut replica = self.replica_mut();
        (replica.tree, replica.unsaved_count) = (replica.tree.saved(), 0);
        if saves_notes {
            replica.notes.set_saved();
        }
        self.save_times.lock().record(self.runtime.now() - begun);
        Ok(())
    }

    /// Replaces the state, which has ended with the entry `last`, and removes the old one.
    pub(super) fn replace(
        &self,
        last: Option<LogId>,
        Loaded { replica: mut new, sessions: table, has_index }: Loaded,
    ) -> io::Result<()> {
        let (mut sessions, revision) = (self.sessions.lock(), new.applied.revision);
        self.cuts.lock().clear();
        let mut replica = self.replica_mut();
        assert!(replica.head.last_applied == last, "an entry was applied while a snapshot was installed");
        if !has_index {
            replica.drop_index();
            new.read_index(&self.config, self.memory.index)?;
        }
        if plant::WATCH_OVER_SNAPSHOT.is_planted() {
            mem::swap(&mut new.history, &mut replica.history);
            new.versions.swap_changes(&mut replica.versions);
            new.history.add(Vec::new(), revision);
        }
        new.notes.size_max = replica.notes.size_max;
        self.saved.store(entry_count(&new), Ordering::Relaxed);
        let old = (mem::replace(&mut *replica, new), mem::replace(&mut *sessions, table));
        drop(replica);
        self.wake(revision);
        drop(sessions);
        old.0.tree.remove_all()
    }

    /// Writes a copy of the index for the next start, if the state is saved, there is enough space, and it is
    /// complete before `deadline`.
    pub(super) fn copy_index(&self, deadline: Instant) -> io::Result<()> {
        let (replica, space) = (self.replica(), self.disk.files.space()?);
        let has_space = space.free >= space.reserve() + replica.versions.memory_size() as u64;
        let is_partial = replica.is_torn || replica.versions.unsettled_revision().is_some();
        if replica.head.timeline.is_none() || replica.unsaved_count > 0 || is_partial || !has_space {
            return Ok(());
        }
        let head = replica.tree.get(&[CLASS_HEAD])?.unwrap_or_default();
        replica.versions.write_copy(&*self.disk.files, &head, &|| self.runtime.now() >= deadline)
    }

    /// Wakes the calls that wait for an applied index, and the watches of rows that changed after the
    /// revision `before`. Readers already see the changes, so a watch that starts now finds them.
    fn wake(&self, before: u64) {
        let index = self.summary().applied.index();
        index.inspect(|index| self.waiters.lock().wake(*index));
        let (mut watchers, replica) = (self.watchers.lock(), self.replica());
        if replica.head.timeline.is_some_and(|timeline| timeline.oldest > before) {
            // Some of the changes are already forgotten.
            watchers.wake_all();
        }
        if !watchers.is_empty() {
            let readable = replica.applied.revision;
            let mut changes = replica.versions.changes_after(before).take_while(|it| it.revision <= readable);
            for change in changes.by_ref().take(COMPARED_COUNT_MAX) {
                watchers.wake_for(change.revision, &Bytes::copy_from_slice(&change.key));
            }
            if changes.next().is_some() {
                watchers.wake_all();
            }
        }
        watchers.wake(&replica.history);
    }

    pub(super) fn summary(&self) -> Summary {
        self.replica.summary()
    }

    pub(super) fn replica(&self) -> ReadGuard<'_> {
        self.replica.read()
    }

    pub(super) fn replica_mut(&self) -> WriteGuard<'_> {
        self.replica.write()
    }
}

/// Returns the number of entries whose effects a state contains.
fn entry_count(replica: &Replica) -> u64 {
    replica.head.last_applied.map_or(0, |last| last.index + 1)
}
