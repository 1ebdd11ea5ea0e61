//! Compacted history, which the snapshots for clients leave out.
//!
//! The state keeps it within the limits of the history, for backups and followers. Without it, a snapshot has the rows and the
//! head that the state would have if those revisions had left the history. Its hash differs from that of the members, so no
//! member may install it.

use std::io;

use crate::state::head::StateHead;
use crate::state::mvcc::replica::Replica;
use crate::state::mvcc::rows::row::{CLASS_VERSION_VALUE, Row};
use crate::state::mvcc::rows::version_row::{may_be_apart, version_key, version_of_row};
use crate::state::mvcc::versions::RowKey;
use crate::state::mvcc::versions::kept_changes::KeptChanges;

/// Rows that a snapshot leaves out.
#[derive(Default)]
pub(super) struct Omission {
    /// Keys and revisions of versions, ascending.
    versions: Vec<(RowKey, u64)>,
    has_kept_changes: bool,
}

impl Omission {
    /// Returns whether a state has compacted history.
    pub(super) fn is_needed(replica: &Replica) -> bool {
        replica.head.timeline.is_some_and(|timeline| {
            replica.versions.oldest_change().is_some_and(|change| change.revision <= timeline.compacted)
                || timeline.kept_changes.is_some_and(|revision| revision < timeline.compacted)
        })
    }

    /// Finds the compacted history of a state. Also returns the head of the state without it.
    pub(super) fn of(replica: &Replica) -> io::Result<(Self, StateHead)> {
        let mut omission = Self::default();
        let mut head = replica.head.clone();
        let Some(timeline) = &mut head.timeline else { return Ok((omission, head)) };

        let mut omitted_hash = 0u128;
        for (key, kept) in replica.versions.ended_until(timeline.compacted).filter(|(_, kept)| kept.has_row())
        {
            omission.versions.push((key.clone(), kept.version.revision));
            omitted_hash = omitted_hash.wrapping_add(kept.hash);
            if may_be_apart(kept.version.size) {
                let value_key = version_key(CLASS_VERSION_VALUE, kept.version.revision, key);
                omitted_hash = omitted_hash.wrapping_add(hash_of_row(replica, &value_key)?);
            }
        }
        if timeline.kept_changes.take_if(|revision| *revision < timeline.compacted).is_some() {
            omission.has_kept_changes = true;
            omitted_hash = omitted_hash.wrapping_add(hash_of_row(replica, &KeptChanges::row_key())?);
        }

        // The compacted revision itself may be one that a restore has skipped, and the gap must keep its size.
        if let (Some(last), _) = replica.versions.changes_around(timeline.compacted) {
            timeline.oldest = last;
            timeline.unforgotten = 0;
            timeline.cut_ms = None;
        }
        head.rows_hash = head.rows_hash.wrapping_sub(omitted_hash);
        Ok((omission, head))
    }

    /// Returns whether the row with this key in the tree is left out.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        if self.has_kept_changes && *key == KeptChanges::row_key()[..] {
            return true;
        }
        version_of_row(key).is_some_and(|(revision, name)| {
            self.versions.binary_search_by(|(known, at)| (&known[..], *at).cmp(&(name, revision))).is_ok()
        })
    }
}

/// Returns the hash of a row, or 0 if there is none.
fn hash_of_row(replica: &Replica, key: &[u8]) -> io::Result<u128> {
    let Some(item) = replica.tree.get(key)? else { return Ok(0) };
    let row = Row::decode(key, item).map_err(|error| replica.tree.suspect(key, error))?;
    Ok(row.hash(key))
}
