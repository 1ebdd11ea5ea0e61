//! Methods for a reader that follows the whole state: pins give it the versioned changes, and notes the others.

use raft_types::Lineage;

use super::Node;
use crate::host::{Applied, Note};
use crate::machine::StateMachine;

impl<S: StateMachine> Node<S> {
    /// Keeps the machine's newest notes from now on, up to `size_max` bytes. By default, none are kept.
    #[doc(hidden)]
    pub fn keep_notes(&self, size_max: usize) {
        self.lifecycle.host.keep_notes(size_max);
    }

    /// Returns the notes of the applied entries after `index`, or `None` if this node does not have all of them.
    #[doc(hidden)]
    pub fn notes_after(&self, index: u64) -> Option<Vec<Note>> {
        self.lifecycle.host.notes_after(index)
    }

    /// Returns the [number](crate::machine::Moment::entry) of the last applied entry.
    #[doc(hidden)]
    pub fn entry_number(&self) -> u64 {
        self.lifecycle.host.entry_number()
    }

    /// Returns the lineage of the applied entries. It is empty below format level 8.
    #[doc(hidden)]
    pub fn lineage(&self) -> Lineage {
        self.lifecycle.host.lineage()
    }

    /// Returns a watermark whose revision is exactly that of its entry, or `None` while there is none.
    #[doc(hidden)]
    pub fn settled(&self) -> Option<Applied> {
        self.lifecycle.host.settled()
    }
}
