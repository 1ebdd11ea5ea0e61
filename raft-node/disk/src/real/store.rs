//! The store of the Raft log and the state: sled, behind a journal.
//!
//! A sync appends the changes to the journal, which is a write-ahead log. They also stay in memory until a *save* writes them to
//! sled (`database`). Most values are written only once: their rows in sled point into the journal, whose files stay until no row
//! refers to them.

mod catch_up;
mod group;
mod layers;
mod readers;
mod scrub;
mod sync_gate;
mod syncer;

use std::io;
use std::path::Path;
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use parking_lot::Mutex;
use rpc_core::runtime::BoxFuture;

use self::group::{Group, load};
use self::layers::{Layers, Unsaved};
use self::readers::Readers;
use self::sync_gate::SyncGate;
use self::syncer::{FROZEN_TIME_MAX, Frozen, Purpose, Syncer};
use super::super::{
    LOG_PIECES_TREE, LOG_TREE, LogSource, ScrubbedFile, Store, StoreChange, ValueSpace, check_item,
};
use super::database::Database;
use super::database::engine::Engine;
use super::journal::Journal;
use super::journal::journal_files::JournalFiles;
use super::journal::mark::Mark;
use super::rows::memory::Memory;
use super::rows::table::{Format, Packing};
use super::rows::usage::Sizes;
use super::system::os::{OsFolder, OsScheduler};
use super::system::seams::{Folder, Scheduler};

/// Size in bytes at which a group is written immediately. Loading a snapshot, for example, calls sync only at
/// its end.
const GROUP_SIZE_MAX: usize = 8 * 1024 * 1024;
/// Size in bytes up to which a group grows while the disk is stalled. That covers the writes that were under way when
/// the node noticed the stall. Beyond it, writes wait without a limit.
const STALLED_GROUP_SIZE_MAX: usize = 4 * GROUP_SIZE_MAX;

/// Store of one node. Its clones share everything.
#[derive(Clone)]
pub(super) struct JournaledStore {
    layers: Arc<Layers>,
    /// Locked during a sync.
    /// Its poison fails the store after a panic.
    syncer: Arc<std::sync::Mutex<Syncer>>,
    gate: Arc<SyncGate>,
    /// Save that the next sync starts, although the active file is not full.
    due_save: Arc<Mutex<Option<Purpose>>>,
}

impl JournaledStore {
    /// Opens the store with the journal in `folder`, whose files are full at `file_size` bytes. The error is
    /// `InvalidData` if the journal or the database lacks durable data.
    pub(super) fn open(engine: Engine, folder: &Path, file_size: u64) -> io::Result<Self> {
        Self::open_on(engine, Arc::new(OsFolder(folder.to_owned())), Arc::new(OsScheduler::new()), file_size)
    }

    /// As [`JournaledStore::open`], with any files and threads. The caller then syncs the folder.
    pub(super) fn open_on(
        engine: Engine,
        folder: Arc<dyn Folder>,
        scheduler: Arc<dyn Scheduler>,
        file_size: u64,
    ) -> io::Result<Self> {
        let database = Database::new(engine, JournalFiles::find(Arc::clone(&folder), file_size)?)?;
        let (saved, format) = database.saved()?;
        let (journal, groups) = Journal::open(
            Arc::clone(&database.journal),
            saved,
            Mark::peek(&*folder).unwrap_or(0),
            format == Format::Values,
        )?;
        let mark = Mark::open(&*folder, Arc::clone(&scheduler), journal.number)?;
        let groups = catch_up::save_older_files(&database, &groups)?;
        let can_refer = database.saved()?.1 == Format::Values;

        // Writing continues in the file of the newest group. The groups of earlier files are frozen again.
        let begin = journal.position_after(0);
        let (earlier, newest) =
            groups.split_at(groups.partition_point(|group| group.begin.file != begin.file));
        let make_durable = || {
            if let Some(group) = newest.last() {
                journal.renew(group)?;
            }
            mark.reset(journal.number)
        };
        let mut frozen = Memory::default();
        let mut active = Memory::default();
        scheduler.while_syncing(&make_durable, &mut || {
            frozen = load(earlier, &database.journal)?;
            active = load(newest, &database.journal)?;
            Ok(())
        })?;
        let frozen = earlier.last().map(|group| Frozen {
            memory: Arc::new(frozen),
            number: group.number,
            // No entry ends the wait, so that the save does not delay an election.
            last_entry: Some(u64::MAX),
            due: scheduler.now() + FROZEN_TIME_MAX,
        });

        let unsaved = Unsaved {
            group: Group { bytes: Vec::new(), begin },
            active,
            frozen: frozen.as_ref().map(|frozen| Arc::clone(&frozen.memory)),
            can_refer,
            last_source: 0,
        };
        let layers =
            Arc::new(Layers { unsaved: RwLock::new(unsaved), database, readers: Readers::default() });
        let syncer = Arc::new(std::sync::Mutex::new(Syncer::new(
            Arc::clone(&layers),
            scheduler,
            journal,
            mark,
            frozen,
        )));
        Ok(Self { layers, syncer, gate: Arc::default(), due_save: Arc::default() })
    }

