//! Store: a journal, its combined changes in memory, and the database below.
//!
//! Each change is added to the group that the next sync writes, and to the changes in memory, where it can be
//! read. When a journal file is full, the changes in memory are frozen. A separate thread saves them to the
//! database, while new changes go to the other file. Thus the disk receives one short write and one sync per
//! group. sled, whose flushes wake all of its threads, receives each key once per journal file, however often
//! it changed.
//!
//! Removals of single items are carried over until there are many: they are written again at the beginning of the
//! next file. Then the database changes each of its pages once instead of several times.
//!
//! Most values are written once: rows of the database refer to the journal, whose files stay until no row
//! refers to them.

use std::io;
use std::iter;
use std::mem;
use std::ops::Bound;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rpc_core::runtime::{BoxFuture, panic_message};

use super::super::{
    LOG_PIECES_TREE, LOG_TREE, LogSource, MapKey, Store, StoreChange, check_item, log_piece_key, plant,
};
use super::database::{Database, Format};
use super::journal::{GROUP_HEAD_SIZE, Journal};
use super::journal_files::{Position, Reader};
use super::mark::{Mark, Marked};
use super::memory::{Memory, Tree, Value};
use super::table::Packing;

/// Size in bytes at which a group is written immediately. Loading a snapshot, for example, calls sync only at
/// its end.
const GROUP_SIZE_MAX: usize = 8 * 1024 * 1024;
/// Maximum time for which frozen changes wait for their save. After a power cut of all nodes, they elect a leader in
/// this time, and need the processor and the disk for that.
const FROZEN_TIME_MAX: Duration = Duration::from_secs(2);
/// Number of filled files after which the removals that wait are saved.
const REMOVALS_PERIOD: u32 = 4;
/// Maximum memory in bytes that an unused group buffer keeps.
const BUFFER_SIZE_MAX: usize = 256 * 1024;

/// Store of one node.
pub(super) struct JournaledStore(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    /// Locked during a sync.
    writer: Mutex<Writer>,
}

/// Data shared with the thread that saves.
struct Shared {
    database: Database,
    view: RwLock<View>,
    /// The next sync starts a save, although the active file is not full.
    is_save_due: AtomicBool,
    /// Rows of the database are being counted.
    counts_rows: AtomicBool,
}

/// Changes that reads consult before the database, newest first.
struct View {
    /// Group that is being collected, after space for its header. All of its changes are in `active` too.
    group: Vec<u8>,
    /// Position at which this group will be written.
    begin: Position,
    /// Values can refer to log entries, because programs that do not know this refuse the database.
    can_refer: bool,
    /// Index of the newest log entry from which a value has come.
    source: u64,
    /// Combined changes of the active journal file and the group.
    active: Memory,
    /// Combined changes of the other file, until the database has saved them.
    saving: Option<Arc<Memory>>,
}

/// State of the syncs. Changes that the database lacks are in one place besides the active file: `frozen`, or the
/// saver.
struct Writer {
    journal: Journal,
    mark: Mark,
    saver: Saver,
    /// Empty buffer for the next group.
    spare: Vec<u8>,
    frozen: Option<Frozen>,
    /// Size of a journal file in bytes.
    file_size: u64,
    /// Number of files that were filled.
    filled: u32,
}

/// Changes of the other journal file, whose save has not begun.
struct Frozen {
    memory: Arc<Memory>,
    /// Number of their last group.
    number: u64,
    /// Index of their last log entry. The state follows the log, and can refer only to entries in memory. So the save
    /// waits until a value has come from a later one.
    last_entry: u64,
    /// Time from which on the save waits no longer. A full file ends the wait, too.
    due: Instant,
}

