//! Moves changes down the layers: each sync appends a group to the journal, a full file freezes its changes,
//! and a thread saves them to the database while new ones go to the next file.
//!
//! Thus the disk receives one short write and one sync per group. sled, whose flushes wake all of its
//! threads, receives each key once per journal file, however often it changed. Removals of single items are
//! carried over until there are many: they are written again at the beginning of the next file. Then the
//! database changes each of its pages once instead of several times.

use std::io;
use std::mem;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rpc_core::runtime::panic_message;

use super::group::Group;
use super::layers::Layers;
use crate::plant;
use crate::real::database::reclaiming::{Footprint, Goal};
use crate::real::journal::Journal;
use crate::real::journal::journal_files::Kind;
use crate::real::journal::mark::Mark;
use crate::real::rows::memory::Memory;
use crate::real::rows::table::Format;
use crate::real::system::seams::{Job, Scheduler};

/// Maximum time for which frozen changes wait for their save. After a power cut of all nodes, they elect a
/// leader in this time, and need the processor and the disk for that.
pub(super) const FROZEN_TIME_MAX: Duration = Duration::from_secs(2);
/// Number of filled files after which the removals that wait are saved.
const REMOVALS_PERIOD: u32 = 4;
/// Maximum memory in bytes that an unused group buffer keeps.
const BUFFER_SIZE_MAX: usize = 256 * 1024;

/// State of the syncs. Changes that the database lacks are in one place besides the active file: `frozen`, or
/// the `saver`.
pub(super) struct Syncer {
    layers: Arc<Layers>,
    scheduler: Arc<dyn Scheduler>,
    pub(super) journal: Journal,
    pub(super) mark: Mark,
    /// Empty buffer for the next group.
    spare: Vec<u8>,
    pub(super) frozen: Option<Frozen>,
    saver: Option<Saver>,
    /// Number of files that were filled.
    filled: u32,
    /// The disk was short of space, so the rows of the database are counted between saves.
    counts_rows: bool,
}

/// Reason for a save. Each one does what those before it do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// A journal file is full.
    FullFile,
    /// No removal waits any longer, and files without values are given back.
    Removals,
    /// Values are moved, so that the space between them is given back too.
    Reclaim,
}

/// Changes of a full journal file, whose save has not begun.
pub(super) struct Frozen {
    pub(super) memory: Arc<Memory>,
    /// Number of their last group.
    pub(super) number: u64,
    /// Index of their last log entry. The state follows the log, and can refer only to entries in memory. So
    /// the save waits until a value has come from a later one.
    pub(super) last_entry: Option<u64>,
    /// Time from which on the save waits no longer. A full file ends the wait, too.
    pub(super) due: Duration,
}

/// Thread of the last save.
struct Saver {
    /// Waits for its end.
    join: Job,
    /// Cleared to end the work that the thread does after the save.
    may_continue: Arc<AtomicBool>,
}

impl Frozen {
    /// Returns whether the save need not wait any longer. A value has come from the entry `last_source`.
    fn is_due(&self, last_source: u64, now: Duration) -> bool {
        self.last_entry.is_none_or(|last_entry| last_entry < last_source) || self.due <= now
    }
}

impl Syncer {
    pub(super) fn new(
        layers: Arc<Layers>,
        scheduler: Arc<dyn Scheduler>,
        journal: Journal,
        mark: Mark,
        frozen: Option<Frozen>,
    ) -> Self {
        Self {
            layers,
            scheduler,
            journal,
            mark,
            spare: Vec::new(),
            frozen,
            saver: None,
            filled: 0,
            counts_rows: false,
        }
    }

