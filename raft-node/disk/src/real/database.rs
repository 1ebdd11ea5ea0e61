//! Database: the saved changes, in sled. They are durable here before the journal overwrites them.

mod cleaning;
pub(super) mod engine;
pub(super) mod reclaiming;
pub(super) mod renewal;
pub(super) mod sled_db;
pub(super) mod sled_files;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use self::engine::Engine;
use self::reclaiming::{Footprint, Goal, Plan, Plans};
use super::super::{ValueSpace, damaged, is_out_of_descriptors, seal, unseal};
use super::journal::journal_files::{JournalFiles, Kind, Reader};
use super::rows::memory::Memory;
use super::rows::pack::Stored;
use super::rows::references::References;
use super::rows::table::{self, Format, Packing, Table};
use super::rows::usage::{self, Usage};

/// Tree and key that contain the number of the newest journal group saved in the database.
const SAVED_TREE: &str = "syncs";
const SAVED_KEY: &[u8] = b"last";
/// Number of journal files that are kept for later although they could be removed, besides those that fit below
/// [`Footprint::size_max`].
const SPARE_FILES: u64 = 4;
/// Marker for a size that is not known yet.
const UNKNOWN: u64 = u64::MAX;

/// Database of one node.
pub(super) struct Database {
    pub(super) engine: Engine,
    /// Files of the journal, which have the values of many rows.
    pub(super) journal: Arc<JournalFiles>,
    tables: Mutex<BTreeMap<String, Table>>,
    /// Trees whose new items go into packs.
    pub(super) packed: Mutex<BTreeMap<String, Packing>>,
    /// Locked during a save.
    pub(super) usage: Mutex<Usage>,
    /// Locked after `usage`.
    plans: Mutex<Plans>,
    /// Use of the journal files, as it was last measured. Never locked while the disk is used.
    pub(super) value_space: Mutex<ValueSpace>,
    /// Size of all rows in bytes at the last save, or [`UNKNOWN`] until they have been counted.
    rows_size: AtomicU64,
    /// The next save begins with a renewal.
    is_damaged: AtomicBool,
}

impl Database {
    /// Opens the database. The error is `InvalidData` if the journal lacks a value to which a row refers.
    pub(super) fn new(engine: Engine, journal: JournalFiles) -> io::Result<Self> {
        let database = Self {
            engine,
            journal: Arc::new(journal),
            tables: Mutex::default(),
            packed: Mutex::default(),
            usage: Mutex::default(),
            plans: Mutex::default(),
            value_space: Mutex::default(),
            rows_size: UNKNOWN.into(),
            is_damaged: false.into(),
        };
        // This comes before any new file, which could get the number of a missing one.
        let (_, format) = database.saved()?;
        let references =
            if format < Format::Values { References::default() } else { database.count_references()? };
        database.usage.lock().references = Some(references);
        database.measure()?;
        Ok(database)
    }

    fn count_references(&self) -> io::Result<References> {
        let tables = self.all_tables()?;
        self.engine.run(|_| References::of(tables.iter().flat_map(Table::extents), &self.journal))
    }

    fn all_tables(&self) -> io::Result<Vec<Table>> {
        self.names()?.iter().map(|name| self.table(name)).collect()
    }

    /// Returns the number of the newest journal group in the database, and the format of the rows.
    pub(super) fn saved(&self) -> io::Result<(u64, Format)> {
        let item = self.engine.run(|db| db.open(SAVED_TREE.as_bytes())?.get(SAVED_KEY))?;
        let Some(item) = item else { return Ok((0, Format::Rows)) };
        let read = |format| Some((unseal(&[], &marked(item.to_vec(), format))?, format));
        let found = [Format::Rows, Format::Packs, Format::Values].into_iter().find_map(read);
        found.ok_or_else(|| damaged("the number of the last sync that the database holds cannot be read"))
    }

    fn set_saved(&self, number: u64, format: Format) -> io::Result<()> {
        let item = marked(seal(&[], number), format);
        self.engine.run(|db| db.open(SAVED_TREE.as_bytes())?.set(SAVED_KEY, Some(&item)).map(drop))
    }

    /// Lets items of `tree` share rows, from the next save on.
    pub(super) fn pack(&self, tree: &str, packing: Packing) {
        let mut packed = self.packed.lock();
        if packed.get(tree).is_none_or(|known| known.format < packing.format) {
            packed.insert(tree.to_owned(), packing);
        }
    }

