//! Shared part of all handles of a host: the state on the disk, and its locks.
//!
//! Locks are taken in this order, and never held across an await: `writer` (one round, or the switch to an
//! installed state), `cuts`, `waiters` or `watchers`, `view` or `marks`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use openraft::Membership;
use openraft::type_config::alias::EntryOf;
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::oneshot;

use super::cut::{Chunk, Cuts};
use super::history::History;
use super::marks::{Mark, Marks};
use super::overlay::{Changes, MergedChange, Overlay};
use super::round::scan;
use super::row::{
    CLASS_HEAD, CLASS_SESSION, CLASS_USER, CLASS_VERSION, CLASS_VERSION_VALUE, Origin, Row, TREE_PREFIX,
    Tree, damaged, head_item, successor, user_key,
};
use super::versioned_rows::read_version;
use super::versions::{CopyOf, Loader, VersionChanges, VersionRow, Versions};
use super::waiters::Waiters;
use super::watchers::{RowRange, Watchers};
use super::writer::{Effects, Writer};
use super::{Applied, HostConfig, SessionsSummary, WAITERS_MAX, WATCHES_MAX, WaitError, Watch};
use crate::command::Reply;
use crate::disk::{CutPoint, Disk, Files};
use crate::machine::{
    Memo, RowVisitor, RowsRead, Span, StateMachine, Version, VersionVisitor, VersionsRead, Written,
};
use crate::plant;
use crate::snapshot::{
    self, ROWS_PER_YIELD, SUFFIX_DONE, SnapshotFile, SnapshotInput, SnapshotName, SnapshotOffer,
    SnapshotReader, SnapshotReceiver, SnapshotWriter, breathe,
};
use crate::state::hash;
use crate::state::head::{StateHead, Timeline};
use crate::state::session::Sessions;
use crate::types::{LogId, Member, StoredMembership, TypeConfig};

pub(super) struct Core {
    disk: Disk,
    pub(super) runtime: Runtime,
    config: HostConfig,
    writer: Mutex<Writer>,
    cuts: Mutex<Cuts>,
    waiters: Mutex<Waiters>,
    watchers: Mutex<Watchers>,
    view: RwLock<View>,
    /// Hashes of recent states.
    marks: Mutex<Marks>,
    /// Newest snapshot file that this process wrote or installed.
    current: Mutex<Option<Current>>,
    /// Earlier snapshot files that are still being sent. If they were removed, a receiving member would have
    /// to start again, and would never finish if new snapshots are written faster than one is sent.
    replaced: Mutex<Vec<SnapshotFile>>,
    /// Locked while a snapshot file is written.
    writing: tokio::sync::Mutex<()>,
    /// Last index that was purged from the log.
    log_purged: AtomicU64,
    /// Number of entries, from the first one on, whose effects are saved.
    saved: Arc<AtomicU64>,
    /// Number of entries, from the first one on, that the log knows to be committed.
    committed: OnceLock<Arc<AtomicU64>>,
    /// Number of bytes written of the current or last snapshot.
    pub(super) written: AtomicU64,
    /// Number of installed bytes of the snapshot that is being installed; 0 if there is none.
    pub(super) installed: AtomicU64,
}

/// Snapshot file with its state head.
pub(super) type Current = (StateHead, SnapshotFile);

/// State that readers see.
pub(super) struct View {
    tree: Tree,
    /// Changes that were applied but are not in the tree yet, or are just being written to it.
    overlay: Overlay,
    pub(super) history: History,
    versions: Versions,
    pub(super) timeline: Option<Timeline>,
    pub(super) applied: Applied,
    pub(super) membership: StoredMembership,
    pub(super) cluster: Option<u128>,
    pub(super) sessions: SessionsSummary,
}

