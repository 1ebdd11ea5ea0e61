//! Moves values to new files, if there are few in a journal file, so that it can be written again.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;

use crate::real::journal::journal_files::{Extent, Extents, JournalFiles, Kind, Reader};
use crate::real::rows::memory::Memory;
use crate::real::rows::table::{KEPT_SIZE_MIN, Pack};
use crate::real::rows::usage::Usage;
use crate::{is_out_of_descriptors, plant};

/// Log entries and values stay in their journal file if they need at least this part of it. Fewer ones are
/// copied, because it costs less to write the same files again than new ones.
const KEPT_PART_MIN: u64 = 4;
/// Size in bytes at which values are written.
const BUFFER_SIZE: usize = 1024 * 1024;

/// Moves the values of a full file, if there are few. Returns the changes with their new places.
pub(super) fn move_few(files: &JournalFiles, memory: &Memory) -> io::Result<Option<Memory>> {
    let values = memory.trees.values().flat_map(|tree| tree.items.values().flatten());
    if values.map(|value| value.len() as u64).sum::<u64>() >= files.file_size / KEPT_PART_MIN {
        return Ok(None);
    }
    let mut moved = memory.clone();
    let values = moved.trees.values_mut().flat_map(|tree| tree.items.values_mut().flatten());
    let values = values.filter(|value| value.len() >= KEPT_SIZE_MIN);
    let is_moved = move_values(files, values.map(|value| (Ok(value.bytes()), &mut value.extents)))?;
    Ok(is_moved.then_some(moved))
}

/// Returns the size in bytes of the values that may be moved at once. The database and the log need space too,
/// and the node stops if they get none.
pub(super) fn moved_size_max(files: &JournalFiles) -> io::Result<u64> {
    Ok(files.space()?.free / 2)
}

/// Moves the values that `packs` have in the files `emptied`. Returns false if there is no space for them: then
/// nothing has changed.
pub(super) fn move_out<'a>(
    emptied: &BTreeSet<u32>,
    packs: impl Iterator<Item = sled::Result<Pack<'a>>>,
    files: &JournalFiles,
    usage: &mut Usage,
) -> sled::Result<bool> {
    let mut changed = Vec::new();
    for pack in packs {
        let pack = pack?;
        if pack.extents().any(|extent| emptied.contains(&extent.file)) {
            changed.push(pack);
        }
    }
    if changed.is_empty() {
        return Ok(true);
    }
    let mut reader = Reader::new(files);
    let is_moved = |places: &[Extent]| places.iter().any(|place| emptied.contains(&place.file));
    let places = changed.iter_mut().flat_map(|pack| pack.extents_mut()).filter(|places| is_moved(places));
    if !move_values(files, places.map(|places| (reader.read(places), places)))? {
        return Ok(false);
    }
    for pack in changed {
        pack.write(usage)?;
    }
    tracing::debug!(files = ?emptied, "values were moved out of files of the journal");
    Ok(true)
}

/// Writes values to a new file, makes them durable, and sets their places. Returns false if there is no space
/// for them: then the places are invalid.
fn move_values<'a>(
    files: &JournalFiles,
    values: impl Iterator<Item = (io::Result<Bytes>, &'a mut Extents)>,
) -> io::Result<bool> {
    let written = files.create(Kind::Values).and_then(|new| {
        let mut buffer = Vec::new();
        // Position at which the buffer will be written.
        let mut position = new.begin();
        for (value, places) in values {
            let value = value?;
            *places = [position.extent(buffer.len(), value.len())][..].into();
            buffer.extend_from_slice(&value);
            if buffer.len() >= BUFFER_SIZE {
                new.file.write_all_at(&buffer, position.offset)?;
                position.offset += buffer.len() as u64;
                buffer.clear();
            }
        }
        new.file.write_all_at(&buffer, position.offset)?;
        if plant::NO_FDATASYNC.is_planted() || plant::VALUES_NOT_SYNCED.is_planted() {
            return Ok(());
        }
        new.file.sync_all()
    });
    match written {
        Err(error) if error.kind() == io::ErrorKind::StorageFull || is_out_of_descriptors(&error) => {
            tracing::warn!(%error, "values cannot be moved out of files of the journal now");
            Ok(false)
        }
        written => written.map(|()| true),
    }
}
