//! Simulated disk. It outlives the crashes of its node, and then contains one of the states that a real disk
//! could have.
//!
//! Its store is either a map that does its worst within the promises of [`Store`], or the store of a real disk
//! on simulated files.

mod files;
mod handle;
mod journaled;
mod journaled_handle;
mod rot;
mod store;
#[cfg(test)]
mod tests;
mod unsynced;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::random::SeededRandom;
use rpc_core::runtime::Runtime;

use self::files::FilesState;
use self::handle::Handle;
use self::journaled::JournaledDisk;
use self::journaled_handle::JournaledHandle;
use self::store::{StoreState, TreeMap};
pub use super::cut_point::CutPoint;
use super::{Disk, Files, Space, Store};

/// Settings of a simulated disk.
#[derive(Clone, Copy, Debug)]
pub struct SimDiskOptions {
    /// Minimum duration of a sync.
    pub sync_time_min: Duration,
    /// Maximum duration of a sync.
    pub sync_time_max: Duration,
}

impl Default for SimDiskOptions {
    /// 0.1 to 1 ms, as a disk with a fast cache.
    fn default() -> Self {
        Self { sync_time_min: Duration::from_micros(100), sync_time_max: Duration::from_millis(1) }
    }
}

/// Disk in a simulated world. Cheap to clone; all clones share one disk.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
}

struct State {
    options: SimDiskOptions,
    random: SeededRandom,
    /// Number of the current process of the node. Handles of earlier ones fail.
    generation: u64,
    /// Reason why every call fails. A restart clears it, as if a faulty cable had been replaced.
    poison: Option<&'static str>,
    /// Number of upcoming syncs that fail.
    failing_syncs: u32,
    /// No sync returns while this is set.
    is_stalled: bool,
    /// Number of syncs that had to wait for the end of a stall.
    stalled_count: u64,
    /// Point at which the power will fail.
    cut: Option<CutPoint>,
    /// A snapshot has replaced the state since the last sync of the store.
    switched: bool,
    /// Points at which the power has failed.
    cuts: Vec<CutPoint>,
    /// Number of calls that failed for lack of space.
    full_count: u64,
    failed_count: u64,
    /// Number of completed syncs of the store, over all processes of the node.
    sync_count: u64,
    space: Space,
    store: StoreState,
    /// If this is set, it has the items, and `store` stays empty.
    journaled: Option<JournaledDisk>,
    files: FilesState,
}