impl JournaledStore {
    /// Opens the store with the journal in `folder` and `database`. A journal file is full at `journal_size`
    /// bytes.
    ///
    /// # Errors
    /// `InvalidData` if the journal or the database lacks durable data; otherwise the error of the disk.
    pub(super) fn open(database: Database, folder: &Path, journal_size: u64) -> io::Result<Self> {
        let damaged = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
        let (saved, format) = database.saved_record()?;
        let is_kept = format == Format::Values;
        let (journal, groups) = Journal::open(Arc::clone(database.journal()), saved, journal_size, is_kept)?;
        let (mark, marked) = Mark::open(folder)?;
        let number = journal.number();
        match marked {
            Marked::Number(marked) if marked > number => {
                return Err(damaged(format!(
                    "the store ends at sync {number}, but sync {marked} was done: what came after is lost"
                )));
            }
            Marked::Number(_) => {}
            // The file is durable before the first sync is numbered.
            Marked::Nothing | Marked::Unreadable if number == 0 => {}
            Marked::Nothing => return Err(damaged("the file SYNCED is missing".to_owned())),
            Marked::Unreadable => return Err(damaged("the file SYNCED cannot be read".to_owned())),
        }
        let newest = groups.last().map(|group| (group.position.file, group.operations.len()));
        let (mut unsaved, mut active, mut unsaved_end) = (Memory::default(), Memory::default(), saved);
        let (loaded, durable) = thread::scope(|scope| {
            // The disk needs about as much time as loading the groups.
            let durable = scope.spawn(|| {
                newest.map_or(Ok(()), |(_, length)| journal.renew(length))?;
                mark.reset(number)
            });
            let mut reader = Reader::new(database.journal());
            let loaded = groups.into_iter().try_for_each(|group| {
                if newest.is_some_and(|(file, _)| group.position.file == file) {
                    return active.apply_all(&group.operations, group.position, &mut reader);
                }
                unsaved_end += 1;
                unsaved.apply_all(&group.operations, group.position, &mut reader)
            });
            (loaded, durable.join())
        });
        loaded?;
        durable.map_err(|_| io::Error::other("the thread that syncs the journal panicked"))??;
        let unsaved = (unsaved_end > saved).then(|| Arc::new(unsaved));
        let (group, begin) = (vec![0; GROUP_HEAD_SIZE], journal.position_after(0));
        let view = View { group, begin, can_refer: is_kept, source: 0, active, saving: unsaved.clone() };
        let (is_save_due, counts_rows) = (AtomicBool::new(false), AtomicBool::new(false));
        let shared = Arc::new(Shared { database, view: RwLock::new(view), is_save_due, counts_rows });
        let saver = Saver::start(Arc::clone(&shared), saved)?;
        let due = Instant::now() + FROZEN_TIME_MAX;
        let frozen = unsaved.map(|memory| Frozen { memory, number: unsaved_end, last_entry: u64::MAX, due });
        let spare = vec![0; GROUP_HEAD_SIZE];
        let writer = Writer { journal, mark, saver, spare, frozen, file_size: journal_size, filled: 0 };
        Ok(Self(Arc::new(Inner { shared, writer: Mutex::new(writer) })))
    }
}

impl Inner {
    fn sync_now(&self) -> io::Result<()> {
        let mut writer = self.writer()?;
        self.shared.database.check()?;
        writer.sync(&self.shared).map_err(|error| self.shared.database.fail(error))
    }

    fn writer(&self) -> io::Result<MutexGuard<'_, Writer>> {
        self.writer.lock().map_err(|_| self.shared.panicked())
    }
}

impl Writer {
    fn sync(&mut self, shared: &Shared) -> io::Result<()> {
        // Other threads write until the group is taken, so this length only says how much is there at least.
        let (length, source) = shared.read().map(|view| (view.group.len(), view.source))?;
        let is_asked = shared.is_save_due.load(Ordering::Relaxed);
        // The other file is needed until the frozen changes are saved. Until then, this one may exceed its
        // size.
        let is_save_due =
            is_asked && self.frozen.is_none() && shared.is_save_due.swap(false, Ordering::Relaxed);
        let is_full = is_asked || self.journal.is_filled_by(length);
        let fills = is_full && self.frozen.is_none();
        let due = self.frozen.take_if(|it| is_full || it.last_entry < source || it.due <= Instant::now());
        if length == GROUP_HEAD_SIZE && !is_asked && due.is_none() {
            // All earlier writes are durable: a sync in progress would hold the lock.
            return Ok(());
        }
        let mut can_refer = false;
        let next = if fills {
            self.saver.finish()?;
            can_refer = shared.database.saved_record()?.1 == Format::Values;
            let mut free = shared.database.free_files()?;
            let needed = shared.read()?.active.files.clone();
            free.retain(|file| !needed.contains(file));
            Some(self.journal.next_file(&free)?)
        } else {
            None
        };
        let is_forgotten = plant::GROUP_FORGOTTEN.is_planted() && length == GROUP_HEAD_SIZE;
        let is_written = |group: &[u8]| group.len() > GROUP_HEAD_SIZE && !is_forgotten;
        let (mut group, frozen) = {
            let mut view = shared.write()?;
            let group = mem::replace(&mut view.group, mem::take(&mut self.spare));
            view.can_refer |= can_refer;
            view.begin = match &next {
                Some(next) => next.begin(),
                None => self.journal.position_after(if is_written(&group) { group.len() } else { 0 }),
            };
            self.filled += u32::from(fills);
            // Removed items take space until their removal is saved.
            let removals_wait = !is_save_due && !self.filled.is_multiple_of(REMOVALS_PERIOD);
            let carried_size_max = if removals_wait { self.file_size as usize / 2 } else { 0 };
            (group, if fills { Some(view.freeze(carried_size_max)) } else { None })
        };
        if is_written(&group) {
            self.journal.append(&mut group)?;
            self.mark.advance(self.journal.number())?;
        }
        // The removals that were carried over are durable now.
        if let Some(Frozen { memory, number, .. }) = due {
            self.saver.save(Work {
                memory,
                number,
                active: self.journal.active(),
                file_size: self.file_size,
            })?;
        }
        if let Some((memory, next)) = frozen.zip(next) {
            let last_entry = memory.last_entry().filter(|_| can_refer && !is_save_due);
            let due = Instant::now() + last_entry.map_or(Duration::ZERO, |_| FROZEN_TIME_MAX);
            let (number, last_entry) = (self.journal.number(), last_entry.unwrap_or_default());
            self.frozen = Some(Frozen { memory, number, last_entry, due });
            self.journal.rotate(next, self.saver.saved, is_save_due)?;
        }
        group.truncate(GROUP_HEAD_SIZE);
        group.shrink_to(BUFFER_SIZE_MAX);
        self.spare = group;
        // A save that was asked for takes up to three syncs, and the next one may be far off.
        if is_asked { self.sync(shared) } else { Ok(()) }
    }
}

