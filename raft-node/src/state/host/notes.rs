//! Notes: what the machine reports about changes that have no versions, for readers that follow its state.
//!
//! They are kept in memory, are bounded, and are not a part of the replicated state. All nodes make the same ones, so
//! a reader can continue on another node.

use std::collections::VecDeque;

use bytes::Bytes;

/// Report of the machine, with its place among the versioned changes.
#[doc(hidden)]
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

/// Newest notes, in their order.
pub(super) struct Notes {
    queue: VecDeque<Note>,
    size: usize,
    pub(super) size_max: usize,
    /// The queue has all notes of the entries after this index.
    complete_after: u64,
}

impl Notes {
    /// Begins after the entry at `index`. Nothing is kept until `size_max` is raised.
    pub(super) fn new(index: u64) -> Self {
        Self { queue: VecDeque::new(), size: 0, size_max: 0, complete_after: index }
    }

    /// Adds a note, and drops the oldest ones beyond the limit.
    pub(super) fn add(&mut self, note: Note) {
        self.size += size_of_note(&note);
        self.queue.push_back(note);
        while self.size > self.size_max
            && let Some(oldest) = self.queue.pop_front()
        {
            self.size -= size_of_note(&oldest);
            self.complete_after = oldest.index;
        }
    }

    /// Returns the notes of the entries after `index`, or `None` if some are not kept.
    pub(super) fn after(&self, index: u64) -> Option<Vec<Note>> {
        let first = self.queue.partition_point(|note| note.index <= index);
        (index >= self.complete_after).then(|| self.queue.range(first..).cloned().collect())
    }
}

fn size_of_note(note: &Note) -> usize {
    size_of::<Note>() + note.content.len()
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
