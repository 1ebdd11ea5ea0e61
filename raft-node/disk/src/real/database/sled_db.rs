//! sled, used by the rules of [`super`].

use std::fs::{self, File};
use std::io;
use std::num::NonZeroU64;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::time::Duration;

use sled::IVec;

use super::sled_files;
use crate::real::rows::limits::SEGMENT_SIZE;
use crate::real::system::error::OpenError;
use crate::real::system::folder::{create_private_folder, space};
use crate::real::system::lock::Lock;
use crate::real::system::os::{OsFile, with_descriptor};
use crate::real::system::seams::{Db, RowIter, Rows, Trees};
use crate::real::system::{bad_blocks, ballast, directory, platform, sizes};
use crate::{damaged, is_bad_block, plant};

/// Memory limit of sled's page cache in bytes. The state reads few old pages: its small values are in memory,
/// and it writes at the end of its tree.
const CACHE_SIZE: u64 = 16 * 1024 * 1024;
/// Time between two attempts to take sled's lock. All attempts take 10 s together.
const LOCK_PAUSE: Duration = Duration::from_millis(10);
const LOCK_TRIES_MAX: u32 = 1_000;
/// Description of the damage that makes sled panic.
const INCONSISTENT: &str = "the database cannot be read: its files are inconsistent";

/// Open database of sled.
pub(crate) struct SledDb {
    db: sled::Db,
    /// Descriptor of the database file for `fdatasync`, which applies to the file, whichever descriptor it
    /// was written through.
    pub(crate) file: File,
    /// sled's own folder.
    path: PathBuf,
    /// Opening found the settings or the page table damaged. The scrubber reports that.
    was_damaged: bool,
    blobs_report: Once,
    /// Lock of the folder. It also records a failed sync.
    lock: Lock,
}

impl SledDb {
    /// Opens or creates the database in the folder `sled`. The lock is held as long as it is in use.
    pub(crate) fn open(sled: &Path, lock: Lock) -> Result<Self, OpenError> {
        let failed = |error| OpenError::of(sled, error);
        let snapshot_size = create_private_folder(sled).and_then(|()| clean(sled)).map_err(failed)?;
        check_space(sled, snapshot_size)?;
        let path = sled.join("db");
        if path.exists() {
            // A killed process may have left writes in the kernel's cache. sled's recovery takes them for
            // durable, and erases the segments that they replace.
            File::open(&path).and_then(|file| sync_at_start(&file, &lock)).map_err(failed)?;
        }
        let opened = open_sled(sled);
        let was_damaged =
            opened.is_err() && path.exists() && remove_damaged_small_files(sled).map_err(failed)?;
        let db = if was_damaged { open_sled(sled) } else { opened };
        let db = db.map_err(|error| failed(classify(sled, error)))?;
        let file = File::open(&path).map_err(failed)?;
        // Covers what sled wrote before its descriptor was synchronous.
        catching(|| db.flush()).and_then(|_| sync_at_start(&file, &lock)).map_err(failed)?;
        Ok(Self { db, file, path: sled.to_owned(), was_damaged, blobs_report: Once::new(), lock })
    }

    /// Syncs the database file. If that fails, records it for the next process. The descriptor is as old as
    /// this store, so on Linux it also reports errors that sled's own syncs have encountered since then.
    fn sync_file(&self) -> io::Result<()> {
        self.file.sync_data().inspect_err(|_| record_failed_sync(&self.lock))
    }

    /// Records for the next process if one of sled's own syncs has failed.
    fn record_failed_sync_of_sled(&self) {
        let _ = self.sync_file();

        // Where that sync cannot show it, any failed write counts. sled repeats its error at each later flush.
        if !platform::SYNC_REPEATS_ERRORS && catching(|| self.db.flush()).is_err() {
            record_failed_sync(&self.lock);
        }
    }

    /// Safeguard for rule 3: should sled create a blob in spite of all limits, it is synced before the data
    /// that refers to it.
    fn sync_blobs(&self) -> io::Result<()> {
        let path = self.path.join("blobs");
        let mut blobs = fs::read_dir(&path)?.peekable();
        if blobs.peek().is_none() {
            return Ok(());
        }
        let folder = path.display();
        self.blobs_report.call_once(|| tracing::error!(%folder, "nodes of the tree outgrew their segment"));
        for blob in blobs {
            match File::open(blob?.path()) {
                // sled has removed it in the meantime.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => file?.sync_all()?,
            }
        }
        File::open(&path)?.sync_all()
    }
}

impl Db for SledDb {
    fn trees(&self) -> &dyn Trees {
        &self.db
    }

    fn flush(&self) -> sled::Result<()> {
        self.db.flush().map(drop)
    }

    fn sync(&self) -> io::Result<()> {
        with_descriptor(|| self.sync_blobs())?;
        self.sync_file()
    }

    fn file_size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn is_deleted(&self) -> bool {
        matches!(self.path.join("db").try_exists(), Ok(false))
    }

