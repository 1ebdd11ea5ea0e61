//! Compaction on request: it hides the earlier revisions from all clients.
//!
//! Backups and standbys may still need them, and must not delay a compaction. So the limits of the history decide how long
//! they are kept, and only the retention beyond these limits ends. Whatever answers a client takes the beginning of the
//! history from [`oldest`] or [`next_readable`], not from the rows.
//!
//! ```text
//! 0x07   revision u64, big-endian
//! ```

use std::io;

use raft_node::machine::{RowsRead, VersionedRows, VersionsRead};

use super::CLASS_COMPACTED;
use super::native_txn::{Rejection, TransactionAnswer};
use crate::levels::LEVEL_DECIDED;

/// Returns the revision of the last compaction, which can still be read; 0 if there is none.
///
/// # Errors
/// Fails if the disk fails or the row is damaged.
pub fn compacted(rows: &(impl RowsRead + ?Sized)) -> io::Result<u64> {
    Ok(last(rows)?.unwrap_or(0))
}

/// Returns the oldest revision that clients can read.
pub fn oldest(rows: &dyn VersionsRead) -> io::Result<u64> {
    Ok(rows.span().oldest.max(compacted(rows)?))
}

/// Returns `revision` if clients can read its state, and otherwise the next one whose state they can read.
pub fn next_readable(rows: &dyn VersionsRead, revision: u64) -> io::Result<u64> {
    // No compaction is ahead of the present state, so most requests need no row.
    let compacted = if revision < rows.span().newest { compacted(rows)? } else { 0 };
    Ok(rows.next_kept(revision.max(compacted)))
}

/// As [`compacted`], with `None` if there was no compaction. etcd allows one at revision 0.
pub fn last(rows: &(impl RowsRead + ?Sized)) -> io::Result<Option<u64>> {
    let Some(row) = rows.get(&[CLASS_COMPACTED])? else { return Ok(None) };
    let revision = row[..].try_into().map(u64::from_be_bytes);
    revision
        .map(Some)
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the compacted revision is damaged"))
}

/// Compacts the revisions before `revision`, unless that is compacted already or does not exist yet.
pub(super) fn compact(
    rows: &mut dyn VersionedRows,
    level: u8,
    revision: u64,
) -> io::Result<TransactionAnswer> {
    let newest = rows.span().newest;
    if level < LEVEL_DECIDED {
        // Earlier programs refuse nothing.
        let revision = revision.min(newest);
        if revision > compacted(rows)? {
            set(rows, revision)?;
        }
        return Ok(TransactionAnswer::Compacted);
    }
    if revision > newest {
        return Ok(TransactionAnswer::Refused(Rejection::FutureRevision));
    }
    if last(rows)?.is_some_and(|last| revision <= last) {
        return Ok(TransactionAnswer::Refused(Rejection::Compacted));
    }
    set(rows, revision)?;
    rows.compact(revision);
    Ok(TransactionAnswer::Compacted)
}

fn set(rows: &mut dyn VersionedRows, revision: u64) -> io::Result<()> {
    rows.put(&[CLASS_COMPACTED], revision.to_be_bytes().to_vec().into())
}
