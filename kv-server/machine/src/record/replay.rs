//! Replay of records into an empty state: those of a backup, or of an import from another store.
//!
//! [`Replay`] is a state machine that makes the rows of [`KvMachine`](crate::KvMachine). It runs only on the disk of a
//! stopped node. Each of its commands is one byte that says whether its records belong to the full snapshot, and then
//! these records.

use std::io;

use bytes::{Buf, Bytes};
use raft_node::machine::{ApplyContext, Moment, Rows, StateMachine, Version, VersionedRows, VersionsRead};

use crate::record::{KeyVersion, Record, unversioned};
use crate::{auth, keys, lease, row_key};

/// State machine that applies the records of a backup.
#[derive(Clone, Copy, Debug)]
pub struct Replay;

/// Returns the commands with these records. `is_full` says that they belong to a full snapshot.
pub fn commands(
    is_full: bool,
    records: impl Iterator<Item = io::Result<Record>>,
) -> impl Iterator<Item = io::Result<Bytes>> {
    let mut records = records.fuse();
    // Even a snapshot without records needs a command, which marks the rows as those of the newest format.
    let mut is_first = true;
    std::iter::from_fn(move || {
        let mut command = vec![u8::from(is_full)];
        while command.len() < COMMAND_SIZE_FULL {
            match records.next() {
                Some(Ok(record)) => record.encode(&mut command),
                Some(Err(error)) => return Some(Err(error)),
                None => break,
            }
        }
        (std::mem::take(&mut is_first) || command.len() > 1).then(|| Ok(command.into()))
    })
}

impl StateMachine for Replay {
    fn apply(&self, _: &ApplyContext, _: &mut dyn Rows, _: &Bytes) -> io::Result<Bytes> {
        Err(io::Error::other("a replay begins at the highest format level"))
    }

    fn unversioned_digest(&self, rows: &dyn VersionsRead) -> io::Result<u64> {
        unversioned::digest(rows)
    }

    fn apply_versioned(
        &self,
        moment: &Moment,
        rows: &mut dyn VersionedRows,
        command: &Bytes,
    ) -> io::Result<Bytes> {
        rows.set_mark(rows.mark() | keys::ALL_ADOPTED);
        let mut records = command.clone();
        let is_full = records.get_u8() != 0;
        if !is_full {
            // The command before may have ended within a revision.
            rows.resume_revision();
        }
        while let Some(record) = Record::decode(&mut records) {
            match record {
                Record::Key(key) if is_full => rows.adopt(&row_key(&key.key), version_of(&key), key.value)?,
                Record::Key(key) => write(rows, &key)?,
                Record::Deleted(key) => rows.remove(&row_key(&key))?,
                Record::Revision { .. } => {
                    rows.end_revision();
                    rows.take_revision();
                }
                Record::Step { .. } => {}
                Record::Lease { id, ttl_ms, outlives_keys } => {
                    if lease::find(rows, id)?.is_none() {
                        lease::grant(rows, moment, id, ttl_ms)?;
                    }
                    if outlives_keys {
                        lease::unbind(rows, id)?;
                    }
                }
                Record::LeaseEnded(id) => {
                    if let Some(found) = lease::find(rows, id)? {
                        lease::remove(rows, id, found)?;
                    }
                }
                Record::Access { row, value } => auth::restore_row(rows, &row, value)?,
            }
        }
        assert!(records.is_empty(), "a command has whole records");
        Ok(Bytes::new())
    }
}

/// Writes the next version of a key, and checks that it is the one in the backup.
fn write(rows: &mut dyn VersionedRows, key: &KeyVersion) -> io::Result<()> {
    let row = row_key(&key.key);
    if key.created == key.modified {
        // One transaction may have deleted the key and created it again.
        rows.remove(&row)?;
    }
    rows.set(&row, key.value.clone(), key.lease)?;
    if rows.version(&row, key.modified) != Some(version_of(key)) {
        let reason =
            format!("revision {} of the backup does not follow from the ones before it", key.modified);
        return Err(io::Error::other(reason));
    }
    Ok(())
}

/// Returns the numbers of a key as the rows have them.
pub fn version_of(key: &KeyVersion) -> Version {
    let size = key.value.len() as u32;
    Version { revision: key.modified, created: key.created, number: key.version, tag: key.lease, size }
}

/// Size in bytes at which a command ends. The largest record still fits after it.
const COMMAND_SIZE_FULL: usize = 32 * 1024;
