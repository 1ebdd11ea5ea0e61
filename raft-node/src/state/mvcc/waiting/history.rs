//! History of recent changes, for watches. It exists only in memory and is not a part of the state. It begins
//! with the first entry applied after the start of the node or the installation of a snapshot.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;

/// Row of the state machine that a command set or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    /// Revision of the write. All changes of one write are adjacent.
    pub revision: u64,
    /// Key of the row.
    pub key: Bytes,
    /// New value of the row; `None` if it was removed.
    pub value: Option<Bytes>,
}

/// The history does not reach back far enough: changes are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    /// Revision after which the history contains all changes.
    pub begin: u64,
}

/// All changes after one revision, up to another one.
#[derive(Debug, Default)]
pub(crate) struct History {
    changes: VecDeque<RowChange>,
    /// Size of the keys and values in bytes, plus [`CHANGE_OVERHEAD`] for each change.
    size: usize,
    begin: u64,
    end: u64,
}

impl History {
    /// Creates an empty history that begins after `revision`.
    pub(crate) fn new(revision: u64) -> Self {
        Self { begin: revision, end: revision, ..Self::default() }
    }

    /// Adds all changes up to `revision`. If the history becomes too large, removes the oldest writes.
    pub(crate) fn add(&mut self, changes: Vec<RowChange>, revision: u64) {
        self.size += changes.iter().map(RowChange::size).sum::<usize>();
        self.changes.extend(changes);
        self.end = revision;
        while let Some(change) = self.changes.front()
            && (self.size > HISTORY_SIZE_MAX || change.revision <= self.begin)
        {
            self.size -= change.size();
            self.begin = change.revision;
            self.changes.pop_front();
        }
    }

    /// Returns the last revision that the history covers.
    pub(crate) const fn end(&self) -> u64 {
        self.end
    }

    /// Calls `each` with the changes after `revision`, in order, until it breaks. Returns the last revision
    /// whose changes were all passed to `each`; if `each` breaks, that is the revision before the current
    /// one.
    pub(crate) fn after(
        &self,
        revision: u64,
        mut each: impl FnMut(&RowChange) -> ControlFlow<()>,
    ) -> Result<u64, Compacted> {
        if revision < self.begin {
            return Err(Compacted { begin: self.begin });
        }
        let first = self.changes.partition_point(|change| change.revision <= revision);
        let broke_at = self.changes.range(first..).find(|change| each(change).is_break());
        Ok(broke_at.map_or(self.end, |change| change.revision - 1))
    }
}

impl RowChange {
    fn size(&self) -> usize {
        CHANGE_OVERHEAD + self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// Maximum size of the history in bytes.
const HISTORY_SIZE_MAX: usize = 4 << 20;
/// Memory use of a change besides its key and value, in bytes.
const CHANGE_OVERHEAD: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    fn change(revision: u64, key: &str, size: usize) -> RowChange {
        RowChange { revision, key: key.to_owned().into(), value: Some(vec![0; size].into()) }
    }

    fn reported(history: &History, revision: u64, limit: usize) -> Result<(Vec<u64>, u64), Compacted> {
        let mut reported = Vec::new();
        let end = history.after(revision, |change| {
            if reported.len() == limit {
                return ControlFlow::Break(());
            }
            reported.push(change.revision);
            ControlFlow::Continue(())
        })?;
        Ok((reported, end))
    }

    #[test]
    fn changes_are_told_once_in_order_and_up_to_the_last_entry() {
        let mut history = History::new(10);
        history.add(vec![change(11, "a", 1), change(13, "b", 1)], 14);
        history.add(Vec::new(), 17);
        assert_eq!(reported(&history, 10, 9), Ok((vec![11, 13], 17)));
        assert_eq!(reported(&history, 11, 9), Ok((vec![13], 17)));
        assert_eq!(reported(&history, 10, 1), Ok((vec![11], 12)), "13 comes with the next question");
        assert_eq!(reported(&history, 20, 9), Ok((vec![], 17)), "who is ahead hears nothing");
        assert_eq!(reported(&history, 9, 9), Err(Compacted { begin: 10 }));
    }

    #[test]
    fn the_oldest_writes_go_whole_and_are_missed_loudly() {
        let mut history = History::new(0);
        history.add(vec![change(1, "a", 10), change(1, "b", 10), change(2, "a", HISTORY_SIZE_MAX - 300)], 2);
        assert_eq!(reported(&history, 1, 9), Ok((vec![2], 2)), "half of a write is no write");
        assert_eq!(reported(&history, 0, 9), Err(Compacted { begin: 1 }));
        history.add(vec![change(3, "c", HISTORY_SIZE_MAX)], 3);
        assert_eq!(
            reported(&history, 2, 9),
            Err(Compacted { begin: 3 }),
            "one that is too large is not kept"
        );
        assert_eq!(reported(&history, 3, 9), Ok((vec![], 3)));
        assert_eq!(history.size, 0);
    }
}