/// Save that is due.
struct Work {
    memory: Arc<Memory>,
    /// Number of the last group in `memory`.
    number: u64,
    /// Number of the active journal file, which does not change until the save is complete.
    active: u32,
    /// Size of a journal file in bytes.
    file_size: u64,
}

/// Thread that saves frozen changes.
struct Saver {
    /// `None` while the store is being dropped.
    work: Option<Sender<Work>>,
    done: Receiver<io::Result<()>>,
    /// Number of the last group in the save in progress.
    saving: Option<u64>,
    /// Number of the last group that the database has.
    saved: u64,
    thread: Option<JoinHandle<()>>,
}

impl Saver {
    /// Starts the thread. The database has the groups up to number `saved`.
    fn start(shared: Arc<Shared>, saved: u64) -> io::Result<Self> {
        let (work, frozen) = mpsc::channel();
        let (tell, done) = mpsc::channel();
        let run = move || {
            let ended = panic::catch_unwind(AssertUnwindSafe(|| shared.save_all(&frozen, &tell)));
            if let Err(panic) = ended {
                let what = format!("the thread of the database panicked: {}", panic_message(&*panic));
                // The next call fails with this, so the node stops.
                shared.database.fail(io::Error::other(what));
            }
        };
        let thread = thread::Builder::new().name("database".to_owned()).spawn(run)?;
        Ok(Self { work: Some(work), done, saving: None, saved, thread: Some(thread) })
    }

    /// Starts a save. No other one may be in progress.
    fn save(&mut self, due: Work) -> io::Result<()> {
        assert!(self.saving.is_none(), "group {} is saved during the save of {:?}", due.number, self.saving);
        self.saving = Some(due.number);
        let sent = self.work.as_ref().and_then(|work| work.send(due).ok());
        sent.ok_or_else(gone)
    }

    /// Waits for the save in progress, if any.
    fn finish(&mut self) -> io::Result<()> {
        if let Some(number) = self.saving.take() {
            self.done.recv().map_err(|_| gone())??;
            self.saved = number;
        }
        Ok(())
    }
}

impl Drop for Saver {
    fn drop(&mut self) {
        self.work = None;
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has already been reported.
            let _ = thread.join();
        }
    }
}

fn gone() -> io::Error {
    io::Error::other("the thread of the database is gone")
}

impl Shared {
    /// Saves what arrives in `frozen` until the store is dropped, and sends the results to `tell`.
    fn save_all(&self, frozen: &Receiver<Work>, tell: &Sender<io::Result<()>>) {
        while let Some(Work { memory, number, active, file_size }) = self.next_save(frozen) {
            let saved = self.database.save(&memory, number, file_size);
            // No reader that knows rows from before the save is left then.
            let needed = saved.and_then(|()| {
                let mut view = self.write()?;
                view.saving = None;
                Ok(view.active.files.iter().copied().chain([active]).collect())
            });
            let saved = needed.and_then(|needed| self.database.remove_unused_files(&needed));
            // Frees the memory here instead of on a thread that waits for a sync.
            drop(memory);
            // There is no receiver while the store is being dropped.
            let _ = tell.send(saved);
        }
    }

    /// Waits for the next save, and counts rows in the meantime if requested. Returns `None` if the store is
    /// being dropped.
    fn next_save(&self, frozen: &Receiver<Work>) -> Option<Work> {
        while self.counts_rows.load(Ordering::Relaxed) {
            match frozen.try_recv() {
                Ok(next) => return Some(next),
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) => {}
            }
            // An error has poisoned the database, and the next call reports it.
            if !self.database.count_rows().unwrap_or(false) {
                break;
            }
        }
        frozen.recv().ok()
    }

    fn read(&self) -> io::Result<RwLockReadGuard<'_, View>> {
        self.view.read().map_err(|_| self.panicked())
    }

    fn write(&self) -> io::Result<RwLockWriteGuard<'_, View>> {
        self.view.write().map_err(|_| self.panicked())
    }

    /// Makes every later call fail after a panic under a lock, which may have left half a change.
    fn panicked(&self) -> io::Error {
        self.database.fail(io::Error::other("an earlier call panicked"))
    }
}