    fn part_count(&self) -> io::Result<u32> {
        Ok(self.file_size()?.div_ceil(SEGMENT_SIZE as u64).max(1) as u32)
    }

    /// Each segment is a part, and the first one includes the other files.
    fn is_intact(&self, part: u32) -> io::Result<bool> {
        if part == 0 && (self.was_damaged || !sled_files::are_small_files_intact(&self.path)?) {
            return Ok(false);
        }
        let offset = u64::from(part) * SEGMENT_SIZE as u64;
        platform::drop_cache(&self.file, offset, NonZeroU64::new(SEGMENT_SIZE as u64))?;
        Ok(catching(|| Ok(sled_files::is_segment_intact(&self.db, &self.file, offset))).unwrap_or(false))
    }

    fn folder(&self) -> Option<(&Path, &Lock)> {
        Some((self.path.parent()?, &self.lock))
    }

    fn classify(&self, error: io::Error) -> io::Error {
        classify(&self.path, error)
    }

    fn record_failure(&self) {
        // The process stops soon.
        self.record_failed_sync_of_sled();
    }
}

impl Trees for sled::Db {
    fn names(&self) -> Vec<IVec> {
        // sled's default tree is not used.
        self.tree_names().into_iter().filter(|name| *name != self.name()).collect()
    }

    fn open(&self, name: &[u8]) -> sled::Result<Arc<dyn Rows>> {
        Ok(Arc::new(SledRows(self.open_tree(name)?)))
    }

    fn remove(&self, name: &[u8]) -> sled::Result<()> {
        self.drop_tree(name).map(drop)
    }
}

struct SledRows(sled::Tree);

impl Rows for SledRows {
    fn name(&self) -> IVec {
        self.0.name()
    }

    fn get(&self, key: &[u8]) -> sled::Result<Option<IVec>> {
        self.0.get(key)
    }

    fn set(&self, key: &[u8], value: Option<&[u8]>) -> sled::Result<Option<IVec>> {
        match value {
            Some(value) => self.0.insert(key, value),
            None => self.0.remove(key),
        }
    }

    fn range(&self, from: &[u8], to: Option<&[u8]>) -> RowIter {
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        Box::new(self.0.range::<&[u8], _>((Bound::Included(from), end)))
    }

    fn key_up_to(&self, key: &[u8]) -> sled::Result<Option<IVec>> {
        self.0.range(..=key).keys().next_back().transpose()
    }

    fn key_after(&self, key: &[u8]) -> sled::Result<Option<IVec>> {
        Ok(self.0.get_gt(key)?.map(|(next, _)| next))
    }
}

impl Drop for SledDb {
    fn drop(&mut self) {
        // sled also writes between two saves, and may have failed.
        self.record_failed_sync_of_sled();
    }
}

/// Syncs the database file while it is being opened. If that fails, records it for the next process.
fn sync_at_start(file: &File, lock: &Lock) -> io::Result<()> {
    file.sync_all().inspect_err(|_| record_failed_sync(lock))
}

fn record_failed_sync(lock: &Lock) {
    if plant::FAILED_SYNC_FORGOTTEN.is_planted() {
        return;
    }
    if let Err(error) = lock.set_failed_sync(true) {
        tracing::error!(%error, "the next start will not know that a sync failed");
    }
}

/// Calls sled, and converts its errors and panics.
pub(crate) fn catching<T>(work: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(value)) => Ok(value),
        // sled repeats an earlier error with the text for programmers.
        Ok(Err(sled::Error::Io(error))) if error.kind() == io::ErrorKind::StorageFull => {
            Err(rustix::io::Errno::NOSPC.into())
        }
        Ok(Err(sled::Error::Io(error))) => Err(error),
        Ok(Err(error)) => Err(damaged(format!("the database cannot be read: {error}"))),
        Err(_) => Err(damaged(INCONSISTENT)),
    }
}

/// Returns an error of the database in the folder `sled` as damage if its file has an unreadable block. sled does not tell
/// whether a read or a write has failed.
fn classify(sled: &Path, error: io::Error) -> io::Error {
    let is_unreadable = || File::open(sled.join("db")).is_ok_and(|file| bad_blocks::has_any(&OsFile(file)));
    if is_bad_block(&error) && is_unreadable() {
        return damaged(format!("a block of the database cannot be read: {error}"));
    }
    error
}

/// Removes incomplete snapshots that sled left, and returns the size of the largest other one in bytes. They
/// sort last, so sled would open them as the newest. The previous snapshot still exists, because sled removes
/// it only after the rename.
fn clean(sled: &Path) -> io::Result<u64> {
    let mut size = 0;
    for entry in fs::read_dir(sled)? {
        let entry = entry?;
        match entry.file_name().to_string_lossy().strip_prefix("snap.") {
            Some(name) if name.ends_with(".generating") && !plant::NO_CLEANING.is_planted() => {
                fs::remove_file(entry.path())?;
            }
            Some(_) => size = size.max(entry.metadata()?.len()),
            None => {}
        }
    }
    Ok(size)
}

