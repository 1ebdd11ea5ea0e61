//! Start of a store whose database has lost saves.
//!
//! sled takes damage in its file for a torn end, and silently drops all that follows. The journal may still have every group
//! since then, which can be far more than fits into memory. So they are saved again, one file at a time.

use std::collections::BTreeMap;
use std::io;

use super::group::load;
use crate::is_queue;
use crate::real::database::Database;
use crate::real::journal::UnsavedGroup;
use crate::real::rows::memory::{Memory, Tree};
use crate::real::rows::table::{Format, Packing};

/// Number of files whose groups an intact database may lack: the active one, and the one before.
const LOADED_FILES_MAX: usize = 2;

/// Saves the `groups` that the database lacks, except for those of the last two files. Returns those.
pub(super) fn save_older_files<'a>(
    database: &Database,
    groups: &'a [UnsavedGroup],
) -> io::Result<&'a [UnsavedGroup]> {
    let mut files: Vec<_> = groups.chunk_by(|one, next| one.begin.file == next.begin.file).collect();
    files.truncate(files.len().saturating_sub(LOADED_FILES_MAX));
    if files.is_empty() {
        return Ok(groups);
    }
    tracing::warn!(
        files = files.len(),
        "the database was damaged, and is repaired from the journal: check this node's disk"
    );

    let mut saved_count = 0;
    for file in files {
        let memory = load(file, &database.journal)?;
        saved_count += file.len();
        database.save_packed(&memory, groups[saved_count - 1].number, &packing_of(database, &memory)?)?;
    }
    database.measure()?;
    Ok(&groups[saved_count..])
}

/// Returns a packing that leaves the values of `memory` in the journal, if the store has done so before.
///
/// The state chooses the packing, but only once it has been read from this store. Without any, all values would be copied into
/// sled, whose file does not shrink again. Reads find an item with any packing.
fn packing_of(database: &Database, memory: &Memory) -> io::Result<BTreeMap<String, Packing>> {
    // Values refer to log entries only in that format. The database may have lost the save that began it.
    let keeps_values = database.saved()?.1 == Format::Values || !memory.files.is_empty();
    if !keeps_values {
        return Ok(BTreeMap::new());
    }
    let packing = |(name, tree): (&String, &Tree)| {
        // The indexes of log entries begin with zeros.
        let first = if is_queue(name) { 0 } else { main_class(tree)? };
        Some((name.clone(), Packing { first, format: Format::Values }))
    };
    Ok(memory.trees.iter().filter_map(packing).collect())
}

/// Returns the first byte of the keys whose values have the most bytes in log entries, if any have some.
fn main_class(tree: &Tree) -> Option<u8> {
    let mut sizes = BTreeMap::<u8, usize>::new();
    for (key, value) in &tree.items {
        if let (Some(class), Some(value)) = (key.first(), value)
            && !value.tail.is_empty()
        {
            *sizes.entry(*class).or_default() += value.tail.len();
        }
    }
    sizes.into_iter().max_by_key(|(_, size)| *size).map(|(class, _)| class)
}
