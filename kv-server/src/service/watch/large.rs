//! Revisions with more changes than an answer may have.
//!
//! An answer never has a part of a revision. So a watch with too many of these changes in its range cannot continue.
//! The others look through the revision in steps, or not at all if their range is small and unchanged.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv_client::api::{CHANGED_KEYS_MAX, KvError};
use raft_node::host::RowRange;
use raft_node::machine::VersionsRead;

use super::LOOKED_AT_MAX;

/// Search of one request through a large revision.
#[derive(Default)]
pub(in super::super) struct Search {
    revision: u64,
    /// Number of changes that were looked at.
    looked_at: usize,
    /// Keys of the rows of those in the range.
    row_keys: Vec<Bytes>,
    is_unfinished: bool,
}

/// Returns whether a revision has more changes than an answer may have.
pub(super) fn is_large(state: &dyn VersionsRead, revision: u64) -> bool {
    let mut is_large = false;
    state.each_changed_key_from(revision, CHANGED_KEYS_MAX, &mut |_, changed| {
        is_large = changed == revision;
        ControlFlow::Break(())
    });
    is_large
}

impl Search {
    /// Returns whether the request has begun to look through a revision, and needs further steps.
    pub(super) fn is_unfinished(&self) -> bool {
        self.is_unfinished
    }

    /// Looks at the next changes of `revision`. After the last one, returns the keys of those in `rows`, in order.
    ///
    /// # Errors
    /// [`KvError::Compacted`] if they are too many.
    pub(super) fn step(
        &mut self,
        state: &dyn VersionsRead,
        rows: &RowRange,
        revision: u64,
    ) -> Result<Option<&[Bytes]>, KvError> {
        if self.revision != revision {
            if is_unchanged(state, rows, revision) {
                return Ok(Some(&[]));
            }
            *self = Self { revision, ..Self::default() };
        }
        let end = self.looked_at + LOOKED_AT_MAX;
        state.each_changed_key_from(revision, self.looked_at, &mut |key, changed| {
            if changed != revision || self.looked_at == end {
                return ControlFlow::Break(());
            }
            self.looked_at += 1;
            if rows.contains(key) {
                self.row_keys.push(Bytes::copy_from_slice(key));
            }
            ControlFlow::Continue(())
        });
        if self.row_keys.len() > CHANGED_KEYS_MAX {
            return Err(KvError::Compacted { after: revision });
        }
        self.is_unfinished = self.looked_at == end;
        Ok((!self.is_unfinished).then_some(&self.row_keys))
    }
}

/// Returns whether a range has few rows, and `revision` has changed none of them.
fn is_unchanged(state: &dyn VersionsRead, rows: &RowRange, revision: u64) -> bool {
    // Returns the number of rows at `at`, unless there are many, or `revision` has set one.
    let count_at = |at: u64| {
        let mut count = Some(0);
        state.each_row(&rows.from, rows.to.as_deref(), at, &mut |_, version| {
            count = count
                .filter(|count| *count < SMALL_COUNT_MAX && version.revision < revision)
                .map(|count| count + 1);
            if count.is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        count
    };
    count_at(revision - 1).is_some_and(|before| count_at(revision) == Some(before))
}

/// Maximum number of rows in a range that is compared with its state before the revision.
const SMALL_COUNT_MAX: usize = 1_024;
