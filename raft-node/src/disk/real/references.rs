//! Number of bytes in each journal file to which rows of the database refer. A file without any can be
//! written again.

use std::collections::{BTreeMap, BTreeSet};

use super::pack::Item;

/// Sum of the lengths of the extents in each file, by its number. Files without any are not in it.
#[derive(Default)]
pub(super) struct References(BTreeMap<u32, u64>);

impl References {
    /// Adds the references of a pack with these items.
    pub(super) fn add(&mut self, items: &[Item]) {
        for extent in items.iter().flat_map(|(_, value)| value.extents()) {
            *self.0.entry(extent.file).or_default() += u64::from(extent.length);
        }
    }

    /// Removes the references of a pack that had these items.
    pub(super) fn remove(&mut self, items: &[Item]) {
        for extent in items.iter().flat_map(|(_, value)| value.extents()) {
            match self.0.get_mut(&extent.file) {
                Some(length) if *length > extent.length.into() => *length -= u64::from(extent.length),
                _ => drop(self.0.remove(&extent.file)),
            }
        }
    }

    /// Returns whether a row refers to a file.
    pub(super) fn contains(&self, file: u32) -> bool {
        self.0.contains_key(&file)
    }

    /// Returns the sum of the lengths of all references in bytes.
    pub(super) fn length(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns the number of files to which rows refer.
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the files whose last values should be moved, so that at most `garbage_max` bytes, or as many
    /// as there are values, are in files without being used. `sizes` has the sizes of all files. The values
    /// to move have at most `moved_max` bytes.
    pub(super) fn sparse(
        &self,
        sizes: &BTreeMap<u32, u64>,
        garbage_max: u64,
        moved_max: u64,
    ) -> BTreeSet<u32> {
        let with_unused =
            |(file, length): (&u32, &u64)| Some((*length, *file, sizes.get(file)?.saturating_sub(*length)));
        let files: BTreeSet<(u64, u32, u64)> = self.0.iter().filter_map(with_unused).collect();
        let mut garbage: u64 = files.iter().map(|(.., unused)| unused).sum();
        let (mut moved, mut sparse) = (0, BTreeSet::new());
        for (length, file, unused) in files {
            // A file that is mostly used would be copied for little.
            if garbage <= garbage_max || moved + length > moved_max || unused < length {
                break;
            }
            garbage -= unused;
            moved += length;
            sparse.insert(file);
        }
        sparse
    }
}
