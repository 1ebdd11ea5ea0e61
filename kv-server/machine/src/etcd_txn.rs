//! Transactions with etcd's semantics, since format level 7.
//!
//! A transaction is first planned against the state before it, and changes nothing if it is refused. Its ranges are
//! only checked here. The node that answers reads them from the history, as well as the previous keys.
//!
//! The record has a number for some of the steps, in the order in which they were performed ([`Path`]):
//! - for a transaction, 1 if its comparisons held, and 0 if not
//! - for a put that asks for the previous key, the revision of its last write, or 0 if it did not exist
//! - for a delete, the number of removed keys
//!
//! It ends where the record is full. The rest follows from the state before the transaction, and so do these numbers:
//! they only save the answering node a wait for its own state.

use std::io;

use bytes::Bytes;
use kv_client_protocol::api::KeyRange;
use raft_node::machine::{Moment, VersionedRows, VersionsRead};

use super::native_txn::{PATH_SIZE_MAX, Path, Rejection, TransactionAnswer};
use super::walk::Effort;
use super::{HUGE_VALUE_SIZE_MAX, KEY_SIZE_MAX, VALUE_SIZE_MAX, compaction, keys, lease};
use crate::levels::LEVEL_HUGE;
use crate::plant;
use crate::txn::{Op, Put, Txn, is_one_key};

pub mod compare;
pub mod encoding;

/// Maximum size in bytes of the values that the puts of a transaction keep. Each is read and written again while the
/// entry is applied. Part of the log format.
pub const KEPT_SIZE_MAX: usize = 32 << 20;
/// Maximum number of deletes in the performed branches that name a range and not one key. Each may write a row for
/// dozens of keys. Part of the log format.
pub const RANGE_DELETES_MAX: usize = 1_024;

/// Performs a transaction.
pub(super) fn perform(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    txn: &Txn,
) -> io::Result<TransactionAnswer> {
    let seen = rows.span().newest;
    let value_size_max = if moment.level < LEVEL_HUGE { VALUE_SIZE_MAX } else { HUGE_VALUE_SIZE_MAX };
    let mut plan =
        Plan { value_size_max, steps: Vec::new(), effort: Effort::ENTRY, kept_size: 0, range_deletes: 0 };
    match plan.branch(rows, txn) {
        Ok(()) => {}
        Err(Halt::Disk(error)) => return Err(error),
        Err(Halt::Refused(rejection)) => return Ok(TransactionAnswer::Refused(rejection)),
    }
    let mut path = Path::default();
    let mut existed = false;
    let mut left_leases = Vec::new();
    for step in plan.steps {
        let number = match step {
            Step::Branch { held } => Some(u64::from(held)),
            Step::Put { put, value, lease } => {
                let before = keys::write(rows, &put.key, Some(value), lease)?;
                existed |= before.is_some();
                left_leases.extend(before.map(|before| before.tag).filter(|held| ![0, lease].contains(held)));
                put.previous.then(|| before.map_or(0, |before| before.revision))
            }
            Step::Delete(keys) => {
                let count = remove(rows, keys, &mut left_leases)?;
                existed |= count > 0;
                Some(count)
            }
        };
        if let Some(number) = number
            && path.size() < PATH_SIZE_MAX
        {
            path.push(number);
        }
    }
    // Only now, because a later put may have given a key to a lease that had lost its own.
    left_leases.sort_unstable();
    left_leases.dedup();
    for lease in left_leases {
        lease::end_lost(rows, moment.level, lease)?;
    }
    Ok(TransactionAnswer::Performed { seen, lease: None, existed, path: path.into() })
}

/// Removes the keys in a range, and returns their number. Adds their leases to `left_leases`.
fn remove(rows: &mut dyn VersionedRows, keys: &KeyRange, left_leases: &mut Vec<u64>) -> io::Result<u64> {
    if !is_one_key(keys) {
        return keys::remove_set(rows, &keys::set_of(&keys.from, keys.to.as_deref()), left_leases);
    }
    let before = keys::write(rows, &keys.from, None, 0)?;
    left_leases.extend(before.map(|before| before.tag).filter(|held| *held != 0));
    Ok(before.is_some().into())
}

/// Returns why a range cannot be read at a revision, if it cannot. `present` is the revision of the state that its
/// transaction sees.
///
/// # Errors
/// Fails if the disk fails or a row is damaged.
pub fn unreadable(rows: &dyn VersionsRead, revision: u64, present: u64) -> io::Result<Option<Rejection>> {
    if revision > present {
        return Ok(Some(Rejection::FutureRevision));
    }
    let is_compacted = rows.next_kept(revision) != revision || revision < compaction::compacted(rows)?;
    Ok(is_compacted.then_some(Rejection::Compacted))
}