/// Returns whether there were any.
fn remove_damaged_small_files(sled: &Path) -> io::Result<bool> {
    let damaged = sled_files::damaged_small_files(sled)?;
    for path in &damaged {
        tracing::warn!(file = %path.display(), "a damaged file is made again: check this node's disk");
        fs::remove_file(path)?;
    }
    Ok(!damaged.is_empty())
}

/// Checks that there is space for the snapshot that sled writes on opening. On a full disk, it would leave
/// the incomplete file that prevents the next start.
fn check_space(sled: &Path, snapshot_size: u64) -> Result<(), OpenError> {
    let failed = |error| OpenError::of(sled, error);
    let found = space(sled).map_err(failed)?;
    let (needed, mut free) = (snapshot_size + sizes::start(found), found.free);
    // The ballast exists for this.
    for make_space in [directory::remove_unfinished, ballast::drop] {
        if free < needed {
            free = make_space(sled.parent().unwrap_or(sled)).and_then(|()| space(sled)).map_err(failed)?.free;
        }
    }
    if free < needed { Err(OpenError::NoSpace { folder: sled.to_owned(), free, needed }) } else { Ok(()) }
}

/// Opens sled on a separate thread, because damaged data makes it panic.
fn open_sled(sled: &Path) -> io::Result<sled::Db> {
    let config = sled::Config::new()
        .path(sled)
        .cache_capacity(CACHE_SIZE)
        .segment_size(SEGMENT_SIZE)
        .mode(sled::Mode::HighThroughput)
        .use_compression(false)
        // Keeps sled's garbage collection running. Durability does not depend on it.
        .flush_every_ms(Some(500));
    let opening = std::thread::Builder::new().name("sled-open".to_owned()).spawn(move || {
        for _ in 0..LOCK_TRIES_MAX {
            match open_synchronous(&config) {
                // This process holds the lock of the folder. So sled's own lock is held by the threads of a
                // store that it has just closed, which stop by themselves.
                Err(error) if error.to_string().starts_with("could not acquire lock") => {}
                opened => return opened,
            }
            std::thread::sleep(LOCK_PAUSE);
        }
        open_synchronous(&config)
    })?;
    opening.join().unwrap_or_else(|_| Err(damaged(INCONSISTENT)))
}

/// Opens sled with synchronous writes (rule 5).
///
/// sled starts its collector before it returns, so nothing may delay the second step. The collector must fill
/// more than two segments before it can overwrite one that it has emptied.
fn open_synchronous(config: &sled::Config) -> io::Result<sled::Db> {
    let db = catching(|| config.open())?;
    // Synchronous writes would hide the first two bugs.
    let bugs = [plant::NO_FDATASYNC, plant::NO_DATABASE_SYNC, plant::SEGMENT_REUSED_EARLY];
    if !bugs.iter().any(|bug| bug.is_planted()) {
        raft_sled_sync::make_writes_durable(&db)?;
    }
    Ok(db)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use rustix::fs::OFlags;

    use super::*;

    /// Returns the flags of each descriptor through which this process can write to `path`.
    fn flags_of_writers(path: &Path) -> Vec<OFlags> {
        let mut writers = Vec::new();
        for entry in fs::read_dir("/proc/self/fd").unwrap() {
            let entry = entry.unwrap();
            if !fs::read_link(entry.path()).is_ok_and(|target| target == path) {
                continue;
            }
            let info = fs::read_to_string(Path::new("/proc/self/fdinfo").join(entry.file_name())).unwrap();
            let octal = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap();
            let flags = OFlags::from_bits_retain(u32::from_str_radix(octal.trim(), 8).unwrap());
            if flags.intersects(OFlags::RDWR | OFlags::WRONLY) {
                writers.push(flags);
            }
        }
        writers
    }

    /// Only a power cut shows the damage without this, and that needs root.
    #[test]
    fn sled_writes_synchronously_and_keeps_its_lock() {
        let folder = tempfile::tempdir().unwrap();
        let sled = folder.path().canonicalize().unwrap().join("sled");
        let lock = Lock::take(folder.path()).unwrap();
        // A new database, then an existing one.
        for previous in [None, Some("value".into())] {
            let opened = SledDb::open(&sled, lock.clone()).unwrap();
            let writers = flags_of_writers(&sled.join("db"));
            assert_eq!(writers.len(), 1, "{writers:?}");
            assert!(writers[0].contains(OFlags::DSYNC | OFlags::CLOEXEC), "{writers:?}");
            assert!(File::open(sled.join("db")).unwrap().try_lock().is_err(), "sled's lock is gone");
            assert_eq!(opened.db.insert("key", "value").unwrap(), previous);
            opened.flush().unwrap();
            opened.sync().unwrap();
        }
    }
}