impl View {
    /// Freezes all changes. Removals are carried over to the next group if they have at most `carried_size_max`
    /// bytes.
    fn freeze(&mut self, carried_size_max: usize) -> Arc<Memory> {
        assert!(self.saving.is_none(), "the changes before these are not saved yet");
        let carried = self.active.carry_removals(carried_size_max, &mut self.group);
        let frozen = Arc::new(mem::replace(&mut self.active, carried));
        self.saving = Some(Arc::clone(&frozen));
        frozen
    }

    /// Adds a change to the group and to the memory. Its value may come from a log entry.
    fn add(&mut self, tree: &str, change: StoreChange<'_>, entry: Option<LogSource>) {
        if let (StoreChange::Insert(key, value), Some(LogSource { index, piece })) = (change, entry)
            && self.can_refer
        {
            self.source = self.source.max(index);
            let item = |tree, key: &[u8]| {
                self.layers(tree).find_map(|layer| MapKey::find(&layer.items, key))?.1.as_ref()
            };
            let entries = match piece {
                None => [item(LOG_TREE, &index.to_be_bytes()), None, None],
                // Rows are cut at other places than entries, by up to a piece.
                Some(piece) => [Some(piece + 1), Some(piece), piece.checked_sub(1)]
                    .map(|piece| item(LOG_PIECES_TREE, &log_piece_key(index, piece?))),
            };
            if let Some(mut value) = Value::from_log(value, entries.into_iter().flatten()) {
                value.encode_from_log(tree, key, &mut self.group, self.begin);
                return self.active.insert(tree, key, value);
            }
        }
        let position = self.begin.plus(change.encode(tree, &mut self.group));
        self.active.apply(tree, change, position);
    }

    /// Returns the size in bytes of the items that the database will get.
    fn unsaved_size(&self) -> u64 {
        self.active.size() + self.saving.as_ref().map_or(0, |saving| saving.size())
    }

    /// Returns the changes of `tree` that are not in the database, newest first.
    fn layers<'a>(&'a self, tree: &str) -> impl Iterator<Item = &'a Tree> + use<'a> {
        let memories = [Some(&self.active), self.saving.as_deref()];
        memories.map(|memory| memory.and_then(|memory| memory.trees.get(tree))).into_iter().flatten()
    }
}

/// One layer of a tree, without the ranges that the layers above removed. Yields its items in ascending
/// order.
struct Layer<'a> {
    /// Layers above this one, newest first.
    above: Vec<&'a Tree>,
    /// Returns the items from a given key on.
    open: Open<'a>,
    items: Items<'a>,
    /// First item that was not taken yet.
    next: Option<(Bytes, Option<Bytes>)>,
}

type Open<'a> = Box<dyn Fn(&[u8]) -> io::Result<Items<'a>> + 'a>;
type Items<'a> = Box<dyn Iterator<Item = io::Result<(Bytes, Option<Bytes>)>> + 'a>;

impl<'a> Layer<'a> {
    fn new(
        above: Vec<&'a Tree>,
        from: &[u8],
        open: impl Fn(&[u8]) -> io::Result<Items<'a>> + 'a,
    ) -> io::Result<Self> {
        let mut layer = Self { above, open: Box::new(open), items: Box::new(iter::empty()), next: None };
        layer.seek(from)?;
        Ok(layer)
    }

    fn key(&self) -> Option<&Bytes> {
        self.next.as_ref().map(|(key, _)| key)
    }

    /// Continues at `from`, or after the removed range that contains it.
    fn seek(&mut self, from: &[u8]) -> io::Result<()> {
        let mut from = from;
        while let Some(end) = self.above.iter().find_map(|above| above.removed.end_of(from)) {
            let Some(end) = end else {
                self.items = Box::new(iter::empty());
                self.next = None;
                return Ok(());
            };
            from = end;
        }
        self.items = (self.open)(from)?;
        self.step()
    }

    /// Skips the next item.
    fn step(&mut self) -> io::Result<()> {
        self.next = self.items.next().transpose()?;
        match &self.next {
            Some((key, _)) if self.above.iter().any(|above| above.removed.holds(key)) => {
                let key = key.clone();
                self.seek(&key)
            }
            _ => Ok(()),
        }
    }
}