/// Steps that a transaction will take.
struct Plan<'a> {
    value_size_max: usize,
    steps: Vec<Step<'a>>,
    /// Work that is left for comparisons.
    effort: Effort,
    /// Size in bytes of the values that puts keep.
    kept_size: usize,
    /// Number of deletes that name a range.
    range_deletes: usize,
}

enum Step<'a> {
    Branch { held: bool },
    Put { put: &'a Put, value: Bytes, lease: u64 },
    Delete(&'a KeyRange),
}

/// End of a plan without changes.
enum Halt {
    Disk(io::Error),
    Refused(Rejection),
}

impl From<io::Error> for Halt {
    fn from(error: io::Error) -> Self {
        Self::Disk(error)
    }
}

impl From<Rejection> for Halt {
    fn from(rejection: Rejection) -> Self {
        Self::Refused(rejection)
    }
}

impl<'a> Plan<'a> {
    fn branch(&mut self, rows: &dyn VersionsRead, txn: &'a Txn) -> Result<(), Halt> {
        let held = self.holds(rows, txn)?;
        self.steps.push(Step::Branch { held });
        for op in txn.branch(held) {
            match op {
                Op::Range(range) => {
                    if let Some(revision) = range.revision
                        && let Some(rejection) = unreadable(rows, revision, rows.span().newest)?
                    {
                        return Err(rejection.into());
                    }
                }
                Op::Put(put) => self.put(rows, put)?,
                Op::Delete(delete) => self.delete(rows, &delete.keys)?,
                Op::Txn(nested) => self.branch(rows, nested)?,
            }
        }
        Ok(())
    }

    fn holds(&mut self, rows: &dyn VersionsRead, txn: &Txn) -> Result<bool, Halt> {
        for compare in &txn.compare {
            if !compare::holds(rows, compare, &mut self.effort)?.ok_or(Rejection::Outpaced)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn put(&mut self, rows: &dyn VersionsRead, put: &'a Put) -> Result<(), Halt> {
        let value_size = put.value.as_ref().map_or(0, Bytes::len);
        if !(1..=KEY_SIZE_MAX).contains(&put.key.len()) || value_size > self.value_size_max {
            return Err(Rejection::Limit.into());
        }
        if let Some(lease) = put.lease.filter(|lease| *lease != 0)
            && lease::find(rows, lease)?.is_none()
        {
            return Err(Rejection::NoLease(lease).into());
        }
        let step = match (&put.value, put.lease) {
            (Some(value), Some(lease)) => Step::Put { put, value: value.clone(), lease },
            _ => self.keeping_put(rows, put)?,
        };
        self.steps.push(step);
        Ok(())
    }

    /// Plans a put that keeps the value or the lease of its key.
    fn keeping_put(&mut self, rows: &dyn VersionsRead, put: &'a Put) -> Result<Step<'a>, Halt> {
        let found = keys::find(rows, &put.key, rows.span().newest)?.ok_or(Rejection::KeyNotFound)?;
        let value = match &put.value {
            Some(value) => value.clone(),
            None => {
                self.kept_size += found.version.size as usize;
                if self.kept_size > KEPT_SIZE_MAX {
                    return Err(Rejection::KeepsTooMuch.into());
                }
                found.value(rows)?
            }
        };
        let held = if plant::KEPT_LEASE_DROPPED.is_planted() { 0 } else { found.version.tag };
        Ok(Step::Put { put, value, lease: put.lease.unwrap_or(held) })
    }

    fn delete(&mut self, rows: &dyn VersionsRead, keys: &'a KeyRange) -> Result<(), Halt> {
        // A bound may be the successor of the longest key.
        if keys.from.len().max(keys.to.as_ref().map_or(0, Bytes::len)) > KEY_SIZE_MAX + 1 {
            return Err(Rejection::Limit.into());
        }
        if !is_one_key(keys) {
            self.range_deletes += 1;
            if self.range_deletes > RANGE_DELETES_MAX {
                return Err(Rejection::TooManyRanges.into());
            }
            if keys::has_plain(rows, &keys.from, keys.to.as_deref())? {
                return Err(Rejection::PlainKeys.into());
            }
        }
        self.steps.push(Step::Delete(keys));
        Ok(())
    }
}
