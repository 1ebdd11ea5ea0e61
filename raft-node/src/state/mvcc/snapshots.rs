//! Snapshots of an engine: they are written on demand, kept while they are useful, and installed.

mod expiry;
mod omission;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rpc_core::rpc::retry::Backoff;

use self::expiry::Expiry;
use self::omission::Omission;
use super::core::Core;
use super::cut::Cut;
use super::held_export::Export;
use super::replica::Replica;
use crate::disk::{Files, Space};
use crate::plant;
use crate::snapshot::{
    self, SUFFIX_DONE, Scope, SnapshotFile, SnapshotInput, SnapshotName, SnapshotReader, SnapshotWriter,
    breathe, on_thread,
};
use crate::state::damage::is_repairable;
use crate::state::head::StateHead;

/// Free space in bytes that is enough for the log while a snapshot is written.
const SPACE_LEFT_MIN: u64 = 64 << 20;
/// Pause before a failed snapshot is started again: the first one, and the longest one.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Pause of an export that waits for the end of a bulk removal.
const UNSETTLED_PAUSE: Duration = Duration::from_millis(20);

/// Snapshot file with its state head.
pub(crate) type Current = (StateHead, SnapshotFile);

/// Snapshot files of one engine.
pub(crate) struct Snapshots {
    core: Arc<Core>,
    /// Head and name of the newest file of each scope that this process wrote or installed. It may have expired.
    current: Mutex<BTreeMap<Scope, (StateHead, String)>>,
    /// Locked after `current`, and never while the disk is used.
    expiry: Mutex<Expiry>,
    /// Locked while a file is written.
    writing: tokio::sync::Mutex<()>,
    /// Last index that was purged from the log. A follower cannot continue from a snapshot that ends before.
    log_purged: AtomicU64,
    written: AtomicU64,
    installed: AtomicU64,
}

impl Snapshots {
    pub(super) fn new(core: Arc<Core>) -> Self {
        let (current, expiry, writing, log_purged, written, installed) = Default::default();
        Self { core, current, expiry, writing, log_purged, written, installed }
    }

    /// Starts a cut at the current round boundary. Saves the applied changes first, because the log may be
    /// purged after a snapshot, and then the state on the disk must not depend on it.
    pub(crate) fn cut(self: &Arc<Self>) -> io::Result<HeldCut> {
        self.cut_of(Scope::Whole)
    }

    fn cut_of(self: &Arc<Self>, scope: Scope) -> io::Result<HeldCut> {
        let mut sessions = self.core.sessions.lock();
        self.core.save(&mut sessions)?;
        let (mut cuts, replica) = (self.core.cuts.lock(), self.core.replica());
        let (omission, head) = match scope {
            Scope::Whole => (Omission::default(), replica.head.clone()),
            Scope::Uncompacted => Omission::of(&replica)?,
        };
        Ok(HeldCut {
            snapshots: Arc::clone(self),
            id: cuts.begin(&replica.tree),
            head: head.into(),
            scope,
            omission: omission.into(),
        })
    }

    /// As [`Snapshots::cut`], on the thread that saves the state.
    pub(super) async fn cut_aside(self: &Arc<Self>, scope: Scope) -> io::Result<HeldCut> {
        let snapshots = Arc::clone(self);
        self.core.applier.run(move || snapshots.cut_of(scope)).await
    }

    /// Starts an export of the present state.
    pub(crate) async fn export(&self) -> io::Result<Export> {
        loop {
            let core = Arc::clone(&self.core);
            if let Some(export) =
                on_thread(&self.core.runtime, "export", async move { Export::begin(&core) }).await?
            {
                return Ok(export);
            }
            self.core.runtime.sleep(UNSETTLED_PAUSE).await;
        }
    }

    /// Returns a file that contains the applied entry at `index`. Writes one if necessary.
    pub(crate) async fn file(self: &Arc<Self>, index: Option<u64>) -> io::Result<Current> {
        self.file_of(Scope::Whole, index).await
    }

    /// Returns a file with all applied entries, and without the compacted history. Writes one if necessary.
    pub(crate) async fn file_for_client(self: &Arc<Self>) -> io::Result<Current> {
        let (scope, index) = {
            let replica = self.core.replica();
            let scope = if Omission::is_needed(&replica) { Scope::Uncompacted } else { Scope::Whole };
            (scope, replica.applied.index())
        };
        self.file_of(scope, index).await
    }