    /// Checks a part of the files, and returns whether the next save must repair it.
    pub(super) fn scrub(&self, part: u32) -> io::Result<bool> {
        let db = self.engine.db();
        if part >= db.part_count()? || db.is_intact(part)? {
            return Ok(false);
        }
        renewal::check_space(&self.engine)?;
        self.is_damaged.store(true, Ordering::Relaxed);
        Ok(true)
    }

    /// Writes all rows to new files, if the scrubber has found the old ones damaged.
    pub(super) fn renew_if_damaged(&self) -> io::Result<()> {
        if self.is_damaged.swap(false, Ordering::Relaxed) {
            renewal::renew_open(&self.engine)?;
            // Both have handles of the old database.
            self.tables.lock().clear();
            *self.plans.lock() = Plans::default();
        }
        Ok(())
    }

    /// Saves all of `memory`, which ends with group `number`, and makes it durable. Returns the format of the
    /// rows. sled preserves a prefix of its operations, so after a crash the number is present only if
    /// everything before it is.
    pub(super) fn save(&self, memory: &Memory, number: u64) -> io::Result<Format> {
        let packed = self.packed.lock().clone();
        self.save_packed(memory, number, &packed)
    }

    /// As [`Database::save`], with the packing of each tree that has one.
    pub(super) fn save_packed(
        &self,
        memory: &Memory,
        number: u64,
        packed: &BTreeMap<String, Packing>,
    ) -> io::Result<Format> {
        let usage = &mut *self.usage.lock();
        let (before, was) = self.saved()?;
        assert!(before <= number, "group {number} is saved after group {before}");
        let format = packed.values().map(|packing| packing.format).fold(was, Format::max);
        if format != was {
            self.set_saved(before, format)?;
        }
        let moved = if format == Format::Values { cleaning::move_few(&self.journal, memory)? } else { None };
        let memory = moved.map_or(Cow::Borrowed(memory), Cow::Owned);
        for (name, changes) in &memory.trees {
            if changes.removed.is_all() {
                let table = self.table(name)?;
                self.tables.lock().remove(name);
                *self.plans.lock() = Plans::default();
                self.engine.run(|db| table.remove(db, usage))?;
            }
            if !changes.removed.is_all() || !changes.items.is_empty() {
                let (table, packing) = (self.table(name)?, packed.get(name).copied());
                self.engine.run(|_| table.save(changes, memory.are_removals_carried, packing, usage))?;
            }
        }
        if usage.references.is_none() {
            usage.references = Some(self.count_references()?);
        }
        self.rows_size.store(usage.size().unwrap_or(UNKNOWN), Ordering::Relaxed);
        self.set_saved(number, format)?;
        self.engine.sync().map(|()| format)
    }

    /// Returns the space of the journal files to which rows refer.
    pub(super) fn footprint(&self) -> io::Result<Footprint> {
        let usage = self.usage.lock();
        let references =
            usage.references.as_ref().ok_or_else(|| io::Error::other("the last save has failed"))?;
        Footprint::of(&self.journal, references)
    }

    /// Chooses the journal files to empty. Call it after a save.
    pub(super) fn plan_reclaiming(&self, goal: Goal) -> io::Result<()> {
        let usage = self.usage.lock();
        let references = usage.references.as_ref().expect("a save counts the references");
        let tables = self.all_tables()?;
        *self.plans.lock().of(goal) =
            self.engine.run(|_| Plan::new(goal, tables, &self.journal, references))?;
        Ok(())
    }

    /// Makes the next step of that plan, and makes it durable. Returns false if there was none.
    pub(super) fn reclaim_next(&self, goal: Goal) -> io::Result<bool> {
        let mut usage = self.usage.lock();
        let mut plans = self.plans.lock();
        let plan = plans.of(goal);
        if plan.is_done() {
            return Ok(false);
        }
        self.engine.run(|_| plan.step(&self.journal, &mut usage))?;
        self.engine.sync().map(|()| true)
    }

    /// Measures how the journal files are used.
    pub(super) fn measure(&self) -> io::Result<()> {
        let used = self.usage.lock().references.as_ref().map_or(0, References::length);
        // The active file and the next one are always there.
        let needed = used + 2 * self.journal.file_size;
        let unused = self.journal.sizes()?.values().sum::<u64>().saturating_sub(needed);
        let is_reclaiming = !self.plans.lock().of(Goal::Defragment).is_done();
        *self.value_space.lock() = ValueSpace { used, unused, is_reclaiming };
        Ok(())
    }

