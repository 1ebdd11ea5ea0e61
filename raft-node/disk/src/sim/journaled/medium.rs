//! Files and database under a journaled store, and the steps at which they can fail.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use rpc_core::random::SeededRandom;

use super::super::files::FilesState;
use super::super::store::StoreState;

/// Operation on the files or the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Create,
    Read,
    /// Write of the first group or the first values of a file.
    WriteFirst,
    Write,
    Resize,
    SyncFile,
    Rename,
    Remove,
    SyncFolder,
    SetRow,
    /// Change of a row that is a pack.
    SetPack,
    RemoveTree,
    SyncDb,
}

/// Failure of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The process ends in this step, so all later ones fail too.
    Stop,
    /// This step alone fails.
    #[cfg_attr(not(test), expect(dead_code, reason = "the syncs of whole nodes fail above the store"))]
    Error(io::ErrorKind),
}

/// Function that is called before each step, and returns its fault. No lock of the medium is held, so it can
/// use the store as another thread would.
pub(super) type Trigger = Arc<dyn Fn(Step) -> Option<Fault> + Send + Sync>;

/// Contents of the disk.
pub(super) struct Medium {
    pub(super) random: SeededRandom,
    pub(super) files: FilesState,
    pub(super) db: StoreState,
    pub(super) page_size: u64,
    /// Limit of the size of all files in bytes, if there is one.
    pub(super) capacity: Option<u64>,
    /// Blocks that cannot be read until they are written as a whole, by the numbers of file and page.
    pub(super) bad_blocks: BTreeSet<(u64, u64)>,
    pub(super) trigger: Option<Trigger>,
    pub(super) step_count: u64,
    /// Number of the current process. Calls of earlier ones fail.
    generation: u64,
}

impl Medium {
    pub(super) fn new(random: SeededRandom, page_size: u64) -> Self {
        Self {
            random,
            files: FilesState::default(),
            db: StoreState::default(),
            page_size,
            capacity: None,
            bad_blocks: BTreeSet::new(),
            trigger: None,
            step_count: 0,
            generation: 0,
        }
    }

    /// Ends the current process. The kernel keeps what it has written to files, but sled buffers its writes in
    /// the process. What is left of them is durable, because the next process syncs it before it reads.
    pub(super) fn end_process(&mut self) {
        self.generation += 1;
        self.db.crash(&mut self.random);
    }

    /// Loses a part of what was not synced in the files.
    pub(super) fn lose_power(&mut self) {
        self.files.crash(&mut self.random);
    }

    /// Returns the same contents, all of them durable.
    pub(super) fn copy(&mut self) -> Self {
        let mut copy = Self::new(self.random.fork(), self.page_size);
        copy.files = self.files.copy();
        copy.db.trees.clone_from(&self.db.trees);
        copy
    }

    /// Returns the size of all files in bytes.
    pub(super) fn used(&self) -> u64 {
        self.files.names.values().map(|file| self.files.contents[file].bytes.len() as u64).sum()
    }

    /// Returns the number of bytes by which the files can grow.
    pub(super) fn free(&self) -> u64 {
        self.capacity.map_or(u64::MAX, |capacity| capacity.saturating_sub(self.used()))
    }
}

/// Medium as one process uses it.
#[derive(Clone)]
pub(super) struct Process {
    medium: Arc<Mutex<Medium>>,
    generation: u64,
}

impl Process {
    pub(super) fn new(medium: &Arc<Mutex<Medium>>) -> Self {
        Self { medium: Arc::clone(medium), generation: medium.lock().generation }
    }

    /// Locks the medium, also after the end of the process.
    pub(super) fn lock(&self) -> MutexGuard<'_, Medium> {
        self.medium.lock()
    }

    /// Locks the medium. Fails if the process has ended.
    pub(super) fn medium(&self) -> io::Result<MutexGuard<'_, Medium>> {
        let medium = self.lock();
        if medium.generation != self.generation {
            return Err(stopped());
        }
        Ok(medium)
    }

    /// Locks the medium for a step that has no effect if it fails.
    pub(super) fn step(&self, step: Step) -> io::Result<MutexGuard<'_, Medium>> {
        self.step_or(step, |_, _| {})
    }

    /// Locks the medium for a step. If it fails, `failed` leaves its traces.
    pub(super) fn step_or(
        &self,
        step: Step,
        failed: impl FnOnce(&mut Medium, Fault),
    ) -> io::Result<MutexGuard<'_, Medium>> {
        let trigger = self.medium()?.trigger.clone();
        let fault = trigger.and_then(|trigger| trigger(step));
        let mut medium = self.medium()?;
        medium.step_count += 1;
        let Some(fault) = fault else { return Ok(medium) };
        failed(&mut medium, fault);
        match fault {
            Fault::Stop => {
                medium.end_process();
                Err(stopped())
            }
            Fault::Error(kind) => Err(io::Error::new(kind, format!("{step:?} failed (planned fault)"))),
        }
    }
}

fn stopped() -> io::Error {
    io::Error::other("the process has ended (planned fault)")
}