    async fn file_of(self: &Arc<Self>, scope: Scope, index: Option<u64>) -> io::Result<Current> {
        if let Some((_, earlier)) = self.current_since(scope, index) {
            earlier.check(&self.core.runtime).await;
            self.forget_damaged(scope);
        }
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        loop {
            if let Some(current) = self.current_since(scope, index) {
                return Ok(current);
            }
            let cut = match self.cut_aside(scope).await {
                Err(error) if is_repairable(&error) => {
                    self.core.damage.recover_from(error).await?;
                    continue;
                }
                cut => cut?,
            };
            match cut.file().await {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                    let pause = backoff.exact();
                    tracing::warn!(?pause, %error, "it starts again");
                    self.core.runtime.sleep(pause).await;
                }
                written => drop(written?),
            }
        }
    }

    /// Returns the newest file if a follower can use it, or one that was received before a crash and is newer
    /// than the state.
    pub(super) async fn useful(&self) -> io::Result<Option<Current>> {
        let applied = self.core.replica().applied.index();
        self.forget_damaged(Scope::Whole);
        match self.current_since(Scope::Whole, Some(self.log_purged.load(Ordering::Relaxed))) {
            None => self.find(applied).await,
            current => Ok(current),
        }
    }

    /// Gives up the newest file if a check has failed, so that another one is written.
    fn forget_damaged(&self, scope: Scope) {
        if let Some((_, file)) = self.current_since(scope, None).filter(|(_, file)| file.is_damaged()) {
            self.current.lock().remove(&scope);
            self.core.damage.note_repair(&format!("the snapshot {}", file.offer().name), "the state");
        }
    }

    /// Returns the newest valid file that ends after `index`.
    pub(crate) async fn find(&self, index: Option<u64>) -> io::Result<Option<Current>> {
        let files = &self.core.disk.files;
        for name in snapshot::finished(files.as_ref())?.into_iter().filter(|name| Some(name.index()) > index)
        {
            let file = SnapshotFile::find(Arc::clone(files), name.with(SUFFIX_DONE)).await?;
            match file.verify().await {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    tracing::error!(name = file.offer().name, %error, "snapshot skipped");
                }
                verified => return verified.map(|(head, _)| Some((head, file))),
            }
        }
        Ok(None)
    }

    /// Reads up to `length` bytes at `offset` of a finished snapshot. The error is `NotFound` if there is
    /// none with this name.
    pub(crate) fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        // Any other name could refer to another file.
        SnapshotName::parse(name).ok_or(io::ErrorKind::NotFound)?;
        let bytes = self.core.disk.files.read(name, offset, length)?;
        self.expiry.lock().note_read(name, offset, bytes.len(), self.core.runtime.now());
        Ok(bytes)
    }

    /// Removes the files that nothing uses any more, on a thread that may wait for the disk.
    pub(crate) async fn expire(self: &Arc<Self>, is_disk_full: bool) -> io::Result<()> {
        let snapshots = Arc::clone(self);
        self.core.loader.run(move || snapshots.remove_unused(is_disk_full)).await
    }

    fn remove_unused(&self, is_disk_full: bool) -> io::Result<()> {
        let files = &*self.core.disk.files;
        let listed = expiry::list(files)?;
        let applied = self.core.replica().applied.index();
        let unused = self.expiry.lock().take_unused(&listed, applied, is_disk_full, self.core.runtime.now());
        for name in unused {
            files.remove(&name)?;
        }
        Ok(())
    }

    /// Records that the log no longer contains entries up to `index`.
    pub(crate) fn set_log_purged(&self, index: u64) {
        self.log_purged.fetch_max(index, Ordering::Relaxed);
    }

    /// Returns the number of bytes written of the current or last snapshot.
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Returns the number of installed bytes of the snapshot that is being installed, if any.
    pub(crate) fn installed(&self) -> Option<u64> {
        Some(self.installed.load(Ordering::Relaxed)).filter(|installed| *installed > 0)
    }

    /// As [`Snapshots::load`], with a file that becomes the newest snapshot.
    pub(super) async fn install(&self, file: SnapshotFile) -> io::Result<()> {
        let files = &self.core.disk.files;
        let file = if file.lies_in(files) { file } else { file.copy_to(files).await? };
        self.expiry.lock().add(file.clone(), self.core.runtime.now());
        let head = self.load(file.clone().into()).await;
        self.installed.store(0, Ordering::Relaxed);
        self.set_current(Scope::Whole, head?, file)
    }

    /// Replaces the state with that of a snapshot atomically: the new state is loaded beside the old one, and
    /// becomes valid with a single insert. Returns its head.
    pub(crate) async fn load(&self, snapshot: SnapshotInput) -> io::Result<StateHead> {
        let (core, reader) = (&self.core, SnapshotReader::open(snapshot)?);
        let (old, mut head) = (core.replica().head.clone(), reader.head().clone());
        if old.last_applied > head.last_applied {
            return Err(io::Error::other("the snapshot lies before what was applied"));
        }
        if old.cluster.is_some() && old.cluster != head.cluster {
            return Err(io::Error::other("the snapshot belongs to another cluster"));
        }
        if plant::SNAPSHOT_WITHOUT_MEMBERSHIP.is_planted() {
            head.membership = old.membership;
        }
        let tree = core.replica().tree.next()?;
        let pinned = core.replica().pinned.successor();
        let room = core.memory.both_indexes.saturating_sub(core.replica().versions.memory_size());
        let loaded =
            Replica::load(tree, pinned, reader, head.clone(), &core.config, room, &self.installed).await?;
        core.disk.store.sync().await?;
        loaded.replica.tree.switch()?;
        if !plant::INSTALL_NOT_SYNCED.is_planted() {
            core.disk.store.sync().await?;
        }
        core.replace(old.last_applied, loaded).map(|()| head)
    }

    /// Returns the newest file that this process wrote or installed, if it contains the entry at `index`.
    fn current_since(&self, scope: Scope, index: Option<u64>) -> Option<Current> {
        let current = self.current.lock();
        let (head, name) =
            current.get(&scope).filter(|(head, _)| head.last_applied.map(|id| id.index) >= index)?;
        let file = self.expiry.lock().open(name, self.core.runtime.now())?;
        Some((head.clone(), file))
    }

    fn set_current(&self, scope: Scope, head: StateHead, file: SnapshotFile) -> io::Result<()> {
        let mut current = self.current.lock();
        // A newer state may have been installed while this one was being written.
        if current.get(&scope).is_none_or(|(newest, _)| newest.last_applied <= head.last_applied) {
            current.insert(scope, (head, file.offer().name.clone()));
        }
        self.expiry.lock().add(file.clone(), self.core.runtime.now());
        drop(current);
        self.remove_unused(false)
    }
}