impl SimDisk {
    /// Creates an empty disk whose behaviour is determined by `random`.
    pub fn new(random: SeededRandom, options: SimDiskOptions) -> Self {
        let state = State {
            options,
            random,
            generation: 0,
            poison: None,
            failing_syncs: 0,
            is_stalled: false,
            stalled_count: 0,
            cut: None,
            switched: false,
            cuts: Vec::new(),
            full_count: 0,
            failed_count: 0,
            sync_count: 0,
            space: Space { free: DISK_SIZE, total: DISK_SIZE },
            store: StoreState::default(),
            journaled: None,
            files: FilesState::default(),
        };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// As [`SimDisk::new`], with the journal, the packs and the cleaner of a real disk. A process that ends
    /// loses its unsynced writes, and [`SimDisk::unsynced_count`] does not count them.
    pub fn with_journal(mut random: SeededRandom, options: SimDiskOptions) -> Self {
        let journaled = JournaledDisk::new(random.fork());
        let disk = Self::new(random, options);
        disk.lock().journaled = Some(journaled);
        disk
    }

    /// Returns a handle for a new process of the node, which uses `runtime`. Handles of earlier processes
    /// fail from now on.
    pub fn open(&self, runtime: &Runtime) -> Disk {
        let mut state = self.lock();
        (state.generation, state.poison) = (state.generation + 1, None);
        let handle = Handle { disk: self.clone(), generation: state.generation, runtime: runtime.clone() };
        let store: Arc<dyn Store> = match &mut state.journaled {
            Some(journaled) => Arc::new(JournaledHandle::open(handle.clone(), journaled)),
            None => Arc::new(handle.clone()),
        };
        Disk { store, files: Arc::new(handle) }
    }

    /// Returns the files, without ending the process that has the disk open.
    pub fn files(&self, runtime: &Runtime) -> Arc<dyn Files> {
        Arc::new(Handle { disk: self.clone(), generation: self.lock().generation, runtime: runtime.clone() })
    }

    /// Loses what a power failure can lose.
    pub fn crash(&self) {
        let mut state = self.lock();
        let State { random, store, journaled, files, generation, .. } = &mut *state;
        *generation += 1;
        store.crash(random);
        if let Some(journaled) = journaled {
            journaled.crash();
        }
        files.crash(random);
        state.switched = false;
    }

    /// Loses everything, like a new disk under an old name.
    pub fn wipe(&self) {
        let mut state = self.lock();
        state.generation += 1;
        state.store = StoreState::default();
        if let Some(journaled) = &mut state.journaled {
            journaled.wipe();
        }
        state.files = FilesState::default();
    }

    /// Returns another disk with the same contents, like an image of a machine's disk. There must be no
    /// operation in progress on this one.
    pub fn copy(&self) -> Self {
        let mut state = self.lock();
        let copy = Self::new(state.random.fork(), state.options);
        let mut copied = copy.lock();
        copied.store.trees.clone_from(&state.store.trees);
        copied.journaled = state.journaled.as_ref().map(JournaledDisk::copy);
        copied.files = state.files.copy();
        drop(copied);
        copy
    }

    /// Flips a bit of a stored value or of a file. The node must not be running. Each tree is as likely as
    /// all files together, since otherwise most bits would be flipped in the few largest trees.
    pub fn flip_bit(&self) {
        let mut state = self.lock();
        let State { random, store, journaled, files, .. } = &mut *state;
        match journaled {
            // If the store does not open, the node will report that.
            Some(journaled) => drop(journaled.change_values(|trees| flip_any_bit(trees, files, random))),
            None => flip_any_bit(&mut store.trees, files, random),
        }
    }

    /// Makes the next `count` syncs fail. The first one poisons the disk until the node restarts.
    pub fn fail_syncs(&self, count: u32) {
        self.lock().failing_syncs = count;
    }

    /// Makes the power fail when the node next reaches this point; `None` cancels it. The operation at that
    /// point is not performed, and every later call fails until the node restarts.
    pub fn cut_at(&self, point: Option<CutPoint>) {
        self.lock().cut = point;
    }

    /// Returns whether every call fails until the node restarts.
    pub fn is_broken(&self) -> bool {
        self.lock().poison.is_some()
    }

    /// Returns the number of syncs that failed because of [`SimDisk::fail_syncs`].
    pub fn failed_count(&self) -> u64 {
        self.lock().failed_count
    }

    /// Returns the number of power failures at one of `points`.
    pub fn cut_count(&self, points: &[CutPoint]) -> u64 {
        self.lock().cuts.iter().filter(|point| points.contains(point)).count() as u64
    }

    /// Returns how many times the free space was below the reserve when it was checked, or a sync failed for
    /// lack of space.
    pub fn full_count(&self) -> u64 {
        self.lock().full_count
    }

    /// Begins or ends a stall, during which no sync returns. It outlasts a restart of the node.
    pub fn set_stalled(&self, is_stalled: bool) {
        self.lock().is_stalled = is_stalled;
    }

    /// Returns the number of syncs that had to wait for the end of a stall.
    pub fn stalled_count(&self) -> u64 {
        self.lock().stalled_count
    }

    /// Changes the settings from now on.
    pub fn set_options(&self, options: SimDiskOptions) {
        self.lock().options = options;
    }

    /// Sets the number of free bytes. At 0, syncs fail as on a full disk.
    pub fn set_free(&self, bytes: u64) {
        self.lock().space.free = bytes.min(DISK_SIZE);
    }

    /// Returns the number of operations on the store that a crash could lose now.
    pub fn unsynced_count(&self) -> usize {
        self.lock().store.undos.operations.len()
    }

    /// Returns the number of completed syncs of the store, over all processes of the node.
    pub fn sync_count(&self) -> u64 {
        self.lock().sync_count
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Passes `point`, unless the power fails there.
    fn reach(&mut self, point: CutPoint) -> io::Result<()> {
        let is_switched = self.switched && point == CutPoint::Sync;
        let is_here = |cut: &mut CutPoint| *cut == point || is_switched && *cut == CutPoint::Switched;
        if let Some(cut) = self.cut.take_if(is_here) {
            self.cuts.push(cut);
            self.poison = Some("the power is gone (planned fault)");
            return Err(io::Error::other("the power went (planned fault)"));
        }
        self.switched |= point == CutPoint::Switch;
        Ok(())
    }
}

fn flip_any_bit(trees: &mut TreeMap, files: &mut FilesState, random: &mut SeededRandom) {
    let mut trees: Vec<_> = trees.values_mut().filter(|rows| !rows.is_empty()).collect();
    let mut files: Vec<_> = files.contents.values_mut().filter(|file| !file.bytes.is_empty()).collect();
    let places = trees.len() + usize::from(!files.is_empty());
    if places == 0 {
        return;
    }
    let place = random.below(places as u64) as usize;
    if let Some(rows) = trees.get_mut(place) {
        let row = random.below(rows.len() as u64) as usize;
        if let Some(value) = rows.values_mut().nth(row) {
            let mut bytes = value.to_vec();
            flip_bit(&mut bytes, random);
            *value = bytes.into();
        }
    } else {
        let file = random.below(files.len() as u64) as usize;
        flip_bit(&mut files[file].bytes, random);
        files[file].durable_bytes = files[file].bytes.clone();
    }
}

fn flip_bit(bytes: &mut [u8], random: &mut SeededRandom) {
    if !bytes.is_empty() {
        let bit = random.below(bytes.len() as u64 * 8);
        bytes[bit as usize / 8] ^= 1 << (bit % 8);
    }
}

/// Size of a disk in bytes.
const DISK_SIZE: u64 = 100 << 30;
