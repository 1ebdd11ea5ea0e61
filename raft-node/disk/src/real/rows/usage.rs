//! Size of the rows in the database, from which the space for new rows in its file is estimated.
//!
//! When half of a segment is outdated, sled rewrites the rest of it elsewhere and uses the segment again. Its
//! file therefore does not shrink when rows are removed, but it does not grow either until the rows need more
//! than half of it.
//!
//! Rows are counted only when space is short, a part at a time. Changes of counted rows are added as they are
//! saved.

use sled::IVec;

use super::limits::SEGMENT_SIZE;
use super::references::References;
use crate::real::journal::journal_files::Extent;
use crate::real::system::seams::{Rows, Trees};

/// Bytes that sled adds to each row, on average.
const ROW_OVERHEAD: usize = 32;
/// Bytes of the file that sled uses for other purposes than rows.
const FILE_OVERHEAD: u64 = 3 * SEGMENT_SIZE as u64;
/// Number of rows that are counted at once.
const COUNTED_ROWS: usize = 1_000;

/// Size of the counted rows, and the references of all rows to the journal.
#[derive(Default)]
pub(crate) struct Usage {
    /// `None` until they are counted.
    pub(crate) references: Option<References>,
    /// Size of the counted rows in bytes.
    size: u64,
    progress: Progress,
    /// Number of writes after which the next one fails.
    #[cfg(test)]
    pub(crate) writes_left: Option<std::sync::Arc<std::sync::atomic::AtomicI64>>,
}

/// Part of the rows that is counted. Trees are counted in the order of their names.
#[derive(Default)]
enum Progress {
    #[default]
    Nothing,
    /// All rows before this key of this tree.
    Before {
        tree: IVec,
        key: IVec,
    },
    All,
}

impl Progress {
    fn includes(&self, tree: &dyn Rows, key: &[u8]) -> bool {
        match self {
            Self::Nothing => false,
            Self::Before { tree: next_tree, key: next_key } => (&*tree.name(), key) < (next_tree, next_key),
            Self::All => true,
        }
    }
}

impl Usage {
    /// Counts the next rows.
    pub(crate) fn count(&mut self, db: &dyn Trees) -> sled::Result<()> {
        let (next_tree, next_key) = match &self.progress {
            Progress::Nothing => (IVec::default(), IVec::default()),
            Progress::Before { tree, key } => (tree.clone(), key.clone()),
            Progress::All => return Ok(()),
        };
        let Some(tree) = db.names().into_iter().filter(|name| *name >= next_tree).min() else {
            self.progress = Progress::All;
            return Ok(());
        };
        let from = if tree == next_tree { next_key } else { IVec::default() };
        let mut last_key = None;
        for row in db.open(&tree)?.range(&from, None).take(COUNTED_ROWS) {
            let (key, value) = row?;
            self.size += row_size(&key, value.len());
            last_key = Some(key);
        }
        self.progress = match last_key {
            Some(key) => Progress::Before { tree, key: successor(&key) },
            // The tree ends here.
            None => Progress::Before { tree: successor(&tree), key: IVec::default() },
        };
        Ok(())
    }

    /// Sets a row, or removes it if there is no `value`, and counts the change.
    pub(crate) fn set(&mut self, tree: &dyn Rows, key: &[u8], value: Option<&[u8]>) -> sled::Result<()> {
        #[cfg(test)]
        tests::count_write(self)?;
        let old = tree.set(key, value)?;
        if self.progress.includes(tree, key) {
            let size = |value: Option<&[u8]>| value.map_or(0, |value| row_size(key, value.len()));
            // The size is only an estimate: the number of the last save is written without being counted.
            self.size = (self.size + size(value)).saturating_sub(size(old.as_deref()));
        }
        Ok(())
    }

    /// Counts that a pack refers to the extents `new` instead of `old`.
    pub(crate) fn replace_references(&mut self, old: &[Extent], new: impl Iterator<Item = Extent>) {
        let Some(references) = &mut self.references else { return };
        for extent in old {
            references.remove(*extent);
        }
        for extent in new {
            references.add(extent);
        }
    }

    /// Forgets all counts, because rows were removed without them.
    pub(crate) fn forget(&mut self) {
        self.references = None;
        self.size = 0;
        self.progress = Progress::Nothing;
    }

    /// Returns the size of all rows in bytes, once they are counted.
    pub(crate) fn size(&self) -> Option<u64> {
        matches!(self.progress, Progress::All).then_some(self.size)
    }
}

fn successor(key: &[u8]) -> IVec {
    [key, &[0]].concat().into()
}

/// Returns the bytes that a row takes.
pub(crate) fn row_size(key: &[u8], value_size: usize) -> u64 {
    (key.len() + value_size + ROW_OVERHEAD) as u64
}

/// Sizes in bytes of sled's file, of its rows if they are counted, and of the rows that it will get.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    pub(crate) file: u64,
    pub(crate) rows: Option<u64>,
    pub(crate) unsaved: u64,
}

impl Sizes {
    /// Returns the number of bytes in the file that further rows can use; 0 until the rows are counted.
    pub(crate) fn spare(self) -> u64 {
        self.rows.map_or(0, |rows| self.file.saturating_sub(2 * (rows + self.unsaved) + FILE_OVERHEAD))
    }

    /// Returns the number of bytes by which the file may still grow.
    pub(crate) fn growth(self) -> u64 {
        let most = 2 * self.unsaved + FILE_OVERHEAD;
        self.rows.map_or(most, |rows| (2 * rows + most).saturating_sub(self.file).min(most))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;

    /// Fails if no write is left.
    pub(super) fn count_write(usage: &Usage) -> std::io::Result<()> {
        let is_over =
            usage.writes_left.as_ref().is_some_and(|left| left.fetch_sub(1, Ordering::Relaxed) <= 0);
        if is_over { Err(std::io::Error::other("the test stops the save")) } else { Ok(()) }
    }

    #[test]
    fn a_file_grows_for_unsaved_rows_unless_it_has_room_for_them() {
        let (size, growth) = (100 << 20, |file, rows| Sizes { file, rows, unsaved: 10 }.growth());
        assert_eq!(growth(size, None), FILE_OVERHEAD + 20, "its room is not known");
        assert_eq!(growth(size, Some(size)), FILE_OVERHEAD + 20);
        assert_eq!(growth(2 * size + FILE_OVERHEAD, Some(size)), 20);
        assert_eq!(growth(2 * size + FILE_OVERHEAD + 20, Some(size)), 0);
    }

    #[test]
    fn rows_that_change_during_the_count_are_counted_once() {
        let folder = tempfile::tempdir().unwrap();
        let db = sled::open(folder.path()).unwrap();
        let (tree, mut usage) = (db.open(b"a").unwrap(), Usage::default());
        let set = |usage: &mut Usage, key: u16, size: Option<usize>| {
            usage.set(&*tree, &key.to_be_bytes(), size.map(|size| vec![0; size]).as_deref()).unwrap();
        };
        (0..1_500).for_each(|key| set(&mut usage, key, Some(10)));
        while usage.size == 0 {
            usage.count(&db).unwrap();
        }
        // Changes before the row at which the count continues, and after it.
        for (key, size) in [(1, None), (2, Some(30)), (1_200, None), (2_000, Some(50))] {
            set(&mut usage, key, size);
        }
        while usage.size().is_none() {
            usage.count(&db).unwrap();
        }
        set(&mut usage, 3, Some(0));
        assert_eq!(usage.size(), Some(1_499 * row_size(b"12", 10) + 20 + 40 - 10));
    }
}
