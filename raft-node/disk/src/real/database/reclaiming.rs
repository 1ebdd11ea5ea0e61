//! Garbage collection of the journal: empties files with outdated data, so that they can be reused or removed.
//!
//! The files are chosen once, so the work ends even while writes leave new outdated data. It is done in steps of
//! one file's size, each of which frees the space for the next one. Saves can come in between.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use sled::IVec;

use super::cleaning;
use crate::real::journal::journal_files::JournalFiles;
use crate::real::rows::references::{FileUse, References};
use crate::real::rows::table::Table;
use crate::real::rows::usage::Usage;

/// Defragmenting empties a file if at least this part of it is outdated.
const GARBAGE_PART_MIN: u64 = 16;
/// Number of files' worth of outdated data that may stay, if there are few values.
const GARBAGE_FILES: u64 = 4;

/// Reason for emptying files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The journal exceeds [`Footprint::size_max`]. Emptying the files that are at least half outdated ends that, and copies
    /// no more than it frees.
    Bound,
    /// Nearly all outdated data shall go.
    Defragment,
}

/// Space of the files to which rows refer, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Footprint {
    pub(crate) size: u64,
    /// Twice the size of their values, or a few files more than the values.
    pub(crate) size_max: u64,
}

impl Footprint {
    pub(super) fn of(journal: &JournalFiles, references: &References) -> io::Result<Self> {
        let size = references.uses(&journal.sizes()?).iter().map(|file| file.used + file.garbage).sum();
        let used = references.length();
        Ok(Self { size, size_max: used + used.max(GARBAGE_FILES * journal.file_size) })
    }
}

/// A plan for each goal. Defragmenting frees little in each step, so it alone would not keep up with a busy node.
#[derive(Default)]
pub(super) struct Plans {
    bound: Plan,
    defragment: Plan,
}

impl Plans {
    pub(super) fn of(&mut self, goal: Goal) -> &mut Plan {
        match goal {
            Goal::Bound => &mut self.bound,
            Goal::Defragment => &mut self.defragment,
        }
    }
}

/// Files that are still to be emptied.
#[derive(Default)]
pub(super) struct Plan {
    /// The last one gives back most for its values.
    files: Vec<FileUse>,
    /// Packs that refer to each of them. A pack keeps its key until it is removed.
    packs: BTreeMap<u32, BTreeSet<PackName>>,
    tables: Vec<Table>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PackName {
    /// Index in [`Plan::tables`].
    table: usize,
    key: IVec,
}

impl Plan {
    /// Chooses the files. `references` are those of `tables`, none of which may be removed while the plan is used.
    pub(super) fn new(
        goal: Goal,
        tables: Vec<Table>,
        journal: &JournalFiles,
        references: &References,
    ) -> sled::Result<Self> {
        let mut files = references.uses(&journal.sizes()?);
        files.retain(|file| match goal {
            Goal::Bound => file.garbage >= file.used,
            Goal::Defragment => {
                // A new file would have a head, too.
                let gain = file.garbage.saturating_sub(journal.page_size);
                gain * GARBAGE_PART_MIN >= file.used + gain
            }
        });
        if files.is_empty() {
            return Ok(Self::default());
        }
        files.sort_unstable_by_key(|file| (file.garbage * 1_000 / file.used, Reverse(file.number)));
        let mut packs: BTreeMap<_, _> = files.iter().map(|file| (file.number, BTreeSet::new())).collect();
        for (index, table) in tables.iter().enumerate() {
            for key in table.pack_keys() {
                let key = key?;
                for extent in table.pack(key.clone())?.extents() {
                    if let Some(names) = packs.get_mut(&extent.file) {
                        names.insert(PackName { table: index, key: key.clone() });
                    }
                }
            }
        }
        Ok(Self { files, packs, tables })
    }

    pub(super) fn is_done(&self) -> bool {
        self.files.is_empty()
    }

    /// Moves the values out of the next files. The next sync of the database makes their rows durable. If the
    /// disk has no space for them, the plan ends.
    pub(super) fn step(&mut self, journal: &JournalFiles, usage: &mut Usage) -> sled::Result<()> {
        let emptied = self.take_files(journal.file_size, cleaning::moved_size_max(journal)?);
        let names: BTreeSet<PackName> =
            emptied.iter().filter_map(|file| self.packs.remove(file)).flatten().collect();
        let packs = names.into_iter().map(|PackName { table, key }| self.tables[table].pack(key));
        if emptied.is_empty() || !cleaning::move_out(&emptied, packs, journal, usage)? || self.is_done() {
            *self = Self::default();
        }
        Ok(())
    }

    /// Takes the next files whose values fit into `file_size` bytes, or a single larger one. Their values have at
    /// most `size_max` bytes.
    fn take_files(&mut self, file_size: u64, size_max: u64) -> BTreeSet<u32> {
        let mut taken = BTreeSet::new();
        let mut size = 0;
        while let Some(file) = self.files.pop() {
            if file.used > size_max {
                // A smaller one may still fit.
                continue;
            }
            if !taken.is_empty() && size + file.used > file_size.min(size_max) {
                self.files.push(file);
                break;
            }
            size += file.used;
            taken.insert(file.number);
        }
        taken
    }
}
