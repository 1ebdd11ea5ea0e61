//! Numbers of keys that lists have counted.
//!
//! Each page of a list must say how many keys remain. If each counted them, a list would take quadratic time. So a page leaves a
//! mark at its beginning, and a later one subtracts the keys in between. That need not be the next page, because a client takes
//! turns among the members.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv_client_protocol::api::KeyRange;
use kv_server_machine::standby::Relations;
use kv_server_machine::{keys, rows_of};
use parking_lot::{Mutex, MutexGuard};
use raft_node::machine::VersionsRead;

/// Maximum number of marks. Each further one displaces the oldest.
const MARKS_MAX: usize = 1_024;
/// Number of keys below which counting them again costs less than a mark.
const COUNT_MIN: u64 = 256;
/// Maximum number of changes across which a mark is used at another revision.
const CHANGES_MAX: usize = 4_096;

/// Marks of one node, oldest first.
#[derive(Default)]
pub(crate) struct Counts(Mutex<VecDeque<Mark>>);

/// Number of keys in a range at a revision.
#[derive(Clone, Debug)]
pub(super) struct Mark {
    pub(super) keys: KeyRange,
    pub(super) count: u64,
    revision: u64,
    era: Era,
}

/// Time in which a revision names one state. A standby may get the same revision with other keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Era {
    order_count: u64,
    replaced_at: Option<u64>,
}

impl Era {
    fn of(rows: &dyn VersionsRead) -> io::Result<Self> {
        let Relations { order_count, replaced_at, .. } = Relations::read(rows)?;
        Ok(Self { order_count, replaced_at })
    }
}

impl Counts {
    /// Notes that a range has `count` keys at a revision.
    pub(super) fn remember(
        &self,
        rows: &dyn VersionsRead,
        keys: &KeyRange,
        revision: u64,
        count: u64,
    ) -> io::Result<()> {
        if count < COUNT_MIN {
            return Ok(());
        }
        // The keys would keep the memory of their whole request.
        let from = Bytes::copy_from_slice(&keys.from);
        let keys = KeyRange { from, to: keys.to.as_deref().map(Bytes::copy_from_slice) };
        let mark = Mark { keys, count, revision, era: Era::of(rows)? };
        let mut marks = self.lock();
        if marks.len() == MARKS_MAX {
            marks.pop_front();
        }
        marks.push_back(mark);
        Ok(())
    }

    /// Returns the number of keys at a revision in a range that ends with `keys`, if it is known for any.
    pub(super) fn recall(
        &self,
        rows: &dyn VersionsRead,
        keys: &KeyRange,
        revision: u64,
    ) -> io::Result<Option<Mark>> {
        let Some(mark) = self.nearest(keys, revision) else { return Ok(None) };
        if mark.era != Era::of(rows)? {
            return Ok(None);
        }
        Ok(mark.count_at(rows, revision).map(|count| Mark { count, revision, ..mark }))
    }

    fn nearest(&self, keys: &KeyRange, revision: u64) -> Option<Mark> {
        let marks = self.lock();
        let around = marks.iter().filter(|mark| mark.keys.to == keys.to && mark.keys.from <= keys.from);
        around.max_by_key(|mark| (mark.revision == revision, &mark.keys.from)).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Mark>> {
        self.0.lock()
    }
}

impl Mark {
    /// Returns the number of its keys at a revision, if the history has the few changes in between.
    fn count_at(&self, rows: &dyn VersionsRead, revision: u64) -> Option<u64> {
        if revision == self.revision {
            return Some(self.count);
        }
        let earlier = self.revision.min(revision);
        let later = self.revision.max(revision);
        if rows.next_kept(earlier) != earlier || !keys::are_adopted(rows) {
            return None;
        }

        let range = rows_of(&self.keys.from, self.keys.to.as_deref());
        let mut changed = BTreeSet::new();
        let mut change_count = 0;
        rows.each_changed_key(earlier, &mut |row, changed_at| {
            if changed_at > later || change_count > CHANGES_MAX {
                return ControlFlow::Break(());
            }
            change_count += 1;
            if range.contains(row) {
                changed.insert(Bytes::copy_from_slice(row));
            }
            ControlFlow::Continue(())
        });
        let existing_at = |at| changed.iter().filter(|row| rows.version(row, at).is_some()).count() as u64;
        (change_count <= CHANGES_MAX).then(|| self.count + existing_at(revision) - existing_at(self.revision))
    }
}