impl Store for JournaledStore {
    fn write(&self, changes: &[(&str, StoreChange<'_>)]) -> io::Result<()> {
        self.write_from_log(changes, &[])
    }

    fn write_from_log(
        &self,
        changes: &[(&str, StoreChange<'_>)],
        entries: &[Option<LogSource>],
    ) -> io::Result<()> {
        changes
            .iter()
            .try_for_each(|(tree, change)| check_item(tree, change).and_then(|()| change.check(tree)))?;
        self.0.shared.database.check()?;
        let mut view = self.0.shared.write()?;
        // All changes are in one group, and a crash never splits a group.
        for ((tree, change), entry) in changes.iter().zip(entries.iter().copied().chain(iter::repeat(None))) {
            view.add(tree, *change, entry);
        }
        let is_full = view.group.len() >= GROUP_SIZE_MAX;
        drop(view);
        if is_full { self.0.sync_now() } else { Ok(()) }
    }

    fn get(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.0.shared.database.check()?;
        let view = self.0.shared.read()?;
        for layer in view.layers(tree) {
            if let Some(value) = layer.items.get(key) {
                return Ok(value.as_ref().map(Value::bytes));
            }
            if layer.removed.holds(key) {
                return Ok(None);
            }
        }
        self.0.shared.database.get(tree, key)
    }

    fn range(
        &self,
        tree: &str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.0.shared.database.check()?;
        if to.is_some_and(|to| to <= from) {
            return Ok(Vec::new());
        }
        let view = self.0.shared.read()?;
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut layers, mut above) = (Vec::with_capacity(3), Vec::with_capacity(2));
        for known in view.layers(tree) {
            let open = move |from: &[u8]| {
                // A removed range may extend beyond `to`.
                let from = to.map_or(from, |to| from.min(to));
                let items = known.items.range::<[u8], _>((Bound::Included(from), end));
                let items = items
                    .map(|(key, value)| Ok((Bytes::copy_from_slice(key), value.as_ref().map(Value::bytes))));
                Ok(Box::new(items) as Items<'_>)
            };
            layers.push(Layer::new(above.clone(), from, open)?);
            above.push(known);
        }
        let open = |from: &[u8]| {
            let from = to.map_or(from, |to| from.min(to));
            let saved = self.0.shared.database.range(tree, from, to)?;
            Ok(Box::new(saved.map(|pair| pair.map(|(key, value)| (key, Some(value))))) as Items<'_>)
        };
        layers.push(Layer::new(above, from, open)?);
        let mut found = Vec::new();
        while found.len() < limit {
            // If several layers have the least key, the first one of them is the newest and determines the
            // value.
            let full = (0..layers.len()).filter(|layer| layers[*layer].next.is_some());
            let Some(least) = full.min_by_key(|layer| layers[*layer].key()) else { break };
            let Some((key, value)) = layers[least].next.take() else { break };
            layers[least].step()?;
            for older in layers[least + 1..].iter_mut().filter(|older| older.key() == Some(&key)) {
                older.step()?;
            }
            found.extend(value.map(|value| (key, value)));
        }
        Ok(found)
    }

    fn trees(&self) -> io::Result<Vec<String>> {
        let names = {
            // Under the lock, no tree moves from memory to the database between the two.
            let view = self.0.shared.read()?;
            let memories = [Some(&view.active), view.saving.as_deref()].into_iter().flatten();
            let mut names = self.0.shared.database.names()?;
            names.extend(memories.flat_map(|memory| memory.trees.keys().cloned()));
            names
        };
        let mut full = Vec::new();
        for name in names {
            if !self.range(&name, &[], None, 1)?.is_empty() {
                full.push(name);
            }
        }
        Ok(full)
    }

    fn sync(&self) -> BoxFuture<io::Result<()>> {
        let inner = Arc::clone(&self.0);
        // Only the writer polls this, on a separate thread that may block.
        Box::pin(async move { inner.sync_now() })
    }

    fn finish_sync(&self) -> io::Result<()> {
        let synced = self.0.writer()?.mark.sync();
        synced.map_err(|error| self.0.shared.database.fail(error))
    }

    fn pack(&self, tree: &str, first: u8) {
        self.0.shared.database.pack(tree, Packing { first, keeps_values: false });
    }

    fn keep_values(&self, tree: &str, first: u8) {
        // The indexes of log entries begin with zeros.
        for (tree, first) in [(tree, first), (LOG_TREE, 0), (LOG_PIECES_TREE, 0)] {
            self.0.shared.database.pack(tree, Packing { first, keeps_values: true });
        }
    }

    fn reclaim(&self) {
        self.0.shared.counts_rows.store(true, Ordering::Relaxed);
        self.0.shared.database.give_back_space();
        self.0.shared.is_save_due.store(true, Ordering::Relaxed);
    }

    fn spare(&self) -> u64 {
        let Ok(view) = self.0.shared.read() else { return 0 };
        let unsaved_size = view.unsaved_size();
        drop(view);
        self.0.shared.database.spare(unsaved_size)
    }

    fn growth(&self) -> u64 {
        let Ok(view) = self.0.shared.read() else { return 0 };
        let unsaved_size = view.unsaved_size();
        drop(view);
        self.0.shared.database.growth(unsaved_size)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::PathBuf;

    use super::super::journal_files::{self, Kind};
    use super::super::limits::SEGMENT_SIZE;
    use super::super::lock::Lock;
    use super::*;
    use crate::disk::PIECE_SIZE_MAX;

    fn open(folder: &Path, journal_size: u64) -> JournaledStore {
        let lock = Lock::take(folder).unwrap();
        let database = Database::open(&folder.join("sled"), lock).unwrap();
        JournaledStore::open(database, folder, journal_size).unwrap()
    }

    /// Writes only while there is spare space, as a node does on a full disk.
    #[test]
    fn new_rows_take_the_space_of_removed_ones() {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), 4 << 20);
        let file_size = || folder.path().join("sled/db").metadata().unwrap().len();
        let value = Bytes::from(vec![1; PIECE_SIZE_MAX]);
        let write = |number: u32| {
            store.write(&[("rows", StoreChange::Insert(&number.to_be_bytes(), &value))]).unwrap();
            if number.is_multiple_of(16) {
                store.0.sync_now().unwrap();
            }
        };
        let reclaim = || {
            store.reclaim();
            store.0.sync_now().unwrap();
            store.0.writer.lock().unwrap().saver.finish().unwrap();
            while store.0.shared.database.count_rows().unwrap() {}
        };
        (0..2_500).for_each(write);
        assert_eq!(store.spare(), 0, "nobody asked for it");
        reclaim();
        // The size of the file also depends on when sled's threads run. It grows by whole segments.
        assert!(store.spare() < SEGMENT_SIZE as u64, "nearly all of it is needed");

        store.remove_range("rows", &300u32.to_be_bytes(), None).unwrap();
        reclaim();
        let (size, spare) = (file_size(), store.spare());
        let written = (2_500..).take_while(|_| store.spare() > 0).inspect(|number| write(*number)).count();
        assert!(written * PIECE_SIZE_MAX > SEGMENT_SIZE, "{written} rows, {spare} bytes were spare");
        assert!(file_size() <= size + (16 << 20), "it grew from {size} to {} bytes", file_size());
    }

    /// The power fails while the database saves a full file, and again before the next process has done it.
    #[test]
    fn changes_that_a_process_did_not_save_are_loaded_at_once_and_saved_later() {
        let folder = tempfile::tempdir().unwrap();
        let write = |store: &JournaledStore, number: u8| {
            store.insert("rows", &[number], &[number; 1_000]).unwrap();
            store.0.sync_now().unwrap();
        };
        // The first file is full after 15 groups.
        let store = open(folder.path(), 64 << 10);
        (0..20).for_each(|number| write(&store, number));
        drop(store);
        std::fs::remove_dir_all(folder.path().join("sled")).unwrap();
        let saved = |store: &JournaledStore| store.0.shared.database.saved_record().unwrap().0;
        for number in 20..23 {
            let store = open(folder.path(), 64 << 10);
            store.0.writer.lock().unwrap().frozen.as_mut().unwrap().due += Duration::from_secs(3_600);
            write(&store, number);
            assert_eq!(saved(&store), 0);
            assert_eq!(store.range("rows", &[], None, 100).unwrap().len(), usize::from(number) + 1);
        }
        let store = open(folder.path(), 64 << 10);
        store.0.writer.lock().unwrap().frozen.as_mut().unwrap().due = Instant::now();
        write(&store, 23);
        store.0.writer.lock().unwrap().saver.finish().unwrap();
        assert_eq!(saved(&store), 15);
        assert_eq!(store.range("rows", &[], None, 100).unwrap().len(), 24);
    }

    /// A forced save waits for the one before it. Another thread writes in the meantime, and its sync comes next.
    #[test]
    fn a_write_during_a_forced_save_is_in_the_journal_after_the_next_sync() {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), 64 << 10);
        let shared = &store.0.shared;
        store.insert("rows", b"key", b"value").unwrap();
        store.reclaim();
        thread::scope(|scope| {
            let held = shared.database.hold_saves();
            store.0.sync_now().unwrap();
            store.reclaim();
            let forced = scope.spawn(|| store.0.sync_now());
            while shared.is_save_due.load(Ordering::Relaxed) {
                thread::yield_now();
            }
            store.insert("rows", b"vote", b"written in between").unwrap();
            drop(held);
            forced.join().unwrap().unwrap();
        });
        store.0.sync_now().unwrap();
        let journal = ["JOURNAL.0", "JOURNAL.1"].map(|name| std::fs::read(folder.path().join(name)).unwrap());
        let value = b"written in between";
        assert!(journal.iter().any(|file| file.windows(value.len()).any(|bytes| bytes == value)));
    }

    #[test]
    fn a_mark_that_cannot_be_synced_fails_the_store_after_the_answer() {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), 64 << 10);
        store.0.writer.lock().unwrap().mark.fail_syncs();
        store.insert("rows", b"key", b"value").unwrap();
        store.0.sync_now().unwrap();
        assert!(store.finish_sync().is_err());
        assert!(store.0.sync_now().is_err() && store.get("rows", b"key").is_err());
    }