impl View {
    fn of(writer: &Writer) -> io::Result<Self> {
        let Writer { tree, head, sessions, .. } = writer;
        let state_hash = hash::hash(&head.to_bytes().map_err(io::Error::other)?);
        let applied = Applied {
            log_id: head.last_applied,
            revision: head.revision(),
            time_ms: head.time_ms,
            state_hash,
        };
        let sessions = SessionsSummary {
            sessions: sessions.session_count(),
            records: sessions.record_count(),
            expiry_ms: sessions
                .oldest_use_ms()
                .map(|used_ms| used_ms.saturating_add(head.session_lifetime_ms)),
            lifetime_ms: head.session_lifetime_ms,
        };
        Ok(Self {
            tree: tree.clone(),
            overlay: Overlay::default(),
            history: History::new(applied.revision),
            versions: Versions::default(),
            timeline: head.timeline,
            applied,
            membership: head.membership.clone(),
            cluster: head.cluster,
            sessions,
        })
    }
}

impl View {
    /// Returns whether there are changes in the history.
    pub(super) fn has_history(&self) -> bool {
        let oldest = self.timeline.map_or(u64::MAX, |timeline| timeline.oldest);
        self.versions.changes_after(oldest).next().is_some()
    }

    /// Returns the value of a row by its key in the tree.
    fn row_value(&self, key: &Bytes) -> io::Result<Option<Bytes>> {
        match self.overlay.get(key) {
            Some(change) => Ok(change.value()),
            None => self.tree.get(key)?.map(|item| self.tree.item_value(key, item)).transpose(),
        }
    }
}

impl RowsRead for View {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.row_value(&user_key(key))
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> io::Result<()> {
        scan(&self.tree, self.overlay.changes(), MergedChange::value, from, to, each)
    }
}

impl VersionsRead for View {
    fn span(&self) -> Span {
        let newest = self.applied.revision;
        let (first, oldest) = self.timeline.map_or((newest, newest), |it| (it.first, it.oldest));
        Span { first, oldest, newest }
    }

    fn next_kept(&self, revision: u64) -> u64 {
        let (before, next) = self.versions.changes_around(revision);
        self.span().next_kept(revision, before, next)
    }

    fn clock_ms(&self) -> u64 {
        self.applied.time_ms
    }

    fn restored_ms(&self) -> u64 {
        self.timeline.map_or(0, |timeline| timeline.restored_ms)
    }

    fn mark(&self) -> u8 {
        self.timeline.map_or(0, |timeline| timeline.mark)
    }

    fn memo(&self) -> Option<&Memo> {
        Some(&self.overlay.memo)
    }

    fn version(&self, key: &[u8], revision: u64) -> Option<Version> {
        self.versions.at(key, revision).map(|kept| kept.version).filter(|version| !version.is_removal())
    }

    fn version_value(&self, key: &[u8], version: &Version) -> io::Result<Bytes> {
        match self.versions.value(key, version.revision) {
            Some(value) => Ok(value),
            None => read_version(key, version.revision, |key| self.row_value(key)).map(|(_, value)| value),
        }
    }

    fn version_time_ms(&self, key: &[u8], version: &Version) -> io::Result<u64> {
        self.version_written(key, version).map(|written| written.time_ms)
    }

    fn version_written(&self, key: &[u8], version: &Version) -> io::Result<Written> {
        let (VersionRow { wall_ms: time_ms, writer, .. }, _) =
            read_version(key, version.revision, |key| self.row_value(key))?;
        Ok(Written { time_ms, writer })
    }

    fn each_row(&self, from: &[u8], to: Option<&[u8]>, revision: u64, each: &mut VersionVisitor<'_>) {
        let revision = revision + u64::from(plant::PAST_WITH_NEXT.is_planted());
        self.versions.each_row(from, to, revision, each);
    }

    fn versions(&self, key: &[u8]) -> Vec<Version> {
        self.versions.of(key)
    }

    fn next_version(&self, key: &[u8], revision: u64) -> Option<Version> {
        self.versions.after(key, revision).map(|kept| kept.version)
    }

    fn each_changed_key(&self, revision: u64, each: &mut dyn FnMut(&[u8], u64) -> ControlFlow<()>) {
        let _ =
            self.versions.changes_after(revision).try_for_each(|change| each(&change.key, change.revision));
    }

