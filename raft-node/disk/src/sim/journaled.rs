//! The store of a real disk on simulated parts: its journal, packs and cleaner run unchanged, on simulated
//! files, with an ordered map in sled's place. Its files are tiny, so it rotates, saves and cleans all the
//! time.

mod db;
mod folder;
mod medium;
mod scheduler;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::FutureExt;
use parking_lot::Mutex;
use rpc_core::random::SeededRandom;

use self::medium::{Fault, Medium, Process};
use self::scheduler::SimScheduler;
use super::files::FilesState;
use super::store::TreeMap;
use crate::{Store, real};

/// Sizes of a page in bytes: one sector, so that small values fill their files, or that of a real disk.
const PAGE_SIZES: [u64; 3] = [512, 512, 4_096];
/// Sizes of a journal file in pages. The first one is its head.
const FILE_PAGES: [u64; 3] = [4, 8, 32];
/// Number of steps within which a crash interrupts a sync, or a save. Most have fewer.
const SYNC_STEPS: u64 = 8;
const SAVE_STEPS: u64 = 40;
/// Number of files that the bound allows for outdated data and spares, and for what is not saved yet.
const IDLE_FILES_MAX: u64 = 8;
const UNSAVED_FILES_MAX: u64 = 4;

/// Journal files and database of one node. They outlive its processes.
pub(super) struct JournaledDisk {
    medium: Arc<Mutex<Medium>>,
    /// Size in bytes at which a journal file is full.
    file_size: u64,
    /// Store of the last process, until a crash.
    opened: Option<Opened>,
}

/// Store of one process. Its syncs take no time, and its saves wait until the scheduler runs them.
#[derive(Clone)]
pub(super) struct Opened {
    pub(super) store: Arc<dyn Store>,
    pub(super) scheduler: Arc<SimScheduler>,
}

impl Opened {
    pub(super) fn sync(&self) -> io::Result<()> {
        self.store.sync().now_or_never().expect("the sync of a real store blocks its thread")
    }

    /// Returns all items.
    fn read_all(&self) -> io::Result<TreeMap> {
        let mut trees = TreeMap::new();
        for name in self.store.trees()? {
            let items = self.store.range(&name, &[], None, usize::MAX)?;
            trees.insert(name, items.into_iter().collect());
        }
        Ok(trees)
    }
}

impl JournaledDisk {
    /// Creates an empty disk. `random` determines its sizes and the effects of crashes.
    pub(super) fn new(mut random: SeededRandom) -> Self {
        let page_size = PAGE_SIZES[random.below(PAGE_SIZES.len() as u64) as usize];
        let file_size = page_size * FILE_PAGES[random.below(FILE_PAGES.len() as u64) as usize];
        Self { medium: Arc::new(Mutex::new(Medium::new(random, page_size))), file_size, opened: None }
    }

    /// Ends the last process, and opens the store for a new one.
    pub(super) fn open(&mut self) -> io::Result<Opened> {
        self.end_process();
        let process = Process::new(&self.medium);
        let scheduler = Arc::new(SimScheduler::default());
        let db = Box::new(process.clone());
        let store = real::open_store(db, Arc::new(process), scheduler.clone(), self.file_size)?;
        Ok(self.opened.insert(Opened { store, scheduler }).clone())
    }

    /// Cuts the power. Syncs and saves take no time here, so one of them may run first, and is interrupted.
    pub(super) fn crash(&mut self) {
        if let Some(opened) = &self.opened {
            let choice = self.medium.lock().random.below(3);
            match choice {
                0 => self.interrupt(SYNC_STEPS, || drop(opened.sync())),
                1 => self.interrupt(SAVE_STEPS, || opened.scheduler.run_job()),
                _ => {}
            }
        }
        self.end_process();
        self.medium.lock().lose_power();
    }

    /// Runs `work`, and stops the process after fewer than `steps_max` steps.
    fn interrupt(&self, steps_max: u64, work: impl FnOnce()) {
        let mut medium = self.medium.lock();
        let last = medium.random.below(steps_max);
        let count = AtomicU64::new(0);
        medium.trigger =
            Some(Arc::new(move |_| (count.fetch_add(1, Ordering::Relaxed) == last).then_some(Fault::Stop)));
        drop(medium);
        work();
        self.medium.lock().trigger = None;
    }

    fn end_process(&mut self) {
        // This comes first, because a store that is dropped finishes its save.
        self.medium.lock().end_process();
        self.opened = None;
    }

    /// Loses everything.
    pub(super) fn wipe(&mut self) {
        self.end_process();
        let random = self.medium.lock().random.fork();
        *self = Self::new(random);
    }

    /// Returns another disk with the same contents, all of them durable.
    pub(super) fn copy(&self) -> Self {
        let medium = Arc::new(Mutex::new(self.medium.lock().copy()));
        Self { medium, file_size: self.file_size, opened: None }
    }

    /// Lets `change` reach the files behind the back of the store.
    pub(super) fn change_files(&self, change: impl FnOnce(&mut FilesState)) {
        change(&mut self.medium.lock().files);
    }

    /// Lets `change` replace values, and makes the new ones durable.
    pub(super) fn change_values(&mut self, change: impl FnOnce(&mut TreeMap)) -> io::Result<()> {
        let opened = self.open()?;
        let before = opened.read_all()?;
        let mut after = before.clone();
        change(&mut after);
        for (name, items) in &after {
            for (key, value) in items.iter().filter(|(key, value)| before[name][*key] != **value) {
                opened.store.insert(name, key, value)?;
            }
        }
        opened.sync()
    }

    /// Checks the bound of the journal (`STORAGE.md`) for values of `live_size` bytes.
    ///
    /// # Panics
    /// If the files exceed it.
    pub(super) fn assert_bound(&self, live_size: u64) {
        let medium = self.medium.lock();
        // A group here can be many times as large as a file should be.
        let sizes = medium.files.names.values().map(|file| medium.files.contents[file].bytes.len() as u64);
        let largest = sizes.fold(self.file_size, u64::max);
        let size_max = 2 * live_size + IDLE_FILES_MAX * self.file_size + UNSAVED_FILES_MAX * largest;
        let size = medium.used();
        assert!(
            size <= size_max,
            "the journal has {size} bytes for values of {live_size}, and may have {size_max}"
        );
    }

    /// Returns the number of operations on the files and the database so far.
    pub(super) fn step_count(&self) -> u64 {
        self.medium.lock().step_count
    }
}
