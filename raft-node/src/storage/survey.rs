//! Search for all damage on the disk of a node that does not run.

use std::io;

use bytes::Bytes;

use super::log::stored::StoredLog;
use crate::mvcc::StoredRows;
use crate::state::damage::Suspect;

/// Reads all log entries and rows, and returns the damaged ones. Ends early once it has `count_max`.
pub(crate) fn find_damage(rows: &StoredRows, log: &StoredLog, count_max: usize) -> io::Result<Vec<Suspect>> {
    let mut suspects = Vec::new();
    let mut next = Some(0);
    while let Some(from) = next.filter(|_| suspects.len() < count_max) {
        let scanned = log.scan(from)?;
        suspects.extend(scanned.suspects);
        next = scanned.next;
    }
    let mut next = Some(Bytes::new());
    while let Some(from) = next.filter(|_| suspects.len() < count_max) {
        let scanned = rows.scan(&from)?;
        suspects.extend(scanned.suspects);
        next = scanned.next;
    }
    Ok(suspects)
}