    /// Makes all changes durable.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        // Other threads write until the group is taken, so this length only says how much is there at least.
        let unsaved = self.layers.read()?;
        let is_full = self.journal.is_filled_by(unsaved.group.bytes.len());
        let last_source = unsaved.last_source;
        drop(unsaved);
        if is_full && self.frozen.is_none() {
            return self.change_file(Purpose::FullFile);
        }
        // While frozen changes wait, the active file may exceed its size.
        self.append()?;
        if self
            .frozen
            .as_ref()
            .is_some_and(|frozen| is_full || frozen.is_due(last_source, self.scheduler.now()))
        {
            self.save_frozen(Purpose::FullFile)?;
        }
        Ok(())
    }

    /// Tests the disk with a write that changes nothing.
    pub(super) fn probe(&mut self) -> io::Result<()> {
        self.mark.probe(self.journal.number)
    }

    /// As [`Syncer::sync`], and begins a save of all changes, although the active file is not full.
    pub(super) fn save_early(&mut self, purpose: Purpose) -> io::Result<()> {
        self.counts_rows |= purpose == Purpose::Reclaim;
        self.append()?;
        // Only one file can be frozen, so the one before is saved first.
        self.save_frozen(Purpose::FullFile)?;
        self.change_file(purpose)?;
        // No save is running that could clear this. The next one does when its work is done.
        self.layers.database.value_space.lock().is_reclaiming = true;
        self.save_frozen(purpose)
    }

    /// Begins the save of the frozen changes, if there are any.
    fn save_frozen(&mut self, purpose: Purpose) -> io::Result<()> {
        let Some(frozen) = self.frozen.take() else { return Ok(()) };
        if frozen.memory.are_removals_carried {
            // After this save, only the active file has them. If damage there counted as a torn end, their items would be back.
            self.mark.sync_now()?;
        }
        self.save(frozen, purpose)
    }

    /// Writes the group to the active file. Removals that were carried over are durable then, so frozen
    /// changes can be saved.
    fn append(&mut self) -> io::Result<()> {
        let mut unsaved = self.layers.write()?;
        let begin = self.journal.position_after(unsaved.group.bytes.len());
        let group = mem::replace(&mut unsaved.group, Group { bytes: mem::take(&mut self.spare), begin });
        drop(unsaved);
        self.write(group)
    }

    /// Writes the group as the last one of the active file, and freezes the changes of that file.
    fn change_file(&mut self, purpose: Purpose) -> io::Result<()> {
        let is_forgotten = plant::GROUP_FORGOTTEN.is_planted() && self.layers.read()?.group.bytes.is_empty();
        assert!(self.frozen.is_none(), "the file before is not saved");
        // Only a finished save tells which files are unused.
        self.wait();
        let database = &self.layers.database;
        let needed = self.layers.read()?.needed_files();
        let unused = database.unused_files(Kind::Groups, &needed);
        let next = self.journal.next_file(unused.first().copied())?;
        self.filled += 1;
        // Removed items take space until their removal is saved.
        let removals_wait = purpose == Purpose::FullFile && !self.filled.is_multiple_of(REMOVALS_PERIOD);
        let carried_size_max = if removals_wait { database.journal.file_size as usize / 2 } else { 0 };

        // Under one lock, so that each change is either frozen and in this file, or neither.
        let mut unsaved = self.layers.write()?;
        let empty = Group { bytes: mem::take(&mut self.spare), begin: next.begin() };
        let group = mem::replace(&mut unsaved.group, empty);
        let memory = unsaved.freeze(carried_size_max);
        let last_entry = memory.last_entry().filter(|_| unsaved.can_refer);
        drop(unsaved);
        if !is_forgotten {
            self.write(group)?;
        }
        let due = self.scheduler.now() + FROZEN_TIME_MAX;
        self.frozen = Some(Frozen { memory, number: self.journal.number, last_entry, due });
        self.journal.rotate(next, purpose > Purpose::FullFile)
    }

    fn write(&mut self, Group { mut bytes, begin }: Group) -> io::Result<()> {
        assert_eq!(begin, self.journal.position_after(0), "the extents of the group would be wrong");
        if !bytes.is_empty() {
            self.journal.append(&mut bytes)?;
            self.mark.advance(self.journal.number)?;
        }
        bytes.clear();
        bytes.shrink_to(BUFFER_SIZE_MAX);
        self.spare = bytes;
        Ok(())
    }

    /// Begins a save. If it fails, the next call of the store fails with the reason, so the node stops.
    pub(super) fn save(&mut self, Frozen { memory, number, .. }: Frozen, purpose: Purpose) -> io::Result<()> {
        assert!(self.saver.is_none(), "group {number} is saved during another save");
        let layers = Arc::clone(&self.layers);
        let may_continue = Arc::new(AtomicBool::new(true));
        let goes_on = Arc::clone(&may_continue);
        let counts_rows = self.counts_rows;
        let join = self.scheduler.spawn(Box::new(move || {
            let work = || {
                let size_before = layers.database.footprint()?.size;
                save(&layers, memory, number, purpose)?;
                keep_bound(&layers, size_before, purpose, &goes_on)?;
                if purpose == Purpose::Reclaim {
                    layers.database.plan_reclaiming(Goal::Defragment)?;
                }
                // At least one step follows each save, so that the plan also ends on a busy node.
                while reclaim_next(&layers, Goal::Defragment, false)? && goes_on.load(Ordering::Relaxed) {}
                layers.database.measure()?;
                while counts_rows && goes_on.load(Ordering::Relaxed) && layers.database.count_rows()? {}
                Ok(())
            };
            let done = panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
                Err(io::Error::other(format!(
                    "the thread of the database panicked: {}",
                    panic_message(&*panic)
                )))
            });
            if let Err(error) = done {
                layers.database.engine.fail(error);
            }
        }))?;
        self.saver = Some(Saver { join, may_continue });
        Ok(())
    }

    /// Waits for the save in progress, if any.
    pub(super) fn wait(&mut self) {
        if let Some(Saver { join, may_continue }) = self.saver.take() {
            may_continue.store(false, Ordering::Relaxed);
            join();
        }
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        self.wait();
    }
}