    /// A save that goes back would be an error of this program.
    #[test]
    fn a_store_whose_saving_thread_panics_fails_with_the_reason() {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), 64 << 10);
        store.insert("rows", b"key", b"value").unwrap();
        store.reclaim();
        store.0.sync_now().unwrap();
        {
            let saver = &mut store.0.writer.lock().unwrap().saver;
            saver.finish().unwrap();
            let work = Work { memory: Arc::default(), number: 0, active: 0, file_size: 64 << 10 };
            saver.work.as_ref().unwrap().send(work).unwrap();
            assert!(saver.done.recv().is_err(), "the thread has ended");
        }
        let error = store.get("rows", b"key").unwrap_err().to_string();
        assert!(error.ends_with("panicked: group 0 is saved after group 1"), "{error}");
    }

    /// The number of the last save is marked before the first items share a row, and stays so.
    #[test]
    fn earlier_programs_refuse_a_database_in_which_items_share_rows() {
        let folder = tempfile::tempdir().unwrap();
        let mut marked = Vec::new();
        for start in 0..4u8 {
            let store = open(folder.path(), 64 << 10);
            if start == 1 {
                store.pack("rows", start);
            }
            if start == 2 {
                store.keep_values("rows", start);
            }
            store.insert("rows", &[start], b"value").unwrap();
            store.reclaim();
            store.0.sync_now().unwrap();
            store.0.writer.lock().unwrap().saver.finish().unwrap();
            marked.push(store.0.shared.database.saved_record().unwrap());
        }
        let number = |start: usize| marked[start].0;
        assert!(0 < number(0) && (1..4).all(|start| number(start - 1) < number(start)), "{marked:?}");
        let formats: Vec<Format> = marked.iter().map(|(_, format)| *format).collect();
        assert_eq!(formats, [Format::Rows, Format::Packs, Format::Values, Format::Values]);
    }

    /// Every fiftieth value stays, and would keep its file.
    #[test]
    fn files_of_the_journal_keep_values_as_long_as_there_are_enough() {
        let folder = tempfile::tempdir().unwrap();
        let value = |number: u32| number.to_be_bytes().repeat(250);
        let key = |number: u32| [&[1], &number.to_be_bytes()[..]].concat();
        let expected: Vec<u32> = (0..5_900).step_by(50).chain(5_900..6_000).collect();
        let mut store = open(folder.path(), 64 << 10);
        for number in 0..6_000 {
            store.keep_values("rows", 1);
            let entry = [&value(number)[..], b"end"].concat();
            store.insert(LOG_TREE, &u64::from(number).to_be_bytes(), &entry).unwrap();
            store.0.sync_now().unwrap();
            let row = Bytes::from([b"head", &value(number)[..]].concat());
            let source = Some(LogSource { index: number.into(), piece: None });
            store.write_from_log(&[("rows", StoreChange::Insert(&key(number), &row))], &[source]).unwrap();
            store.remove_range(LOG_TREE, &[], Some(&u64::from(number).to_be_bytes())).unwrap();
            if let Some(old) = number.checked_sub(100).filter(|old| old % 50 > 0) {
                store.remove("rows", &key(old)).unwrap();
            }
            if number % 2_000 == 1_999 {
                store.0.sync_now().unwrap();
                drop(store);
                store = open(folder.path(), 64 << 10);
            }
        }
        store.reclaim();
        store.0.sync_now().unwrap();
        store.0.writer.lock().unwrap().saver.finish().unwrap();
        let rows = store.range("rows", &[], None, usize::MAX).unwrap();
        assert_eq!(
            rows.iter().map(|(key, _)| key.to_vec()).collect::<Vec<_>>(),
            expected.iter().map(|number| key(*number)).collect::<Vec<_>>()
        );
        assert!(rows.iter().zip(&expected).all(|((_, row), number)| row[4..] == value(*number)));
        let journal = store.0.shared.database.journal();
        let size = journal.sizes().unwrap().values().sum::<u64>();
        assert!(!journal.numbers(Kind::Values).is_empty(), "values were moved");
        assert!(size < 1 << 20, "{size} bytes for {} values of 1 kB", rows.len());
        assert!(store.0.shared.database.rows_size() < 100_000, "the database has the values");
    }

    /// The state follows the log, so a file can become full between an entry and its row.
    #[test]
    fn a_value_whose_entry_is_in_the_file_before_is_written_once() {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), 64 << 10);
        let next_file = |store: &JournaledStore| {
            store.keep_values("rows", 1);
            store.reclaim();
            store.0.sync_now().unwrap();
        };
        // The second save finds that programs which do not know references refuse the database.
        for _ in 0..2 {
            store.insert("rows", &[0], b"value").unwrap();
            next_file(&store);
            store.0.writer.lock().unwrap().saver.finish().unwrap();
        }
        let value: Bytes = (0..2_000u16).flat_map(u16::to_be_bytes).collect();
        store.insert(LOG_TREE, &7u64.to_be_bytes(), &value).unwrap();
        let held = store.0.shared.database.hold_saves();
        next_file(&store);
        let source = Some(LogSource { index: 7, piece: None });
        store.write_from_log(&[("rows", StoreChange::Insert(&[1], &value))], &[source]).unwrap();
        store.remove_range(LOG_TREE, &[], None).unwrap();
        store.0.sync_now().unwrap();
        let files = journal_files::paths(folder.path()).unwrap();
        let found = |path: &PathBuf| {
            std::fs::read(path).unwrap().windows(value.len()).filter(|bytes| *bytes == value).count()
        };
        assert_eq!(files.iter().map(found).sum::<usize>(), 1);
        // The save removes files.
        drop(held);
        drop(store);

        let store = open(folder.path(), 64 << 10);
        for number in 0..10 {
            assert_eq!(store.get("rows", &[1]).unwrap().as_deref(), Some(&value[..]), "after {number} files");
            store.insert("rows", &[2], &[number; PIECE_SIZE_MAX]).unwrap();
            next_file(&store);
        }
    }

    /// A save that began with the full file would take the entries out of memory before their rows are written.
    #[test]
    fn a_full_file_is_saved_when_the_state_has_passed_its_entries() {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), 64 << 10);
        store.keep_values("rows", 1);
        store.insert("rows", &[0], b"value").unwrap();
        store.reclaim();
        store.0.sync_now().unwrap();
        let value = Bytes::from(vec![7; PIECE_SIZE_MAX]);
        // The third entry fills the file.
        for index in 0..4u64 {
            store.insert(LOG_TREE, &index.to_be_bytes(), &value).unwrap();
            store.0.sync_now().unwrap();
            store.0.writer.lock().unwrap().frozen.iter_mut().for_each(|it| it.due += FROZEN_TIME_MAX * 1_000);
        }
        let waits = [2, 3].map(|index| {
            let source = Some(LogSource { index, piece: None });
            store
                .write_from_log(&[("rows", StoreChange::Insert(&[1, index as u8], &value))], &[source])
                .unwrap();
            assert!(store.0.shared.read().unwrap().group.len() < 100, "the value is written again");
            store.0.sync_now().unwrap();
            store.0.writer.lock().unwrap().frozen.is_some()
        });
        assert_eq!(waits, [true, false]);
    }

    /// One client with small values fills a page with each of them.
    #[test]
    fn few_values_keep_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), 64 << 10);
        store.remove_range(LOG_TREE, &[], None).unwrap();
        for number in 0..300u32 {
            store.keep_values("rows", 1);
            store.insert("rows", &[&[1], &number.to_be_bytes()[..]].concat(), &[1; 300]).unwrap();
            store.0.sync_now().unwrap();
        }
        store.0.writer.lock().unwrap().saver.finish().unwrap();
        assert_eq!(store.0.shared.database.journal().numbers(Kind::Groups).len(), 2);
        assert_eq!(store.range("rows", &[], None, usize::MAX).unwrap().len(), 300);
    }

    /// A journal file is full after about 15 rows.
    #[test]
    fn removals_reach_the_database_together() {
        let folder = tempfile::tempdir().unwrap();
        let store = open(folder.path(), 64 << 10);
        let saved = |store: &JournaledStore| {
            store.0.writer.lock().unwrap().saver.finish().unwrap();
            store.0.shared.database.range("rows", &[], None).unwrap().count()
        };
        let kept = |store: &JournaledStore| store.range("rows", &[], None, usize::MAX).unwrap().len();
        let mut counts = BTreeSet::new();
        for number in 0..600u32 {
            store.insert("rows", &number.to_be_bytes(), &[1; 1_000]).unwrap();
            if let Some(old) = number.checked_sub(100) {
                store.remove("rows", &old.to_be_bytes()).unwrap();
            }
            store.0.sync_now().unwrap();
            if number >= 200 {
                assert_eq!(kept(&store), 100);
                counts.insert(saved(&store));
            }
        }
        let (least, most) = (counts.first().copied(), counts.last().copied());
        assert!(least == Some(100) && most > Some(130) && most < Some(160), "{counts:?}");
        drop(store);

        let store = open(folder.path(), 64 << 10);
        assert_eq!(kept(&store), 100);
        store.reclaim();
        store.0.sync_now().unwrap();
        assert_eq!((kept(&store), saved(&store)), (100, 100));
    }

    /// A sync of a page that was never written takes much longer.
    #[test]
    fn small_groups_write_the_pages_behind_them_within_their_file() {
        const KIB: usize = 1024;
        for (file_size, row_count, zeros_end) in [(1_024, 1, 264), (100, 1, 100), (1_024, 40, 0)] {
            let folder = tempfile::tempdir().unwrap();
            let store = open(folder.path(), (file_size * KIB) as u64);
            let path = folder.path().join("JOURNAL.0");
            let mut content = std::fs::read(&path).unwrap();
            content[64 * KIB..].fill(0xff);
            std::fs::write(&path, content).unwrap();
            (0..row_count).for_each(|row| store.insert("rows", &[row], &[1; KIB]).unwrap());
            store.0.sync_now().unwrap();
            let content = std::fs::read(&path).unwrap();
            let untouched = content.iter().rev().take_while(|byte| **byte == 0xff).count();
            assert_eq!((content.len(), untouched), (file_size * KIB, (file_size - zeros_end.max(64)) * KIB));
        }
    }
}