    fn each_change(&self, revision: u64, each: &mut VersionVisitor<'_>) {
        for change in self.versions.changes_after(revision) {
            let kept = self.versions.at(&change.key, change.revision);
            if kept.is_some_and(|kept| each(&change.key, &kept.version).is_break()) {
                return;
            }
        }
    }
}

impl Core {
    pub(super) fn open(disk: Disk, runtime: Runtime, config: HostConfig) -> io::Result<Self> {
        let generation = read_generation(&disk)?;
        let tree = Tree::new(Arc::clone(&disk.store), generation);
        for other in disk.store.trees()? {
            if other.starts_with(TREE_PREFIX) && !tree.owns(&other) {
                disk.store.remove_range(&other, &[], None)?;
            }
        }
        let (writer, versions) = Writer::open(tree, disk.files.as_ref(), &config)?;
        // This also removes the copy of the index, which is outdated soon.
        snapshot::remove_unfinished(disk.files.as_ref())?;
        let saved = Arc::new(AtomicU64::new(entry_count(&writer.head)));
        let view = RwLock::new(View { versions, ..View::of(&writer)? });
        let (cuts, waiters) = (Mutex::default(), Mutex::default());
        let core = Self {
            disk,
            runtime,
            config,
            writer: Mutex::new(writer),
            cuts,
            waiters,
            watchers: Mutex::default(),
            view,
            marks: Mutex::default(),
            current: Mutex::new(None),
            replaced: Mutex::default(),
            writing: tokio::sync::Mutex::default(),
            log_purged: AtomicU64::new(0),
            saved,
            committed: OnceLock::new(),
            written: AtomicU64::new(0),
            installed: AtomicU64::new(0),
        };
        if core.config.verify {
            core.verify_rows()?;
        }
        Ok(core)
    }

    pub(super) fn read<R>(&self, reader: impl FnOnce(&dyn VersionsRead, &Applied) -> R) -> R {
        let view = self.view();
        reader(&*view, &view.applied)
    }

    /// Returns the approximate memory use of the index of versioned rows in bytes.
    pub(super) fn index_size(&self) -> usize {
        self.view().versions.memory_size()
    }

    pub(super) fn wait_applied(&self, index: u64) -> Result<Option<oneshot::Receiver<()>>, WaitError> {
        // A round first updates the watermark and then wakes the waiters. A call between these steps sees the
        // new watermark.
        let mut waiters = locked(&self.waiters);
        if self.view().applied.index().is_some_and(|applied| applied >= index) {
            return Ok(None);
        }
        waiters.add(index, WAITERS_MAX).map(Some).ok_or(WaitError::Full)
    }