    fn sync_now(&self) -> io::Result<()> {
        self.with_syncer(|syncer| {
            let due = self.due_save.lock().take();
            match due {
                Some(purpose) => syncer.save_early(purpose),
                None => syncer.sync(),
            }
        })
    }

    fn request_save(&self, purpose: Purpose) {
        let mut due = self.due_save.lock();
        *due = (*due).max(Some(purpose));
    }

    /// Runs an operation whose failure poisons the store.
    fn with_syncer(&self, work: impl FnOnce(&mut Syncer) -> io::Result<()>) -> io::Result<()> {
        self.gate.during(|| {
            let mut syncer = self.syncer.lock().map_err(|_| self.layers.panicked())?;
            self.layers.database.engine.check()?;
            work(&mut syncer).map_err(|error| self.layers.database.engine.fail(error))
        })
    }

    fn sizes(&self) -> io::Result<Sizes> {
        let unsaved = self.layers.read()?.memories().map(Memory::size).sum();
        Ok(self.layers.database.sizes(unsaved))
    }
}

impl Store for JournaledStore {
    fn write(&self, changes: &[(&str, StoreChange<'_>)]) -> io::Result<()> {
        self.write_from_log(changes, &[])
    }

    fn write_from_log(&self, changes: &[(&str, StoreChange<'_>)], sources: &[LogSource]) -> io::Result<()> {
        // All changes are checked before the first one is made.
        for (index, (tree, change)) in changes.iter().enumerate() {
            check_item(tree, change, sources.get(index).map_or(0, |source| source.tail.len()))?;
        }
        let mut unsaved = self.layers.write()?;
        // All changes are in one group, and a crash never splits a group.
        for (index, (tree, change)) in changes.iter().enumerate() {
            unsaved.add(tree, *change, sources.get(index));
        }
        let size = unsaved.group.bytes.len();
        drop(unsaved);

        if size >= STALLED_GROUP_SIZE_MAX || size >= GROUP_SIZE_MAX && self.gate.wait() {
            self.sync_now()?;
        }
        Ok(())
    }

    fn get(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.layers.get(tree, key)
    }

    fn get_from_memory(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.layers.get_from_memory(tree, key)
    }

    fn range(
        &self,
        tree: &str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.layers.range(tree, (from, to), limit)
    }

    fn trees(&self) -> io::Result<Vec<String>> {
        let mut trees = Vec::new();
        for name in self.layers.names()? {
            if !self.range(&name, &[], None, 1)?.is_empty() {
                trees.push(name);
            }
        }
        Ok(trees)
    }

    fn sync(&self) -> BoxFuture<io::Result<()>> {
        let store = self.clone();
        // Only the writer polls this, on a separate thread that may block.
        Box::pin(async move { store.sync_now() })
    }

    fn finish_sync(&self) -> io::Result<()> {
        self.with_syncer(|syncer| syncer.mark.sync())
    }

    fn probe(&self) -> BoxFuture<io::Result<()>> {
        let store = self.clone();
        Box::pin(async move { store.with_syncer(Syncer::probe) })
    }

    fn check_files(&self) -> io::Result<()> {
        self.check_names()
    }

    fn scrub_file(&self, position: usize) -> io::Result<Option<ScrubbedFile>> {
        self.scrub(position as u32)
    }

    fn pack(&self, tree: &str, first: u8) {
        self.layers.database.pack(tree, Packing { first, format: Format::Packs });
    }

    fn keep_values(&self, tree: &str, first: u8) {
        // The indexes of log entries begin with zeros.
        for (tree, first) in [(tree, first), (LOG_TREE, 0), (LOG_PIECES_TREE, 0)] {
            self.layers.database.pack(tree, Packing { first, format: Format::Values });
        }
    }

    fn reclaim(&self) {
        self.request_save(Purpose::Reclaim);
    }

    fn save_removals(&self) {
        self.request_save(Purpose::Removals);
    }

    fn value_space(&self) -> io::Result<ValueSpace> {
        self.layers.database.engine.check()?;
        Ok(*self.layers.database.value_space.lock())
    }

    fn spare(&self) -> u64 {
        self.sizes().map_or(0, Sizes::spare)
    }

    fn growth(&self) -> u64 {
        self.sizes().map_or(0, Sizes::growth)
    }
}

#[cfg(test)]
mod tests;