/// Cut that ends when this is dropped.
pub struct HeldCut {
    snapshots: Arc<Snapshots>,
    id: u64,
    /// Boxed, because each command of openraft's core has space for a snapshot and is moved several times.
    pub(super) head: Box<StateHead>,
    scope: Scope,
    omission: Box<Omission>,
}

impl HeldCut {
    /// Returns the file that is the newest snapshot then. If several followers lack the same entries, they
    /// share the file that the first one caused.
    pub(super) async fn file(self) -> io::Result<SnapshotFile> {
        let runtime = self.snapshots.core.runtime.clone();
        let write = async move {
            let (snapshots, disk) = (&self.snapshots, &self.snapshots.core.disk);
            let _writing = snapshots.writing.lock().await;
            if let Some((_, file)) =
                snapshots.current_since(self.scope, self.head.last_applied.map(|id| id.index))
            {
                return Ok(file);
            }
            // After a crash, a file that is newer than the state is installed, which is slower than a sync.
            disk.store.sync().await?;
            let file = self.write(&disk.files).await?;
            snapshots.set_current(self.scope, (*self.head).clone(), file.clone()).map(|()| file)
        };
        on_thread(&runtime, "snapshot-build", write).await
    }

    /// Writes a file in any directory. The error is `Interrupted` if the cut was lost in the meantime.
    pub(crate) async fn write(&self, files: &Arc<dyn Files>) -> io::Result<SnapshotFile> {
        let name = SnapshotName::new(self.head.last_applied, self.snapshots.core.runtime.random_u64())
            .with_scope(self.scope);
        let written = self.write_as(name, files).await;
        if written.is_err() {
            // The first error says more. The next start removes the file in any case.
            let _ = files.remove(&name.with(snapshot::SUFFIX_BUILDING));
        }
        written
    }

    async fn write_as(&self, name: SnapshotName, files: &Arc<dyn Files>) -> io::Result<SnapshotFile> {
        let Snapshots { core, written, .. } = &*self.snapshots;
        let mut writer = SnapshotWriter::create(Arc::clone(files), name, &self.head)?;
        loop {
            if !core.replica().lost.is_empty() {
                // A snapshot must have every row that its head has hashed.
                core.damage.ask_for_compaction();
                let reason =
                    "a snapshot must wait until the leader has dropped the damaged part of the history";
                return Err(io::Error::new(io::ErrorKind::Interrupted, reason));
            }
            let chunk = core.cuts.lock().open.get_mut(&self.id).map(Cut::chunk);
            if let Some(Err(error)) = chunk {
                core.damage.recover_from(error).await?;
                continue;
            }
            let Some(Ok((rows, is_last))) = chunk else {
                let lost = "the state was overwritten too fast, or replaced, while its snapshot was written";
                return Err(io::Error::new(io::ErrorKind::Interrupted, lost));
            };
            rows.iter()
                .filter(|row| !self.omission.contains(&row.key))
                .try_for_each(|row| writer.row(row))?;
            written.store(writer.size(), Ordering::Relaxed);
            if is_last {
                return writer.finish().await;
            }
            if Arc::ptr_eq(files, &core.disk.files) {
                check_space(files.space()?, writer.size())?;
            }
            breathe().await;
        }
    }
}

/// Fails if little space is left, and less than a snapshot has taken with its first `size` bytes. The node would
/// stop if its log got none.
fn check_space(space: Space, size: u64) -> io::Result<()> {
    if space.free < size.min(space.reserve() / 2).min(SPACE_LEFT_MIN) {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk has no space for a snapshot"));
    }
    Ok(())
}

impl Drop for HeldCut {
    fn drop(&mut self) {
        self.snapshots.core.cuts.lock().open.remove(&self.id);
    }
}
