//! Number of bytes in each journal file to which rows of the database refer. A file without any can be
//! written again.

use std::collections::BTreeMap;
use std::io;

use crate::real::journal::journal_files::{self, Extent, JournalFiles};

/// Sum of the lengths of the extents in each file, by its number. Files without any are not in it.
#[derive(Default)]
pub(crate) struct References(BTreeMap<u32, u64>);

impl References {
    /// Counts the references of all rows. The error is `InvalidData` if a file lacks one of their values.
    pub(crate) fn of(
        extents: impl Iterator<Item = sled::Result<Extent>>,
        files: &JournalFiles,
    ) -> sled::Result<Self> {
        let sizes = files.sizes()?;
        let mut references = Self::default();
        for extent in extents {
            let extent = extent?;
            check(extent, sizes.get(&extent.file).copied())?;
            references.add(extent);
        }
        Ok(references)
    }

    /// Counts a reference.
    pub(crate) fn add(&mut self, extent: Extent) {
        if extent.length > 0 {
            *self.0.entry(extent.file).or_default() += u64::from(extent.length);
        }
    }

    /// Takes back a reference that was counted.
    ///
    /// # Panics
    /// If the file has fewer references. The counts are wrong then, and a file with values could be
    /// overwritten.
    pub(crate) fn remove(&mut self, extent: Extent) {
        let counted = self.0.get(&extent.file).copied().unwrap_or(0);
        match counted.checked_sub(extent.length.into()) {
            None => panic!("{extent:?} is released, but only {counted} bytes of its file are counted"),
            Some(0) => self.0.remove(&extent.file),
            Some(left) => self.0.insert(extent.file, left),
        };
    }

    /// Returns whether a row refers to a file.
    pub(crate) fn contains(&self, file: u32) -> bool {
        self.0.contains_key(&file)
    }

    /// Returns the sum of the lengths of all references in bytes.
    pub(crate) fn length(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns the usage of each referenced file. `sizes` has the sizes of all files.
    pub(crate) fn uses(&self, sizes: &BTreeMap<u32, u64>) -> Vec<FileUse> {
        let mut files = Vec::new();
        for (&number, &used) in &self.0 {
            if let Some(size) = sizes.get(&number) {
                files.push(FileUse { used, number, garbage: size.saturating_sub(used) });
            }
        }
        files
    }
}

/// Checks that an extent is within its file, which has `file_size` bytes if it exists.
fn check(extent: Extent, file_size: Option<u64>) -> io::Result<()> {
    let end = u64::from(extent.offset) + u64::from(extent.length);
    match file_size {
        None => Err(journal_files::missing(extent.file)),
        Some(size) if size < end => Err(journal_files::too_short(extent.file)),
        Some(_) => Ok(()),
    }
}

/// Bytes of a file to which rows refer, and its other bytes.
pub(crate) struct FileUse {
    pub(crate) number: u32,
    /// Never 0.
    pub(crate) used: u64,
    pub(crate) garbage: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "only 10 bytes of its file are counted")]
    fn a_count_that_would_become_negative_stops_the_save() {
        let mut references = References::default();
        references.add(Extent { file: 1, offset: 0, length: 10 });
        references.remove(Extent { file: 1, offset: 0, length: 11 });
    }
}
