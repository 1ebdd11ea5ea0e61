//! Database: sled with the rules of [`super`]. Saved data is durable here before the journal overwrites it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;

use super::super::plant;
use super::error::OpenError;
use super::folder::{create_private_folder, space};
use super::journal_files::{JournalFiles, Kind, Reader};
use super::limits::SEGMENT_SIZE;
use super::lock::Lock;
use super::memory::{Memory, MovedValues};
use super::pack::{self, Stored};
use super::table::{self, PACKS_PREFIX, Packing, Table};
use super::usage::{self, Usage};
use super::{ballast, cleaning, directory, sizes};

/// Memory limit of sled's page cache in bytes. The state reads few old pages: its small values are in memory,
/// and it writes at the end of its tree.
const CACHE_SIZE: u64 = 16 * 1024 * 1024;
/// Size in bytes of a new database after its first save.
pub(super) const NEW_SIZE: u64 = 4 * SEGMENT_SIZE as u64;

/// Tree and key that contain the number of the newest journal group saved in the database.
const SAVED_TREE: &str = "syncs";
const SAVED_KEY: &[u8] = b"last";
/// Number of journal files that are kept for later although they could be removed, besides one for each that
/// has values.
const SPARE_FILES: usize = 4;
/// Log entries and values stay in their journal file if they need at least this part of it. Fewer ones are
/// copied, because it costs less to write the same files again than new ones.
const KEPT_PART_MIN: u64 = 4;
/// Number of journal files that may contain nothing but outdated data, if there are few values.
const GARBAGE_FILES: u64 = 4;
/// Marker for a size that is not known yet.
const UNKNOWN: u64 = u64::MAX;
/// Number of bytes copied between two syncs of a new database.
const COPIED_SIZE: usize = 16 * 1024 * 1024;
/// Number of rows that are counted between two checks for a pending save.
const COUNTED_ROWS: usize = 1_000;

/// Database of one node. Its first error poisons it.
pub(super) struct Database {
    db: sled::Db,
    trees: Mutex<Trees>,
    /// Descriptor of the database file for `fdatasync`, which applies to the file, whichever descriptor it
    /// was written through.
    file: File,
    blobs: PathBuf,
    blobs_reported: AtomicBool,
    /// Files of the journal, which have the values of many rows.
    journal: Arc<JournalFiles>,
    /// Journal files to which rows refer since the last save; `None` until they are known.
    referred: Mutex<Option<BTreeSet<u32>>>,
    /// The disk is short of space, so the next save gives back as much as it can.
    is_short_of_space: AtomicBool,
    /// Lock of the folder. It also records a failed sync.
    lock: Lock,
    /// Locked during a save.
    usage: Mutex<Usage>,
    /// Size of all rows in bytes at the last save, or [`UNKNOWN`] until they have been counted.
    rows_size: AtomicU64,
    /// First error, here or in the journal. Every later call fails with it.
    poison: OnceLock<(io::ErrorKind, String)>,
}

#[derive(Default)]
struct Trees {
    open: BTreeMap<String, Table>,
    /// Trees with packs.
    packed: BTreeMap<String, Packing>,
}

/// Format of the rows. Earlier programs refuse the database from the second one on, each at its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    /// Each item has a row.
    Rows,
    /// Items share rows, since format level 3.
    Packs,
    /// Values of such items are in the journal, since format level 4.
    Values,
}

impl Format {
    const ALL: [Self; 3] = [Self::Rows, Self::Packs, Self::Values];

    /// Returns the bits that are inverted in the checksum of the number of the last save.
    fn mask(self) -> u32 {
        [0, u32::MAX, 0x5555_5555][self as usize]
    }
}

