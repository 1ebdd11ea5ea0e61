//! Put, delete and compare-and-set, as every node applies them to its keys.

pub(super) mod level0;

use std::io;

use bytes::Bytes;
use raft_node::machine::VersionedRows;

use super::{CommandAnswer, Expect, KeyCommand, keys, lease, row_key};

/// Applies a command.
pub(super) fn change(keys: &mut (impl Keys + ?Sized), command: KeyCommand) -> io::Result<CommandAnswer> {
    let mut existed = false;
    match command {
        KeyCommand::Put { key, value } => existed = keys.write(&key, Some(value))?,
        KeyCommand::Delete { key } => return Ok(CommandAnswer::Deleted { existed: keys.write(&key, None)? }),
        KeyCommand::Cas { key, expect, value } => {
            if let Some(mod_revision) = keys.failure(&key, &expect)? {
                return Ok(CommandAnswer::ConditionFailed { mod_revision, number: None });
            }
            existed = keys.write(&key, Some(value))?;
        }
        KeyCommand::Txn { conditions, changes } => {
            for (number, (key, expect)) in (1..).zip(conditions) {
                if let Some(mod_revision) = keys.failure(&key, &expect)? {
                    return Ok(CommandAnswer::ConditionFailed { mod_revision, number: Some(number) });
                }
            }
            for (key, value) in changes {
                existed |= keys.write(&key, value)?;
            }
        }
    }
    Ok(CommandAnswer::Written { existed })
}

/// Keys as a command sees them, whatever the format of their rows.
pub(super) trait Keys {
    /// If the condition does not hold, returns the revision of the last write to the key, if it exists.
    fn failure(&mut self, key: &[u8], expect: &Expect) -> io::Result<Option<Option<u64>>>;

    /// Sets or removes a key. Returns whether it existed before.
    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<bool>;
}

/// Keys since format level 1, with the level.
pub(super) struct VersionedKeys<'a>(pub(super) u8, pub(super) &'a mut dyn VersionedRows);

impl Keys for VersionedKeys<'_> {
    fn failure(&mut self, key: &[u8], expect: &Expect) -> io::Result<Option<Option<u64>>> {
        let Self(_, rows) = self;
        let current = keys::current(*rows, key)?;
        let holds = match (expect, &current) {
            (Expect::Absent, current) => current.is_none(),
            (Expect::Revision(_) | Expect::Value(_), None) => false,
            (Expect::Revision(revision), Some(version)) => version.revision == *revision,
            (Expect::Value(value), Some(version)) => {
                version.size as usize == value.len() && rows.version_value(&row_key(key), version)? == *value
            }
        };
        Ok((!holds).then_some(current.map(|version| version.revision)))
    }

    fn write(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<bool> {
        let Self(level, rows) = self;
        let before = keys::write(*rows, key, value, 0)?;
        if let Some(held) = before.map(|before| before.tag).filter(|held| *held != 0) {
            lease::end_lost(*rows, *level, held)?;
        }
        Ok(before.is_some())
    }
}
