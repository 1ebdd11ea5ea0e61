//! Notes: what the machine reports about changes that have no versions, for readers that follow its state.
//!
//! They are bounded, and are not a part of the replicated state. All nodes make the same ones, so a reader can continue on
//! another node. A node that keeps notes saves them with its rows, so that a reader can also continue after a restart:
//! ```text
//! 0x06                              row: complete after u64 | maximum size u64
//! 0x06 | number u64 | piece u32     row: piece of ( index u64 | revision u64 | wall clock u64 | is late u8 | content )
//! ```

use std::collections::VecDeque;
use std::io;

use bytes::{Buf, Bytes};

use super::row::{CLASS_NOTE, Key, Origin, Row, VALUE_PIECE_SIZE, damaged, key_of};
use super::tree::{BATCH_ROWS_MAX, Tree};
use crate::disk::join;

/// Report of the machine, with its place among the versioned changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Note {
    /// Index of the entry that made it.
    pub index: u64,
    /// Last revision that had begun then.
    pub revision: u64,
    /// That revision had ended already.
    pub is_late: bool,
    /// Wall clock of the entry, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// Bytes of the machine.
    pub content: Bytes,
}

impl Note {
    fn encode(&self) -> Bytes {
        let [index, revision, wall_ms] = [self.index, self.revision, self.wall_ms].map(u64::to_be_bytes);
        [&index[..], &revision, &wall_ms, &[u8::from(self.is_late)], &self.content].concat().into()
    }

    fn decode(mut bytes: Bytes) -> Option<Self> {
        Some(Self {
            index: bytes.try_get_u64().ok()?,
            revision: bytes.try_get_u64().ok()?,
            wall_ms: bytes.try_get_u64().ok()?,
            is_late: bytes.try_get_u8().ok()? != 0,
            content: bytes,
        })
    }

    fn piece_count(&self) -> usize {
        (HEAD_SIZE + self.content.len()).div_ceil(VALUE_PIECE_SIZE)
    }
}

/// Newest notes, in their order.
pub(crate) struct Notes {
    queue: VecDeque<Note>,
    size: usize,
    pub(crate) size_max: usize,
    /// The queue has all notes of the entries after this index.
    complete_after: u64,
    /// Number of the first note in the queue.
    first_number: u64,
    /// Number of notes, from the front of the queue, that are saved.
    saved_count: usize,
    /// Keys of saved rows whose notes have left the queue.
    dropped: Vec<Key>,
}

impl Notes {
    /// Begins after the entry at `index`. Nothing is kept until `size_max` is raised.
    pub(crate) fn new(index: u64) -> Self {
        Self {
            queue: VecDeque::new(),
            size: 0,
            size_max: 0,
            complete_after: index,
            first_number: 0,
            saved_count: 0,
            dropped: Vec::new(),
        }
    }

    /// Reads the notes of the last save; `None` if it had none. They keep their limit, because entries are applied again
    /// before the reader is back.
    pub(crate) fn load(tree: &Tree) -> io::Result<Option<Self>> {
        let Some(mut limits) = tree.value(&[CLASS_NOTE])? else { return Ok(None) };
        let invalid = || damaged(&[CLASS_NOTE], "the notes for the backups");
        let mut notes = Self::new(limits.try_get_u64().map_err(|_| invalid())?);
        notes.size_max = limits.try_get_u64().map_err(|_| invalid())? as usize;

        let mut encoded: Vec<Vec<u8>> = Vec::new();
        for row in tree.rows(&[CLASS_NOTE, 0], &[CLASS_NOTE + 1], BATCH_ROWS_MAX) {
            let (key, (_, piece)) = row?;
            let number = key.slice(1..).try_get_u64().map_err(|_| invalid())?;
            if encoded.is_empty() {
                notes.first_number = number;
            }
            if number == notes.first_number + encoded.len() as u64 {
                encoded.push(Vec::new());
            } else if number + 1 != notes.first_number + encoded.len() as u64 {
                return Err(invalid());
            }
            encoded.last_mut().ok_or_else(invalid)?.extend_from_slice(&piece);
        }

        for bytes in encoded {
            let note = Note::decode(bytes.into()).ok_or_else(invalid)?;
            notes.size += size_of_note(&note);
            notes.queue.push_back(note);
        }
        notes.saved_count = notes.queue.len();
        Ok(Some(notes))
    }

