//! Put, delete and compare-and-set (cas), as every node applies them to its keys.
//!
//! A command gets here only once its entry is committed, and entries are applied one at a time. So nothing can come between
//! the comparison and the write of a cas, and every node gets the same answer.

pub(super) mod level0;

use std::io;

use bytes::Bytes;
use raft_node::machine::VersionedRows;

use super::{CommandAnswer, Expect, KeyCommand, keys, lease, row_key};

/// Applies a command, and returns its answer. A failed condition changes nothing.
pub(super) fn apply(keys: &mut impl Keys, command: KeyCommand) -> io::Result<CommandAnswer> {
    Ok(match command {
        KeyCommand::Put { key, value } => CommandAnswer::Written { existed: keys.write(&key, Some(value))? },
        KeyCommand::Delete { key } => CommandAnswer::Deleted { existed: keys.write(&key, None)? },
        KeyCommand::Cas { key, expect, value } => match keys.check(&key, &expect)? {
            Check::Holds => CommandAnswer::Written { existed: keys.write(&key, Some(value))? },
            Check::Failed { mod_revision } => CommandAnswer::ConditionFailed { mod_revision, number: None },
        },
        KeyCommand::Txn { conditions, changes } => {
            // All conditions come before the first change, so there is never anything to undo.
            for (number, (key, expect)) in (1..).zip(conditions) {
                if let Check::Failed { mod_revision } = keys.check(&key, &expect)? {
                    return Ok(CommandAnswer::ConditionFailed { mod_revision, number: Some(number) });
                }
            }

            let mut existed = false;
            for (key, value) in changes {
                existed |= keys.write(&key, value)?;
            }
            CommandAnswer::Written { existed }
        }
    })
}

/// Keys as a command sees them, whatever the format of their rows.
pub(super) trait Keys {
    /// Compares the present state of a key with the expected one.
    fn check(&mut self, key: &[u8], expect: &Expect) -> io::Result<Check>;

    /// Sets a key, or removes it if `value` is `None`. Returns whether it existed before.
    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<bool>;
}

/// Result of a condition.
pub(super) enum Check {
    Holds,
    Failed {
        /// Revision of the last write to the key, or `None` if the key does not exist.
        mod_revision: Option<u64>,
    },
}

/// Keys with their history (MVCC).
pub(super) struct VersionedKeys<'a> {
    pub(super) rows: &'a mut dyn VersionedRows,
    /// Format level of the cluster.
    pub(super) level: u8,
}

impl Keys for VersionedKeys<'_> {
    fn check(&mut self, key: &[u8], expect: &Expect) -> io::Result<Check> {
        let current = keys::current(self.rows, key)?;
        let holds = match (expect, &current) {
            (Expect::Absent, current) => current.is_none(),
            (Expect::Revision(_) | Expect::Value(_), None) => false,
            (Expect::Revision(revision), Some(version)) => version.revision == *revision,
            // The size is in memory, while the value may have to be read from the disk.
            (Expect::Value(value), Some(version)) => {
                version.size as usize == value.len()
                    && self.rows.version_value(&row_key(key), version)? == *value
            }
        };
        Ok(if holds { Check::Holds } else { Check::Failed { mod_revision: current.map(|it| it.revision) } })
    }

    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<bool> {
        let before = keys::write(self.rows, key, value, NO_LEASE)?;
        // The tag of a version is its lease. A lease that was granted for its keys ends with the last one.
        if let Some(held) = before.map(|before| before.tag).filter(|held| *held != NO_LEASE) {
            lease::end_lost(self.rows, self.level, held)?;
        }
        Ok(before.is_some())
    }
}

const NO_LEASE: u64 = 0;