    /// Returns the journal files of this kind to which no row refers, except for those that are `needed`.
    pub(super) fn unused_files(&self, kind: Kind, needed: &BTreeSet<u32>) -> Vec<u32> {
        let usage = self.usage.lock();
        let is_unused = |file: &u32| usage.references.as_ref().is_some_and(|it| !it.contains(*file));
        self.journal
            .numbers(kind)
            .into_iter()
            .filter(|file| is_unused(file) && !needed.contains(file))
            .collect()
    }

    /// Removes unused journal files, except for those in which groups are written next: several if it
    /// `keeps_spares`, else one. No reader may know rows from before the last sync.
    pub(super) fn remove_unused_files(&self, needed: &BTreeSet<u32>, keeps_spares: bool) -> io::Result<()> {
        let Footprint { size, size_max } = self.footprint()?;
        let spares_size_max = if keeps_spares {
            SPARE_FILES * self.journal.file_size + size_max.saturating_sub(size)
        } else {
            0
        };
        let sizes = self.journal.sizes()?;
        let mut unused = self.unused_files(Kind::Values, needed);
        let mut spares_size = 0;
        for (position, number) in self.unused_files(Kind::Groups, needed).into_iter().enumerate() {
            // A file that was cut gets its full size again when it is reused.
            spares_size += sizes.get(&number).copied().unwrap_or(0).max(self.journal.file_size);
            if position > 0 && spares_size > spares_size_max {
                unused.push(number);
            }
        }
        unused.into_iter().try_for_each(|number| self.journal.remove(number))
    }

    /// Counts the next rows. Returns whether there may be more.
    pub(super) fn count_rows(&self) -> io::Result<bool> {
        let mut usage = self.usage.lock();
        self.engine.run(|db| usage.count(db))?;
        self.rows_size.store(usage.size().unwrap_or(UNKNOWN), Ordering::Relaxed);
        Ok(usage.size().is_none())
    }

    /// Returns the sizes from which the space in sled's file is estimated.
    pub(super) fn sizes(&self, unsaved: u64) -> usage::Sizes {
        // Without its size, the file counts as empty, which is the worst case.
        let file = self.engine.file_size().unwrap_or(0);
        let rows = Some(self.rows_size.load(Ordering::Relaxed)).filter(|size| *size != UNKNOWN);
        usage::Sizes { file, rows, unsaved }
    }

    /// Returns the value of `key` in `tree`.
    pub(super) fn get(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        let table = self.table(tree)?;
        let stored = self.engine.run(|_| table.get(key))?;
        stored.map(|stored| self.value(&mut Reader::new(&self.journal), stored)).transpose()
    }

    /// Returns the items of `tree` with `from <= key` and, if given, `key < to`, in ascending order. They are
    /// read on demand.
    pub(super) fn range<'a>(
        &'a self,
        tree: &str,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> io::Result<impl Iterator<Item = io::Result<(Bytes, Bytes)>> + use<'a>> {
        let (table, mut reader) = (self.table(tree)?, Reader::new(&self.journal));
        let mut items = self.engine.run(|_| table.range(from, to))?;
        Ok(std::iter::from_fn(move || {
            let item = self.engine.run(|_| items.next().transpose()).transpose()?;
            Some(item.and_then(|(key, stored)| Ok((key, self.value(&mut reader, stored)?))))
        }))
    }

    fn value(&self, reader: &mut Reader<'_>, stored: Stored) -> io::Result<Bytes> {
        match stored {
            Stored::Here(value) => Ok(value),
            Stored::InJournal(extents) => reader.read(&extents).map_err(|error| {
                // The next read may get a descriptor.
                if is_out_of_descriptors(&error) { error } else { self.engine.fail(error) }
            }),
        }
    }

    /// Returns the names of all trees, including empty ones.
    pub(super) fn names(&self) -> io::Result<BTreeSet<String>> {
        let names = self.engine.run(|db| Ok(db.names()))?;
        Ok(names.iter().map(|name| table::name_of(name)).filter(|name| name != SAVED_TREE).collect())
    }

    fn table(&self, name: &str) -> io::Result<Table> {
        let mut tables = self.tables.lock();
        if let Some(table) = tables.get(name) {
            return Ok(table.clone());
        }
        let table = self.engine.run(|db| Table::open(db, name))?;
        Ok(tables.entry(name.to_owned()).or_insert(table).clone())
    }
}

/// Inverts bits in the checksum of the last save's number, others for each format. So earlier programs refuse
/// the database before they change anything in it.
fn marked(mut item: Vec<u8>, format: Format) -> Vec<u8> {
    item.iter_mut().skip(8).for_each(|byte| *byte ^= [0, 0xff, 0x55][format as usize]);
    item
}
