//! Real disk: sled behind a journal for the store, and a plain directory for the files.
//!
//! sled 0.34.7 is reliable only with these five rules. Each one prevents a failure that was reproduced
//! (raft-node/STORAGE.md):
//! 1. Never use `apply_batch` or `transaction` (clippy rejects them): they take a process-wide lock, stall
//!    and leak memory.
//! 2. Never rely on `flush` alone: on Linux it does not sync. Call it, then `fdatasync` on a separate
//!    descriptor.
//! 3. Never let a leaf outgrow a quarter of its segment: sled would move it to a file that it never syncs.
//! 4. Clean and check the folder before opening: with a leftover temporary snapshot, the database cannot be
//!    opened, and damaged data makes sled panic.
//! 5. Make its writes synchronous: sled overwrites old segments as soon as it has written their replacement,
//!    also in the middle of a save and from its own threads.
//!
//! Modules, each of which uses only earlier ones:
//! - `system`: files, locks and space
//! - `journal`: the write-ahead log, which also keeps the values
//! - `rows`, `database`: the memtable, and the rows in sled
//! - `store`: all three as one store, with its syncs
//! - `names`, `opening`, `new_folder`, `copy`: a whole data folder

#![expect(
    clippy::disallowed_methods,
    reason = "this is the driver of the disk: it has threads, and knows the time"
)]

mod copy;
mod database;
mod journal;
pub mod names;
mod new_folder;
mod opening;
mod rows;
mod store;
pub(super) mod system;

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

pub use self::copy::Original;
use self::database::engine::Engine;
pub use self::new_folder::NewFolder;
use self::opening::{new_size, open_locked};
use self::store::JournaledStore;
use self::system::directory::Directory;
pub use self::system::error::OpenError;
use self::system::folder::{create_private_folder, missing_folders, parent, space, sync_new};
use self::system::lock::Lock;
pub use self::system::os::{journal_descriptors, with_descriptor};
use self::system::seams::{Db, Folder, Scheduler};
use self::system::sizes;
use super::{Disk, Files, Store};

/// Opens the data folder `folder`. Creates it if it does not exist.
///
/// # Errors
/// See [`OpenError`]. On an error, at most the leftovers of an earlier crash were changed.
pub fn open(folder: &Path) -> Result<Disk, OpenError> {
    open_within(folder, u64::MAX)
}

/// As [`open`], but with journal files of `journal_size` bytes. A full file is saved to the database.
///
/// # Errors
/// See [`OpenError`].
pub fn open_with(folder: &Path, journal_size: u64) -> Result<Disk, OpenError> {
    open_folder(folder, &|_| journal_size)
}

/// As [`open`], with journal files of at most `journal_size_max` bytes. The changes of two of them are held in memory.
///
/// # Errors
/// See [`OpenError`].
pub fn open_within(folder: &Path, journal_size_max: u64) -> Result<Disk, OpenError> {
    open_folder(folder, &|usual| usual.min(journal_size_max))
}

/// `journal_size` chooses the size of the journal files, given the usual one for this disk.
fn open_folder(folder: &Path, journal_size: &dyn Fn(u64) -> u64) -> Result<Disk, OpenError> {
    let unusable = |error: io::Error| OpenError::Unusable { folder: folder.to_owned(), error };
    let made = missing_folders(folder);
    fs::create_dir_all(folder).map_err(unusable)?;
    let lock = Lock::take(folder)?;
    new_folder::check_complete(folder)?;
    let usual = sizes::journal(space(folder).map_err(|error| OpenError::of(folder, error))?);
    let disk = open_locked(folder, lock, Some(journal_size(usual)))?;
    for folder in made {
        sync_new(&[parent(folder)]).map_err(unusable)?;
    }
    Ok(disk)
}

/// Returns the free space in bytes on the disk of `folder`, and the free space that `nodes` new nodes need
/// there together. [`open`] checks it for one node, which is not enough if several start at the same time.
///
/// # Errors
/// Fails if the folder cannot be read.
pub fn space_for_new(folder: &Path, nodes: u64) -> io::Result<(u64, u64)> {
    let space = space(folder)?;
    Ok((space.free, nodes * new_size(sizes::journal(space), space) + space.reserve()))
}

/// As [`open`], but refuses a folder that no node has used, and creates nothing in it.
///
/// # Errors
/// See [`OpenError`].
pub fn open_existing(folder: &Path) -> Result<Disk, OpenError> {
    if folder.join("sled").is_dir() || new_folder::is_unfinished(folder) {
        return open(folder);
    }
    let error = io::Error::new(io::ErrorKind::NotFound, "there is no node's data");
    Err(OpenError::Unusable { folder: folder.to_owned(), error })
}

/// Keeps other processes from opening `folder` until the result is dropped.
///
/// # Errors
/// Fails if one has it open.
pub fn lock(folder: &Path) -> Result<impl Send + use<>, OpenError> {
    Lock::take(folder)
}

/// As [`files`], but first creates `folder` durably, if necessary.
///
/// # Errors
/// Fails if that is not possible.
pub fn create_files(folder: &Path) -> io::Result<Arc<dyn Files>> {
    create_private_folder(folder)?;
    sync_new(&[parent(folder)])?;
    Ok(files(folder))
}

/// Returns the files of `folder`, which must exist.
pub fn files(folder: &Path) -> Arc<dyn Files> {
    Arc::new(Directory { folder: folder.to_owned(), kept_free: 0 })
}

/// Opens the store on other parts than those of this machine. Its journal files are full at `journal_size`
/// bytes.
pub(super) fn open_store(
    db: Box<dyn Db>,
    folder: Arc<dyn Folder>,
    scheduler: Arc<dyn Scheduler>,
    journal_size: u64,
) -> io::Result<Arc<dyn Store>> {
    let store = JournaledStore::open_on(Engine::new(db), Arc::clone(&folder), scheduler, journal_size)?;
    folder.sync()?;
    Ok(Arc::new(store))
}
