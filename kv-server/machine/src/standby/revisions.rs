//! Revisions of the source, applied under their own numbers. Each is checked first, and appears whole or not at all.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use raft_node::machine::{Moment, RowSet, VersionedRows, VersionsRead};
use raft_node::offline::REVISION_STEP;

use super::command::{Outcome, Part};
use super::{UNKNOWN_TTL_MS, copied, damaged};
use crate::lease::SourceLease;
use crate::record::replay::version_of;
use crate::record::{KeyVersion, Record};
use crate::{KEY_SIZE_MAX, keys, lease, plant, row_key};

/// Change within a revision.
enum Change {
    Put(KeyVersion),
    Delete(Bytes),
    DeleteAll(RowSet),
}

/// Applies the encoded records of whole revisions.
pub(super) fn apply(rows: &mut dyn VersionedRows, moment: &Moment, records: Bytes) -> io::Result<Outcome> {
    let mut revisions: Vec<(u64, Vec<Change>)> = Vec::new();
    for record in decode(records)? {
        match (record, revisions.last_mut()) {
            (Record::Revision { revision, .. }, _) => revisions.push((revision, Vec::new())),
            (record, Some((_, changes))) => changes.push(change_of(record)?),
            (_, None) => return Err(damaged()),
        }
    }
    for (revision, changes) in revisions {
        if !apply_one(rows, moment, revision, changes)? {
            return Ok(Outcome::Diverged(revision));
        }
    }
    Ok(Outcome::Done)
}

/// Applies one revision that has come in parts.
pub(super) fn apply_parts(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    revision: u64,
    parts: &[Part],
) -> io::Result<Outcome> {
    let mut changes = Vec::new();
    for part in parts {
        match part {
            Part::Records(records) => {
                for record in decode(records.clone())? {
                    changes.push(change_of(record)?);
                }
            }
            Part::Deletes { first, last, lease } => {
                let keys = keys::set_of(first, Some(&[last, &[0][..]].concat()));
                changes.push(Change::DeleteAll(RowSet { tag: *lease, ..keys }));
            }
        }
    }
    Ok(if apply_one(rows, moment, revision, changes)? { Outcome::Done } else { Outcome::Diverged(revision) })
}

/// Applies a revision. Returns false, and changes nothing, if it cannot be the next one.
fn apply_one(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    revision: u64,
    changes: Vec<Change>,
) -> io::Result<bool> {
    let newest = rows.span().newest;
    // The source has skipped the revisions up to this one, if it is not the newest.
    let before = revision.saturating_sub(u64::from(!changes.is_empty()));
    let is_next = before == newest && !changes.is_empty() || before >= newest.saturating_add(REVISION_STEP);
    if !is_next || !fit(rows, revision, &changes) {
        return Ok(false);
    }
    if before > newest {
        copied(rows)?.skip_to(before);
    }
    for change in changes {
        match change {
            Change::Put(mut key) => {
                if plant::FOLLOWER_DROPS_LEASE.is_planted() {
                    key.lease = 0;
                }
                name_lease(rows, moment, key.lease)?;
                // The index may keep the value, but must not keep the whole command with it.
                let value = Bytes::copy_from_slice(&key.value);
                copied(rows)?.set_version(&row_key(&key.key), version_of(&key), value)?;
            }
            Change::Delete(key) => delete(rows, &key)?,
            Change::DeleteAll(set) => drop(rows.remove_all(&set)?),
        }
    }
    rows.end_revision();
    Ok(true)
}

fn delete(rows: &mut dyn VersionedRows, key: &[u8]) -> io::Result<()> {
    let row = row_key(key);
    // The source has created the key in the same revision. Removing nothing would leave no event, and take no revision.
    if rows.version(&row, rows.span().newest).is_none() {
        rows.set(&row, Bytes::new(), 0)?;
    }
    rows.remove(&row)
}

/// Returns whether the changes of a revision continue the present versions of their keys.
fn fit(rows: &dyn VersionsRead, revision: u64, changes: &[Change]) -> bool {
    let newest = rows.span().newest;
    // A transaction of etcd can change a key twice. Only its first change says something about the state before.
    let mut seen = BTreeSet::new();
    changes.iter().all(|change| match change {
        Change::Put(key) if key.modified != revision || key.version == 0 => false,
        Change::Put(key) => {
            let continues = || {
                let before = rows.version(&row_key(&key.key), newest);
                before.is_some_and(|before| before.created == key.created && before.number + 1 == key.version)
            };
            !seen.insert(&key.key) || key.created == revision || continues()
        }
        // A transaction of this store that creates a key and deletes it again leaves only the delete.
        Change::Delete(key) => {
            seen.insert(key);
            (1..=KEY_SIZE_MAX).contains(&key.len())
        }
        Change::DeleteAll(_) => true,
    })
}

/// Adds a lease that a key names, if the cluster does not have it yet. Even after a forced switch, the key then ends.
pub(super) fn name_lease(rows: &mut dyn VersionedRows, moment: &Moment, id: u64) -> io::Result<()> {
    if id == 0 || lease::find(rows, id)?.is_some() {
        return Ok(());
    }
    lease::copy(rows, moment, SourceLease { id, ttl_ms: UNKNOWN_TTL_MS, outlives_keys: true })
}

pub(super) fn decode(mut bytes: Bytes) -> io::Result<Vec<Record>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        records.push(Record::decode(&mut bytes).ok_or_else(damaged)?);
    }
    Ok(records)
}

fn change_of(record: Record) -> io::Result<Change> {
    match record {
        Record::Key(key) => Ok(Change::Put(key)),
        Record::Deleted(key) => Ok(Change::Delete(key)),
        _ => Err(damaged()),
    }
}
