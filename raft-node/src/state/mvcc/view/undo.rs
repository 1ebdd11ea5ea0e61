//! Rollback of a command that exceeds a limit, or is invalid.
//!
//! A command changes the state in place. The limits depend only on the command and the replicated state, so every member finds
//! the same excess, and takes back the same changes.

use std::io;

use bytes::Bytes;

use super::super::replica::Replica;
use crate::machine::{Memo, Rollback};

/// State before a command, as far as the tree and the index do not record it.
#[derive(Default)]
pub(super) struct Undo {
    revision: u64,
    machine_hash: u128,
    row_change_count: usize,
    /// Keys of the rows that the command has adopted. They are not among the changes.
    pub(super) adopted: Vec<Bytes>,
    /// The command has used an operation that has no undo: a bulk removal, a note, or one for imports and copies. Only the
    /// key-value store has these, and it checks its limits before it proposes a command.
    pub(super) is_impossible: bool,
}

impl Undo {
    /// Begins to record the changes of a command.
    pub(super) fn begin(replica: &mut Replica) -> Self {
        replica.tree.record_changes();
        Self {
            revision: replica.head.revision(),
            machine_hash: replica.machine_hash,
            row_change_count: replica.row_changes.len(),
            adopted: Vec::new(),
            is_impossible: false,
        }
    }

    /// Takes back the changes of a command that has failed with `error`, if that is a [`Rollback`]. Returns any other error.
    pub(super) fn roll_back(self, replica: &mut Replica, error: io::Error) -> io::Result<Rollback> {
        if self.is_impossible {
            return Err(error);
        }
        let rollback = error.downcast::<Rollback>()?;

        replica.tree.undo_changes();
        replica.versions.undo_changes_after(self.revision);
        for key in &self.adopted {
            replica.versions.undo_newest_version(key);
        }
        replica.machine_hash = self.machine_hash;
        replica.row_changes.truncate(self.row_change_count);
        replica.memo = Memo::default();
        Ok(rollback)
    }
}