    /// Adds a note, and drops the oldest ones beyond the limit.
    pub(crate) fn add(&mut self, note: Note) {
        self.size += size_of_note(&note);
        self.queue.push_back(note);
        while self.size > self.size_max
            && let Some(oldest) = self.queue.pop_front()
        {
            self.size -= size_of_note(&oldest);
            self.complete_after = oldest.index;
            if self.saved_count > 0 {
                self.saved_count -= 1;
                self.dropped
                    .extend((0..oldest.piece_count()).map(|piece| piece_key(self.first_number, piece)));
            }
            self.first_number += 1;
        }
    }

    /// Returns the items that the next save must write or remove. Call [`Notes::set_saved`] after it.
    pub(crate) fn unsaved_items(&self) -> Vec<(Key, Option<Bytes>)> {
        let item = |key: Key, value: Bytes| {
            let Row(head, tail) = Row::of(&key, Origin::default(), &value);
            (key, Some(join(&head, &tail)))
        };
        let mut items: Vec<_> = self.dropped.iter().map(|key| (key.clone(), None)).collect();
        let first_unsaved = self.first_number + self.saved_count as u64;
        for (number, note) in (first_unsaved..).zip(self.queue.range(self.saved_count..)) {
            let bytes = note.encode();
            for (piece, value) in bytes.chunks(VALUE_PIECE_SIZE).enumerate() {
                items.push(item(piece_key(number, piece), bytes.slice_ref(value)));
            }
        }
        let limits = [self.complete_after, self.size_max as u64].map(u64::to_be_bytes).concat();
        items.push(item(key_of(CLASS_NOTE, &[]), limits.into()));
        items
    }

    pub(crate) fn set_saved(&mut self) {
        self.saved_count = self.queue.len();
        self.dropped.clear();
    }

    /// Returns the notes of the entries after `index`, or `None` if some are not kept.
    pub(crate) fn after(&self, index: u64) -> Option<Vec<Note>> {
        let first = self.queue.partition_point(|note| note.index <= index);
        (index >= self.complete_after).then(|| self.queue.range(first..).cloned().collect())
    }
}

fn piece_key(number: u64, piece: usize) -> Key {
    key_of(CLASS_NOTE, &[&number.to_be_bytes(), &(piece as u32).to_be_bytes()])
}

/// Size in bytes of an encoded note without its content.
const HEAD_SIZE: usize = 3 * 8 + 1;

fn size_of_note(note: &Note) -> usize {
    size_of::<Note>() + note.content.len()
}

#[cfg(test)]
mod tests {
    use rpc_core::sim::World;

    use super::*;
    use crate::disk::sim::{SimDisk, SimDiskOptions};
    use crate::state::levels::LEVEL;

    #[test]
    fn a_reader_gets_all_notes_after_its_entry_or_none() {
        let note = |index| Note { index, revision: 1, is_late: true, wall_ms: 0, content: Bytes::new() };
        let mut notes = Notes::new(10);
        notes.size_max = 3 * size_of::<Note>();
        assert_eq!((notes.after(9), notes.after(10)), (None, Some(Vec::new())));
        for index in [11, 11, 12, 13] {
            notes.add(note(index));
        }
        assert_eq!(notes.after(10), None, "one of the two notes of entry 11 is gone");
        assert_eq!(notes.after(11), Some(vec![note(12), note(13)]));
    }

    #[test]
    fn saved_notes_are_loaded_whole_and_dropped_ones_leave_no_rows() {
        let world = World::new(1);
        let disk = SimDisk::new(world.fork_random(), SimDiskOptions::default()).open(&world.start(1));
        let tree = Tree::open(&disk.store).unwrap();
        assert!(Notes::load(&tree).unwrap().is_none());

        // Each note needs two rows, and two of them fit.
        let content = Bytes::from(vec![7; VALUE_PIECE_SIZE]);
        let note = |index| Note { index, revision: 1, is_late: true, wall_ms: 2, content: content.clone() };
        let mut notes = Notes::new(10);
        notes.size_max = 2 * size_of_note(&note(0));
        for index in 11..=15 {
            notes.add(note(index));
            tree.write(&notes.unsaved_items(), LEVEL).unwrap();
            notes = Notes::load(&tree).unwrap().unwrap();
        }
        assert_eq!((notes.after(12), notes.after(13)), (None, Some(vec![note(14), note(15)])));
        assert_eq!(tree.stored(&[CLASS_NOTE], &[u8::MAX], 100).unwrap().len(), 1 + 2 * 2);
    }
}