    pub(super) fn watch(&self, rows: RowRange, after: u64) -> Option<Watch<'_>> {
        let (place, woken) = self.watchers().add(rows, after, WATCHES_MAX)?;
        Some(Watch { core: self, place, woken })
    }

    pub(super) fn watchers(&self) -> MutexGuard<'_, Watchers> {
        locked(&self.watchers)
    }

    pub(super) fn marks(&self) -> Vec<Mark> {
        locked(&self.marks).all()
    }

    pub(super) fn head(&self) -> StateHead {
        locked(&self.writer).head.clone()
    }

    /// Calls `look` with the session table. No entry is applied in the meantime.
    pub(super) fn look_at_sessions<R>(&self, look: impl FnOnce(&Sessions) -> R) -> R {
        look(&locked(&self.writer).sessions)
    }

    /// Applies one round of entries from the front of `entries`. Returns their replies in order.
    pub(super) fn apply_round<S: StateMachine>(
        &self,
        machine: &S,
        entries: &mut VecDeque<EntryOf<TypeConfig>>,
    ) -> io::Result<Vec<Reply>> {
        let mut writer = locked(&self.writer);
        if plant::CLOCK_IN_APPLY.is_planted() {
            writer.head.time_ms = writer.head.time_ms.max(self.runtime.wall_ms());
        }
        let applied = {
            let view = self.view();
            writer.apply(machine, &view.overlay, &view.versions, entries)
        };
        writer.is_torn |= applied.is_err();
        let (effects, replies) = applied?;
        self.publish(&mut writer, effects)?;
        Ok(replies)
    }

    /// Makes the effects of a round visible to readers, and saves the changes if that is due.
    fn publish(&self, writer: &mut Writer, effects: Effects) -> io::Result<()> {
        let Effects { changes, row_changes, versions: round, entry_count } = effects;
        let Applied { log_id, revision: before, .. } = self.view().applied;
        let after = View::of(writer)?;
        assert!(
            log_id <= after.applied.log_id && before <= after.applied.revision,
            "the state goes back from entry {log_id:?} and revision {before} to {:?}",
            after.applied
        );
        if let Some(index) = after.applied.index() {
            locked(&self.marks).add(index, after.applied.state_hash);
        }
        {
            let mut view = self.view_mut();
            let (mut overlay, mut history, mut versions) = (
                std::mem::take(&mut view.overlay),
                std::mem::take(&mut view.history),
                std::mem::take(&mut view.versions),
            );
            overlay.merge(changes, entry_count);
            history.add(row_changes, after.applied.revision);
            versions.merge(round, self.config.values_size_max());
            *view = View { overlay, history, versions, ..after };
        }
        self.wake(writer, before);
        let is_full = self.view().overlay.is_full(self.config.unsaved_size_max);
        if is_full { self.save(writer) } else { Ok(()) }
    }

    /// Writes the applied changes to the tree. Readers see them in the overlay until all of them are written.
    fn save(&self, writer: &mut Writer) -> io::Result<()> {
        if self.view().overlay.is_empty() {
            return Ok(());
        }
        if writer.is_torn {
            return Err(io::Error::other("an entry could not be applied"));
        }
        writer.tree.pack(writer.head.level());
        let sessions = writer.session_rows();
        {
            let (mut cuts, view) = (locked(&self.cuts), self.view());
            let rows = view.overlay.rows().chain(sessions.iter().map(|(key, row)| (key, row.as_ref())));
            cuts.save(rows.clone().map(|(key, _)| key), self.config.snapshot_undo_bytes_max)?;
            drop(cuts);
            let mut items = view.overlay.pieces();
            items.push(head_item(&writer.head)?);
            writer.tree.write(&items, rows)?;
        }
        writer.sessions.set_saved(writer.head.revision());
        self.saved.store(entry_count(&writer.head), Ordering::Relaxed);
        self.view_mut().overlay = Overlay::default();
        Ok(())
    }

    /// Writes a copy of the index for the next start, if the state is saved, there is enough space, and it is
    /// complete before `deadline`.
    pub(super) fn copy_index(&self, deadline: Instant) -> io::Result<()> {
        let (view, files) = (self.view(), self.disk.files.as_ref());
        let space = files.space()?;
        let has_space = space.free >= space.reserve() + view.versions.memory_size() as u64;
        if view.timeline.is_none() || !view.overlay.is_empty() || !has_space {
            return Ok(());
        }
        let head = view.tree.get(&[CLASS_HEAD])?.unwrap_or_default();
        let of = CopyOf { head: &head, values_size_max: self.config.values_size_max() };
        view.versions.write_copy(files, of, &|| self.runtime.now() >= deadline)
    }

    /// Lets the revisions of an empty state begin after `revision`.
    pub(super) fn begin_after(&self, revision: u64) {
        locked(&self.writer).head.revision_base = revision;
    }

    /// Turns the state into that of a new cluster: another id, revisions raised by `revisions`, one member,
    /// and no sessions. Returns the last log id. It does not use the log, so the disk must not belong to a
    /// running node.
    pub(super) fn establish_anew(
        &self,
        cluster: u128,
        revisions: u64,
        (id, member): (u64, Member),
    ) -> io::Result<LogId> {
        let mut writer = locked(&self.writer);
        let Some(last) = writer.head.last_applied else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "nothing was ever applied to this state",
            ));
        };
        while writer.drop_sessions() {
            self.publish_head(&mut writer)?;
        }
        let voters = vec![BTreeSet::from([id])];
        let membership = Membership::new(voters, BTreeMap::from([(id, member)])).map_err(io::Error::other)?;
        writer.head.membership = StoredMembership::new(Some(last), membership);
        writer.head.cluster = Some(cluster);
        writer.head.revision_base = writer.head.revision_base.saturating_add(revisions);
        let restored_ms = writer.head.time_ms;
        if let Some(timeline) = &mut writer.head.timeline {
            timeline.revision = timeline.revision.saturating_add(revisions);
            timeline.restored_ms = restored_ms;
        }
        self.publish_head(&mut writer)?;
        Ok(last)
    }

    /// Removes all earlier states, so that the present one is the oldest.
    pub(super) fn forget_history(&self) -> io::Result<()> {
        let mut writer = locked(&self.writer);
        while self.view().has_history() {
            let effects = {
                let view = self.view();
                writer.forget_history(&view.overlay, &view.versions)?
            };
            self.publish(&mut writer, effects)?;
        }
        if let Some(timeline) = &mut writer.head.timeline {
            timeline.oldest = timeline.revision;
        }
        self.publish_head(&mut writer)
    }

    /// Makes a change of the state head and the sessions visible, and saves it.
    fn publish_head(&self, writer: &mut Writer) -> io::Result<()> {
        let versions = VersionChanges::default();
        let effects = Effects { changes: Changes::new(), row_changes: Vec::new(), versions, entry_count: 1 };
        self.publish(writer, effects)?;
        self.save(writer)
    }

    /// Reads all rows and compares them with the hash in the state head. Returns the number of rows.
    pub(super) fn verify_rows(&self) -> io::Result<u64> {
        let (writer, view) = (locked(&self.writer), self.view());
        let SessionsSummary { sessions, records, .. } = view.sessions;
        let (mut count, mut sum) = ((sessions + records) as u64, writer.sessions.hash());
        for (key, change) in view.overlay.changes() {
            if let Some(row) = &change.after {
                sum = sum.wrapping_add(row.hash(key));
                count += 1;
            }
        }
        for (first, end) in [(CLASS_USER, CLASS_SESSION), (CLASS_VERSION, CLASS_VERSION_VALUE + 1)] {
            let mut from = Bytes::copy_from_slice(&[first]);
            loop {
                let rows = writer.tree.range(&from, Some(&[end]), ROWS_PER_YIELD as usize)?;
                let Some((last, _)) = rows.last() else { break };
                from = successor(last);
                for (key, item) in rows.into_iter().filter(|(key, _)| view.overlay.get(key).is_none()) {
                    let row = Row::decode(&key, item)?;
                    if row != Row::of(&key, row.origin(), &writer.tree.value(&key, &row)?) {
                        return Err(damaged(&key, "its value is not the one that it names"));
                    }
                    sum = sum.wrapping_add(row.hash(&key));
                    count += 1;
                }
            }
        }
        if sum != writer.head.rows_hash {
            let what = "the rows of the state are not those that its head hashed";
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        Ok(count)
    }

    /// Wakes the calls that wait for an applied index, and the watches of rows that changed after the
    /// revision `before`.
    fn wake(&self, writer: &Writer, before: u64) {
        if let Some(LogId { index, .. }) = writer.head.last_applied {
            locked(&self.waiters).wake(index);
        }
        // Readers already see the changes, so a watch that starts now finds them.
        let mut watchers = self.watchers();
        let view = self.view();
        if view.timeline.is_some_and(|timeline| timeline.oldest > before) {
            // Some of the changes are already forgotten.
            watchers.wake_all();
        }
        if !watchers.is_empty() {
            for change in view.versions.changes_after(before) {
                watchers.wake_for(change.revision, &Bytes::copy_from_slice(&change.key));
            }
        }
        watchers.wake(&view.history);
    }

    /// Starts a cut at the current round boundary. Returns its id and the state head. Saves the applied
    /// changes first, because the log may be purged after a snapshot, and then the state on the disk must not
    /// depend on it.
    pub(super) fn begin_cut(&self) -> io::Result<(u64, StateHead)> {
        let mut writer = locked(&self.writer);
        self.save(&mut writer)?;
        let id = locked(&self.cuts).begin(writer.tree.clone());
        Ok((id, writer.head.clone()))
    }

    pub(super) fn end_cut(&self, id: u64) {
        locked(&self.cuts).end(id);
    }

    /// Writes a cut to a file, which becomes the newest snapshot. Returns `None` if the cut was lost in the
    /// meantime. If several followers lack the same entries, they share the file that the first one caused.
    pub(super) async fn write_snapshot(
        &self,
        cut: u64,
        head: &StateHead,
    ) -> io::Result<Option<SnapshotFile>> {
        let _writing = self.writing.lock().await;
        if let Some((_, file)) = self.current_since(head.last_applied.map(|id| id.index)) {
            return Ok(Some(file));
        }
        // After a crash, a file that is newer than the state is installed, which takes much longer than a
        // sync.
        self.disk.store.sync().await?;
        let written = self.write_cut(cut, head, &self.disk.files).await?;
        if let Some(file) = &written {
            self.set_current(head.clone(), file.clone())?;
        }
        Ok(written)
    }

    /// Writes a cut to a file in any directory. Returns `None` if the cut was lost in the meantime.
    pub(super) async fn write_cut(
        &self,
        cut: u64,
        head: &StateHead,
        files: &Arc<dyn Files>,
    ) -> io::Result<Option<SnapshotFile>> {
        let name = SnapshotName::new(head.last_applied, self.runtime.random_u64());
        let mut writer = SnapshotWriter::create(Arc::clone(files), name, head)?;
        loop {
            let chunk = locked(&self.cuts).chunk(cut)?;
            let (rows, is_last) = match chunk {
                Chunk::Rows(rows) => (rows, false),
                Chunk::Last(rows) => (rows, true),
                Chunk::Lost => {
                    writer.abandon()?;
                    return Ok(None);
                }
            };
            for row in &rows {
                writer.row(row)?;
            }
            self.written.store(writer.size(), Ordering::Relaxed);
            if is_last {
                return writer.finish().await.map(Some);
            }
            breathe().await;
        }
    }

    /// Replaces the state with that of a snapshot atomically: the new state is loaded beside the old one, and
    /// becomes valid with a single insert.
    pub(super) async fn install(&self, file: SnapshotFile) -> io::Result<()> {
        let file = if file.lies_in(&self.disk.files) { file } else { file.copy_to(&self.disk.files).await? };
        let head = self.load(file.clone().into()).await;
        self.installed.store(0, Ordering::Relaxed);
        self.set_current(head?, file)
    }

    /// As [`Core::install`], from a stream, or a file in any directory, which is not moved. Returns the head
    /// of the new state.
    pub(super) async fn load(&self, snapshot: SnapshotInput) -> io::Result<StateHead> {
        let (old, current) = {
            let writer = locked(&self.writer);
            (writer.tree.clone(), writer.head.clone())
        };
        let tree = Tree::new(Arc::clone(&self.disk.store), old.generation + 1);
        // An installation that failed without a restart may have left a part of the tree.
        tree.remove_all()?;
        let mut reader = SnapshotReader::open(snapshot)?;
        let mut head = reader.head().clone();
        check_successor(&current, &head)?;
        tree.pack(head.level());
        let (sessions, versions) = {
            let values_size_max = self.config.values_size_max();
            load_rows(&tree, &mut reader, &head, values_size_max, &self.installed).await?
        };
        if plant::SNAPSHOT_WITHOUT_MEMBERSHIP.is_planted() {
            head.membership = current.membership;
        }
        let writer = Writer::loaded(tree, head.clone(), sessions)?;
        self.disk.store.sync().await?;
        write_generation(&self.disk, writer.tree.generation)?;
        if !plant::INSTALL_NOT_SYNCED.is_planted() {
            self.disk.store.sync().await?;
        }
        {
            let mut shared = locked(&self.writer);
            let last = shared.head.last_applied;
            assert!(
                last == current.last_applied,
                "entry {last:?} was applied while a snapshot was installed"
            );
            let mut view = View { versions, ..View::of(&writer)? };
            if plant::WATCH_OVER_SNAPSHOT.is_planted() {
                std::mem::swap(&mut view.history, &mut self.view_mut().history);
                view.versions.swap_changes(&mut self.view_mut().versions);
                view.history.add(Vec::new(), view.applied.revision);
            }
            *shared = writer;
            self.saved.store(entry_count(&head), Ordering::Relaxed);
            locked(&self.cuts).lose_all();
            *self.view_mut() = view;
            self.wake(&shared, head.revision());
        }
        old.remove_all()?;
        Ok(head)
    }

    pub(super) fn receive_snapshot(&self, offer: SnapshotOffer) -> io::Result<SnapshotReceiver> {
        SnapshotReceiver::open(Arc::clone(&self.disk.files), self.runtime.clone(), offer)
    }

    pub(super) fn read_snapshot(&self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        // Any other name could refer to another file.
        match SnapshotName::parse(name) {
            Some(_) => self.disk.files.read(name, offset, length),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Records that the log no longer contains entries up to `index`. A follower cannot continue from a
    /// snapshot that ends before.
    pub(super) fn set_log_purged(&self, index: u64) {
        self.log_purged.store(index, Ordering::Relaxed);
    }

    /// Refuses to apply entries from `committed` on, which is the number of entries known to be committed.
    pub(super) fn follow(&self, committed: Arc<AtomicU64>) {
        // Only the first log counts: a state belongs to one.
        let _ = self.committed.set(committed);
    }

    /// Panics if `last` is not committed. An applied entry that another leader replaces would be lost.
    pub(super) fn assert_committed(&self, last: u64) {
        let committed = self.committed.get().map_or(u64::MAX, |committed| committed.load(Ordering::Relaxed));
        assert!(last < committed, "entry {last} is applied, but only {committed} entries are committed");
    }

    /// Returns the number of entries, from the first one on, whose effects are saved. It grows with each save.
    pub(super) fn saved(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.saved)
    }

    /// Returns the newest snapshot file if a follower can use it, or one that was received before a crash and
    /// is newer than the state.
    pub(super) async fn useful_snapshot(&self) -> io::Result<Option<Current>> {
        let log_purged = self.log_purged.load(Ordering::Relaxed);
        if let Some(current) = self.current_since(Some(log_purged)) {
            return Ok(Some(current));
        }
        let applied = self.view().applied.index();
        self.find_snapshot(applied).await
    }

    /// Returns the newest valid snapshot file that ends after `index`.
    pub(super) async fn find_snapshot(&self, index: Option<u64>) -> io::Result<Option<Current>> {
        for name in snapshot::finished(self.disk.files.as_ref())? {
            if Some(name.index()) <= index {
                break;
            }
            let file = SnapshotFile::find(Arc::clone(&self.disk.files), name.with(SUFFIX_DONE)).await?;
            match file.verify().await {
                Ok((head, _)) => return Ok(Some((head, file))),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    tracing::error!(name = file.offer().name, %error, "snapshot skipped");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Returns the newest snapshot file that this process wrote or installed, if it contains the entry at
    /// `index`.
    pub(super) fn current_since(&self, index: Option<u64>) -> Option<Current> {
        let holds = |(head, _): &&Current| head.last_applied.map(|id| id.index) >= index;
        locked(&self.current).as_ref().filter(holds).cloned()
    }

    fn set_current(&self, head: StateHead, file: SnapshotFile) -> io::Result<()> {
        let mut current = locked(&self.current);
        let newest = current.as_ref().map(|(head, _)| head.last_applied);
        if newest.is_some_and(|newest| newest > head.last_applied) {
            // A newer state was installed while an older one was being written.
            return Ok(());
        }
        let name = file.offer().name.clone();
        let before = current.replace((head, file));
        let mut replaced = locked(&self.replaced);
        replaced.extend(before.map(|(_, file)| file));
        replaced.retain(SnapshotFile::is_shared);
        snapshot::remove_old(self.disk.files.as_ref(), &name, &replaced)
    }

    pub(super) fn view(&self) -> RwLockReadGuard<'_, View> {
        self.view.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn view_mut(&self) -> RwLockWriteGuard<'_, View> {
        self.view.write().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(test)]
    pub(super) fn is_cutting(&self) -> bool {
        !locked(&self.cuts).is_empty()
    }

    #[cfg(test)]
    pub(super) fn files(&self) -> Arc<dyn Files> {
        Arc::clone(&self.disk.files)
    }
}

/// Loads the rows of a snapshot into an empty tree. Returns the session table and the versions in them.
async fn load_rows(
    tree: &Tree,
    reader: &mut SnapshotReader,
    head: &StateHead,
    values_size_max: usize,
    progress: &AtomicU64,
) -> io::Result<(Sessions, Versions)> {
    let oldest = head.timeline.map_or(0, |timeline| timeline.oldest);
    let (mut sessions, mut versions) = (Sessions::default(), Loader::new(oldest, values_size_max));
    let (mut rows, mut rows_hash): (u64, u128) = (0, 0);
    while let Some(row) = reader.next_row()? {
        let stored = Row::of(&row.key, Origin { index: row.index, n: row.n }, &row.value);
        tree.write(&stored.piece_items(&row.value).collect(), [(&row.key, Some(&stored))])?;
        if row.key[0] == CLASS_SESSION {
            sessions.load_row(&row.key[1..], &row.value).map_err(|what| damaged(&row.key, what))?;
        } else {
            let hash = stored.hash(&row.key);
            rows_hash = rows_hash.wrapping_add(hash);
            if row.key[0] == CLASS_VERSION {
                versions.add(&row.key, &row.value, &stored)?;
            }
        }
        rows += 1;
        if rows.is_multiple_of(ROWS_PER_YIELD) {
            progress.store(reader.offset(), Ordering::Relaxed);
            breathe().await;
        }
    }
    if rows_hash.wrapping_add(sessions.hash()) != head.rows_hash {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the snapshot's rows are not those that its head hashed",
        ));
    }
    if plant::SNAPSHOT_WITHOUT_SESSIONS.is_planted() {
        sessions = Sessions::default();
    }
    Ok((sessions, versions.finish()))
}

/// Returns the number of entries that the state with this head contains.
fn entry_count(head: &StateHead) -> u64 {
    head.last_applied.map_or(0, |last| last.index + 1)
}

/// Checks that `next` is a later state of the same cluster.
fn check_successor(current: &StateHead, next: &StateHead) -> io::Result<()> {
    if current.last_applied > next.last_applied {
        return Err(io::Error::other("the snapshot lies before what was applied"));
    }
    if current.cluster.is_some() && current.cluster != next.cluster {
        return Err(io::Error::other("the snapshot belongs to another cluster"));
    }
    Ok(())
}

/// Reads the generation of the state from `meta/sm_generation`: generation u64 | crc32c u32 of it. The state
/// is in the tree `sm.<generation>`. The generation is 0 until a snapshot has been installed.
fn read_generation(disk: &Disk) -> io::Result<u64> {
    let Some(item) = disk.store.get(META_TREE, META_GENERATION)? else { return Ok(0) };
    let damaged = || damaged(META_GENERATION, "checksum");
    let (generation, crc) = item.split_first_chunk().ok_or_else(damaged)?;
    if crc != crc32c::crc32c(generation).to_be_bytes() {
        return Err(damaged());
    }
    Ok(u64::from_be_bytes(*generation))
}

fn write_generation(disk: &Disk, generation: u64) -> io::Result<()> {
    let generation = generation.to_be_bytes();
    let item = [generation.as_slice(), &crc32c::crc32c(&generation).to_be_bytes()].concat();
    disk.store.reach(CutPoint::Switch)?;
    disk.store.insert(META_TREE, META_GENERATION, &item)
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic under a lock stops the task that applies entries. Readers continue with the current state.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

const META_TREE: &str = "meta";
const META_GENERATION: &[u8] = b"sm_generation";