/// Saves frozen changes, which end with group `number`. Their memory is freed here, not on a thread that
/// waits for a sync.
fn save(layers: &Layers, memory: Arc<Memory>, number: u64, purpose: Purpose) -> io::Result<()> {
    layers.database.renew_if_damaged()?;
    // A reader from before the changes were frozen may be asking the database for one of their keys.
    layers.readers.wait_for_earlier();
    let format = layers.database.save(&memory, number)?;
    let mut unsaved = layers.write()?;
    unsaved.frozen = None;
    unsaved.can_refer = format == Format::Values;
    let needed = unsaved.needed_files();
    drop(unsaved);
    // Readers may know the places that values had before the save.
    layers.readers.wait_for_earlier();
    layers.database.remove_unused_files(&needed, purpose == Purpose::FullFile)
}

/// Empties files after a save until the journal is within its bound. It had `size_before` bytes before that save.
///
/// After a large delete that can take long, so the next save need not wait for all of it. But it waits until the journal is
/// smaller than before. Thus writes slow down if they are faster than the cleaner, and cannot outgrow it.
fn keep_bound(
    layers: &Layers,
    size_before: u64,
    purpose: Purpose,
    may_continue: &AtomicBool,
) -> io::Result<()> {
    let database = &layers.database;
    let mut is_plan_new = false;
    loop {
        let Footprint { size, size_max } = database.footprint()?;
        let has_shrunk = size + database.journal.file_size <= size_before;
        let is_interrupted = has_shrunk && !may_continue.load(Ordering::Relaxed);
        if size <= size_max || is_interrupted || plant::JOURNAL_NOT_CLEANED.is_planted() {
            return Ok(());
        }

        // Planning reads all packs, so a plan serves as many saves as it can.
        if !reclaim_next(layers, Goal::Bound, purpose == Purpose::FullFile)? {
            if is_plan_new {
                // The disk has no space for the values.
                return Ok(());
            }
            database.plan_reclaiming(Goal::Bound)?;
            is_plan_new = true;
        }
    }
}

/// Empties the next files that are planned, and removes them. Returns false if there were none.
fn reclaim_next(layers: &Layers, goal: Goal, keeps_spares: bool) -> io::Result<bool> {
    if !layers.database.reclaim_next(goal)? {
        return Ok(false);
    }
    // Readers may know the old places of the values.
    layers.readers.wait_for_earlier();
    let needed = layers.read()?.needed_files();
    layers.database.remove_unused_files(&needed, keeps_spares)?;
    Ok(true)
}
