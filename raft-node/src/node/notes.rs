//! Methods for a reader that follows the whole state: pins give it the versioned changes, and notes the others.

use raft_types::Lineage;

use super::Node;
use crate::machine::StateMachine;
use crate::mvcc::{Applied, Note};

impl<S: StateMachine> Node<S> {
    /// Keeps the machine's newest notes from now on, up to `size_max` bytes. By default, none are kept.
    pub fn keep_notes(&self, size_max: usize) {
        self.lifecycle.engine.keep_notes(size_max);
    }

    /// Returns the notes of the applied entries after `index`, or `None` if this node does not have all of them.
    pub fn notes_after(&self, index: u64) -> Option<Vec<Note>> {
        self.lifecycle.engine.notes_after(index)
    }

    /// Returns the [number](crate::machine::Moment::entry) of the last applied entry.
    pub fn entry_number(&self) -> u64 {
        self.lifecycle.engine.entry_number()
    }

    /// Returns the lineage of the applied entries. It is empty below format level 8.
    pub fn lineage(&self) -> Lineage {
        self.lifecycle.engine.lineage()
    }

    /// Returns a watermark whose revision is exactly that of its entry, or `None` while there is none.
    pub fn settled(&self) -> Option<Applied> {
        self.lifecycle.engine.settled()
    }
}