impl Database {
    /// Opens or creates the database in the folder `sled`. The lock is held as long as the database is in
    /// use.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub(super) fn open(sled: &Path, lock: Lock) -> Result<Self, OpenError> {
        let unusable = |error: io::Error| OpenError::Unusable { folder: sled.to_owned(), error };
        create_private_folder(sled).map_err(unusable)?;
        clean(sled).map_err(unusable)?;
        check_space(sled)?;
        let db = open_sled(sled)?;
        let file = File::open(sled.join("db")).map_err(unusable)?;
        let folder = sled.parent().unwrap_or(sled);
        let journal = JournalFiles::find(folder).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => {
                OpenError::Damaged { folder: folder.to_owned(), what: error.to_string() }
            }
            _ => unusable(error),
        })?;
        Ok(Self {
            db,
            trees: Mutex::default(),
            file,
            blobs: sled.join("blobs"),
            blobs_reported: AtomicBool::new(false),
            journal: Arc::new(journal),
            referred: Mutex::default(),
            is_short_of_space: AtomicBool::new(false),
            lock,
            usage: Mutex::default(),
            rows_size: AtomicU64::new(UNKNOWN),
            poison: OnceLock::new(),
        })
    }

    /// Returns the number of the newest journal group in the database, and the format of the rows.
    ///
    /// # Errors
    /// `InvalidData` if the number cannot be read.
    pub(super) fn saved_record(&self) -> io::Result<(u64, Format)> {
        let Some(item) = self.get(SAVED_TREE, SAVED_KEY)? else { return Ok((0, Format::Rows)) };
        let number = item.first_chunk().map(|number| u64::from_be_bytes(*number)).unwrap_or_default();
        let format = Format::ALL.into_iter().find(|format| saved_item(number, *format) == *item);
        format.map(|format| (number, format)).ok_or_else(|| {
            self.fail(io::Error::new(
                io::ErrorKind::InvalidData,
                "the number of the last sync that the database holds cannot be read",
            ))
        })
    }

    fn set_saved(&self, number: u64, format: Format) -> io::Result<()> {
        self.run(|| self.db.open_tree(SAVED_TREE)?.insert(SAVED_KEY, &saved_item(number, format)[..]))
            .map(drop)
    }

    /// Returns the files of the journal.
    pub(super) fn journal(&self) -> &Arc<JournalFiles> {
        &self.journal
    }

    /// Saves all of `memory`, which ends with group `number`, and makes it durable. sled preserves a prefix
    /// of its operations, so after a crash the number is present only if everything before it is. A journal
    /// file has `file_size` bytes.
    pub(super) fn save(&self, memory: &Memory, number: u64, file_size: u64) -> io::Result<()> {
        let mut usage = self.usage();
        // Trees that get packs during this save have them from the next one on, which marks it.
        let packed = self.trees().packed.clone();
        let (before, was) = self.saved_record()?;
        assert!(before <= number, "group {number} is saved after group {before}");
        let wanted = |packing: &Packing| if packing.keeps_values { Format::Values } else { Format::Packs };
        let format = packed.values().map(wanted).fold(was, Format::max);
        if format != was {
            self.set_saved(before, format)?;
        }
        let value_size = memory.values().map(|value| value.len() as u64).sum::<u64>();
        let is_sparse = format == Format::Values && value_size < file_size / KEPT_PART_MIN;
        let moved = if is_sparse { self.copy_values(memory)? } else { MovedValues::new() };
        for (name, changes) in &memory.trees {
            if changes.removed.is_all() {
                let table = self.table(name)?;
                self.trees().open.remove(name);
                self.run(|| table.remove(&self.db, &mut usage))?;
                if changes.items.is_empty() {
                    continue;
                }
            }
            let table = self.table(name)?;
            self.run(|| table.save(changes, packed.get(name).copied(), &moved, &mut usage))?;
        }
        // They were not counted yet, or a tree was removed.
        if !usage.references.is_known() {
            self.count_references(&mut usage)?;
        }
        self.clean(&mut usage, file_size)?;
        self.publish(&usage);
        self.set_saved(number, format)?;
        self.sync()
    }

    /// Copies the values of `memory` to a file of their own, if there is space for it.
    fn copy_values(&self, memory: &Memory) -> io::Result<MovedValues> {
        match cleaning::copy_values(&self.journal, memory) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(MovedValues::new()),
            copied => copied.map_err(|error| self.fail(error)),
        }
    }

    /// Makes all rows durable.
    fn sync(&self) -> io::Result<()> {
        self.run(|| self.db.flush())?;
        if plant::NO_FDATASYNC.is_planted() || plant::NO_DATABASE_SYNC.is_planted() {
            return Ok(());
        }
        self.sync_blobs().and_then(|()| self.sync_file()).map_err(|error| self.fail(error))
    }

    /// Counts the references of all rows to the journal.
    fn count_references(&self, usage: &mut Usage) -> io::Result<()> {
        usage.references.begin();
        for name in self.sled_names()?.iter().filter(|name| name.starts_with(PACKS_PREFIX)) {
            self.run(|| {
                for row in self.db.open_tree(name)?.iter().fuse() {
                    usage.references.change(&[], &pack::decode(&row?.1)?);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Moves values out of journal files that have few others, if much space is in such files.
    fn clean(&self, usage: &mut Usage, file_size: u64) -> io::Result<()> {
        let sizes = self.journal.sizes()?;
        let sparse = match self.is_short_of_space.load(Ordering::Relaxed) {
            true => {
                let free = self.journal.space()?.free;
                usage.references.sparse(&sizes, file_size, file_size.min(free / 4))
            }
            false => {
                let garbage_max = usage.references.length().max(GARBAGE_FILES * file_size);
                usage.references.sparse(&sizes, garbage_max, file_size)
            }
        };
        if sparse.is_empty() {
            return Ok(());
        }
        match self.run(|| match cleaning::clean(&self.db, &self.journal, &sparse, usage) {
            // No row was changed yet. If it was the database that failed, the next call reports it again.
            Err(sled::Error::Io(error)) if error.kind() == io::ErrorKind::StorageFull => Ok(Some(error)),
            cleaned => cleaned.map(|()| None),
        })? {
            Some(error) => tracing::warn!(%error, "no space to move values out of files of the journal"),
            None => tracing::debug!(files = ?sparse, "values were moved out of files of the journal"),
        }
        Ok(())
    }

    /// Returns the journal files with groups to whose values no row refers.
    pub(super) fn free_files(&self) -> io::Result<Vec<u32>> {
        let (_, format) = self.saved_record()?;
        let referred = self.referred.lock().unwrap_or_else(PoisonError::into_inner);
        let is_referred = |file: &u32| referred.as_ref().is_none_or(|referred| referred.contains(file));
        let is_free = |file: &u32| format < Format::Values || !is_referred(file);
        Ok(self.journal.numbers(Kind::Groups).into_iter().filter(is_free).collect())
    }

    /// Removes journal files that are not needed for new groups. No save may be in progress, and no reader may
    /// know rows from before the last one. Changes in memory need the files `needed`.
    pub(super) fn remove_unused_files(&self, needed: &BTreeSet<u32>) -> io::Result<()> {
        let is_short = self.is_short_of_space.swap(false, Ordering::Relaxed);
        let usage = self.usage();
        let unused = |kind| {
            let numbers = self.journal.numbers(kind).into_iter();
            numbers.filter(|number| !needed.contains(number) && !usage.references.may_include(*number))
        };
        let kept = if is_short { 1 } else { SPARE_FILES + usage.references.count() };
        let mut unused = unused(Kind::Values).chain(unused(Kind::Groups).skip(kept));
        unused.try_for_each(|number| self.journal.remove(number)).map_err(|error| self.fail(error))
    }

    /// Gives back as much space as possible with the next save.
    pub(super) fn give_back_space(&self) {
        self.is_short_of_space.store(true, Ordering::Relaxed);
    }

    /// Copies all rows of `old` into this database, which is empty, and makes them durable. The number of the
    /// newest group is written last.
    pub(super) fn copy(&self, old: &Self) -> io::Result<()> {
        let mut size = 0;
        for name in old.sled_names()? {
            let tree = self.run(|| self.db.open_tree(&name))?;
            let mut rows = old.run(|| Ok(old.db.open_tree(&name)?.iter().fuse()))?;
            while let Some((key, value)) = old.run(|| rows.next().transpose())? {
                size += key.len() + value.len();
                self.run(|| tree.insert(key, value))?;
                if size >= COPIED_SIZE {
                    self.sync()?;
                    size = 0;
                }
            }
        }
        let (number, format) = old.saved_record()?;
        self.set_saved(number, format)?;
        self.sync()
    }

    /// Counts the next rows. Returns whether there may be more.
    pub(super) fn count_rows(&self) -> io::Result<bool> {
        let mut usage = self.usage();
        let Some((from_tree, from)) = usage.next() else { return Ok(false) };
        let Some(tree) = self.sled_names()?.into_iter().filter(|name| &**name >= from_tree).min() else {
            usage.complete();
            self.publish(&usage);
            return Ok(false);
        };
        let from = if tree == from_tree { from } else { &[] };
        let rows = self.run(|| self.db.open_tree(&tree)?.range(from..).take(COUNTED_ROWS).collect())?;
        let rows: Vec<(sled::IVec, sled::IVec)> = rows;
        usage.count(&tree, rows.iter().map(|(key, value)| (&key[..], value.len())));
        Ok(true)
    }

    /// Returns the number of bytes in the allocated file that further unsaved rows can use, in addition to
    /// the `unsaved_size` bytes of the current ones. The file does not grow until they are used. Returns 0
    /// until the rows have been counted.
    pub(super) fn spare(&self, unsaved_size: u64) -> u64 {
        match (self.rows_size.load(Ordering::Relaxed), self.file.metadata()) {
            (UNKNOWN, _) | (_, Err(_)) => 0,
            (rows_size, Ok(file)) => usage::spare(file.len(), rows_size + unsaved_size),
        }
    }

    /// Returns the number of bytes by which the file may still grow for its rows and `unsaved_size` bytes of
    /// further ones.
    pub(super) fn growth(&self, unsaved_size: u64) -> u64 {
        let rows_size = Some(self.rows_size.load(Ordering::Relaxed)).filter(|size| *size != UNKNOWN);
        // Without its size, the file counts as empty, which is the worst case.
        let file_size = self.file.metadata().map_or(0, |file| file.len());
        usage::growth(file_size, rows_size, unsaved_size)
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn publish(&self, usage: &Usage) {
        *self.referred.lock().unwrap_or_else(PoisonError::into_inner) = usage.references.files();
        self.rows_size.store(usage.size().unwrap_or(UNKNOWN), Ordering::Relaxed);
    }

    /// Syncs the database file. If that fails, records it for the next process. The descriptor is as old as
    /// this store, so it also reports errors that sled's own syncs have encountered since then.
    fn sync_file(&self) -> io::Result<()> {
        let synced = self.file.sync_data();
        if synced.is_err()
            && let Err(error) = self.lock.set_failed_sync(true)
        {
            tracing::error!(%error, "the next start will not know that a sync failed");
        }
        synced
    }

    /// Lets items of `tree` share rows.
    pub(super) fn pack(&self, tree: &str, packing: Packing) {
        let mut trees = self.trees();
        if trees.packed.get(tree).is_none_or(|known| packing.keeps_values && !known.keeps_values) {
            trees.packed.insert(tree.to_owned(), packing);
            trees.open.remove(tree);
        }
    }

    /// Returns the value of `key` in `tree`.
    pub(super) fn get(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        let table = self.table(tree)?;
        let Some(stored) = self.run(|| table.get(key))? else { return Ok(None) };
        self.value(&mut Reader::new(&self.journal), stored).map(Some)
    }

    /// Returns the items of `tree` with `from <= key` and, if given, `key < to`, in ascending order. They are
    /// read on demand.
    pub(super) fn range<'a>(
        &'a self,
        tree: &str,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> io::Result<impl Iterator<Item = io::Result<(Bytes, Bytes)>> + use<'a>> {
        let table = self.table(tree)?;
        let mut items = self.run(|| table.range(from, to))?;
        let mut reader = Reader::new(&self.journal);
        Ok(std::iter::from_fn(move || {
            let item = self.run(|| items.next().transpose()).transpose()?;
            Some(item.and_then(|(key, stored)| Ok((key, self.value(&mut reader, stored)?))))
        }))
    }

    fn value(&self, reader: &mut Reader<'_>, stored: Stored) -> io::Result<Bytes> {
        match stored {
            Stored::Here(value) => Ok(value),
            Stored::InJournal(extents) => reader.read(&extents).map_err(|error| self.fail(error)),
        }
    }

    /// Returns the names of all trees, including empty ones.
    pub(super) fn names(&self) -> io::Result<BTreeSet<String>> {
        Ok(self.sled_names()?.iter().map(|name| table::name_of(name).to_owned()).collect())
    }

    fn sled_names(&self) -> io::Result<Vec<String>> {
        self.check()?;
        let names = self.db.tree_names().into_iter().map(|name| String::from_utf8_lossy(&name).into_owned());
        Ok(names.filter(|name| name != SAVED_TREE).collect())
    }

    /// Returns an error if an earlier call failed.
    pub(super) fn check(&self) -> io::Result<()> {
        match self.poison.get() {
            Some((kind, reason)) => Err(io::Error::new(*kind, format!("the disk failed: {reason}"))),
            None => Ok(()),
        }
    }

    /// Makes every later call fail. Returns the error for the caller.
    pub(super) fn fail(&self, error: io::Error) -> io::Error {
        let (kind, reason) = self.poison.get_or_init(|| {
            // The process stops soon. If sled reported the error, this sync shows whether a sync had failed.
            let _ = self.sync_file();
            (error.kind(), error.to_string())
        });
        io::Error::new(*kind, reason.clone())
    }

    fn table(&self, name: &str) -> io::Result<Table> {
        self.check()?;
        let mut trees = self.trees();
        if let Some(table) = trees.open.get(name) {
            return Ok(table.clone());
        }
        let table = self.run(|| Table::open(&self.db, name, trees.packed.contains_key(name)))?;
        trees.open.insert(name.to_owned(), table.clone());
        Ok(table)
    }

    fn trees(&self) -> MutexGuard<'_, Trees> {
        self.trees.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs an operation that reads or writes sled's pages. Damaged pages make sled panic, which becomes an
    /// error. The first failure poisons the store.
    fn run<T>(&self, work: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
        self.check()?;
        let damaged = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
        let error = match catch_unwind(AssertUnwindSafe(work)) {
            Ok(Ok(value)) => return Ok(value),
            // sled repeats an earlier error with the text for programmers.
            Ok(Err(sled::Error::Io(error))) if error.kind() == io::ErrorKind::StorageFull => {
                rustix::io::Errno::NOSPC.into()
            }
            Ok(Err(sled::Error::Io(error))) => error,
            Ok(Err(error)) => damaged(format!("the database is damaged: {error}")),
            Err(_) => damaged("the database is damaged (sled panicked)".to_owned()),
        };
        Err(self.fail(error))
    }

    /// Safeguard for rule 3: should sled create a blob in spite of all limits, it is synced before the data
    /// that refers to it.
    fn sync_blobs(&self) -> io::Result<()> {
        let mut blobs = fs::read_dir(&self.blobs)?.peekable();
        if blobs.peek().is_none() {
            return Ok(());
        }
        if !self.blobs_reported.swap(true, Ordering::Relaxed) {
            tracing::error!(folder = %self.blobs.display(), "nodes of the tree outgrew their segment");
        }
        for blob in blobs {
            match File::open(blob?.path()) {
                Ok(file) => file.sync_all()?,
                // sled has removed it in the meantime.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        File::open(&self.blobs)?.sync_all()
    }
}

#[cfg(test)]
impl Database {
    /// Makes every sync fail from now on.
    pub(super) fn fail_syncs(&mut self) {
        self.file = File::open("/dev/null").unwrap();
    }

    /// Returns the size of all rows in bytes.
    pub(super) fn rows_size(&self) -> u64 {
        while self.count_rows().unwrap() {}
        self.rows_size.load(Ordering::Relaxed)
    }

    /// Delays all saves until the result is dropped.
    pub(super) fn hold_saves(&self) -> MutexGuard<'_, Usage> {
        self.usage()
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // sled also writes between two saves, and may have failed. Only the record of a failed sync matters
        // here.
        let _ = self.sync_file();
    }
}

/// Returns the item with the number of the newest group. Its checksum depends on the format of the rows, so
/// that earlier programs refuse the database before they change anything in it.
fn saved_item(number: u64, format: Format) -> [u8; 12] {
    let mut item = [0; 12];
    item[..8].copy_from_slice(&number.to_be_bytes());
    let crc = crc32c::crc32c(&item[..8]) ^ format.mask();
    item[8..].copy_from_slice(&crc.to_be_bytes());
    item
}

/// Removes incomplete snapshots that sled left. They sort last, so sled would open them as the newest. The
/// previous snapshot still exists, because sled removes it only after the rename.
fn clean(sled: &Path) -> io::Result<()> {
    if plant::NO_CLEANING.is_planted() {
        return Ok(());
    }
    for entry in fs::read_dir(sled)? {
        let path = entry?.path();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// Checks that there is space for the snapshot that sled writes on opening. On a full disk, it would leave
/// the incomplete file that prevents the next start.
fn check_space(sled: &Path) -> Result<(), OpenError> {
    let unusable = |error: io::Error| OpenError::Unusable { folder: sled.to_owned(), error };
    let mut snapshot_size = 0;
    for entry in fs::read_dir(sled).map_err(unusable)? {
        let entry = entry.map_err(unusable)?;
        if entry.file_name().to_string_lossy().starts_with("snap.") {
            snapshot_size = snapshot_size.max(entry.metadata().map_err(unusable)?.len());
        }
    }
    let found = space(sled).map_err(unusable)?;
    let (needed, mut free) = (snapshot_size + sizes::start(found), found.free);
    let folder = sled.parent().unwrap_or(sled);
    // The ballast exists for this.
    for make_space in [directory::remove_unfinished, ballast::drop] {
        if free < needed {
            make_space(folder).map_err(unusable)?;
            free = space(sled).map_err(unusable)?.free;
        }
    }
    if free < needed {
        return Err(OpenError::NoSpace { folder: sled.to_owned(), free, needed });
    }
    Ok(())
}

/// Opens sled on a separate thread, because damaged data makes it panic.
fn open_sled(sled: &Path) -> Result<sled::Db, OpenError> {
    let config = sled::Config::new()
        .path(sled)
        .cache_capacity(CACHE_SIZE)
        .segment_size(SEGMENT_SIZE)
        .mode(sled::Mode::HighThroughput)
        .use_compression(false)
        // Keeps sled's garbage collection running. Durability does not depend on it.
        .flush_every_ms(Some(500));
    let opening = move || {
        let mut tries = 0;
        loop {
            match catch_unwind(AssertUnwindSafe(|| config.open())) {
                Ok(Err(sled::Error::Io(error))) if is_lock(&error) && tries < LOCK_TRIES_MAX => tries += 1,
                opened => return opened,
            }
            std::thread::sleep(LOCK_PAUSE);
        }
    };
    let opened = std::thread::spawn(opening).join();
    let damaged = |what: String| OpenError::Damaged { folder: sled.to_owned(), what };
    match opened {
        Ok(Ok(Ok(db))) => Ok(db),
        Ok(Ok(Err(sled::Error::Io(error)))) => Err(OpenError::Unusable { folder: sled.to_owned(), error }),
        Ok(Ok(Err(error))) => Err(damaged(error.to_string())),
        Ok(Err(_)) | Err(_) => Err(damaged("the database could not be read (sled panicked)".to_owned())),
    }
}

/// Returns whether the error comes from sled's own lock. Since this process holds the lock of the folder,
/// only the threads of a store that was just closed in the same process can hold it. They stop by themselves,
/// slightly later than the store.
fn is_lock(error: &io::Error) -> bool {
    error.to_string().starts_with("could not acquire lock")
}

/// Time between two attempts to take sled's lock. All attempts take 10 s together.
const LOCK_PAUSE: Duration = Duration::from_millis(10);
const LOCK_TRIES_MAX: u32 = 1_000;
