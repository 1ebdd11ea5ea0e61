//! Sizes of the files that a folder has from the start. They are smaller on a small disk.

use crate::Space;

const MIB: u64 = 1024 * 1024;
/// Size in bytes below which a disk is small.
const SMALL_DISK_SIZE: u64 = 4 * 1024 * MIB;

/// Returns the size of a journal file in bytes. One save writes this much to the database, and at most twice
/// as much is held in memory.
pub(crate) fn journal(space: Space) -> u64 {
    if space.total < SMALL_DISK_SIZE { 8 * MIB } else { 16 * MIB }
}

/// Returns the free space in bytes that a start may need besides sled's newest snapshot: for saving two
/// journal files, and for new segments. It is the size of the ballast.
pub(crate) fn start(space: Space) -> u64 {
    16 * MIB + 3 * journal(space)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_folder_on_a_small_disk_has_less_than_64_mb() {
        let files = |total| 2 * journal(Space { free: 0, total }) + start(Space { free: 0, total });
        assert_eq!([SMALL_DISK_SIZE - 1, SMALL_DISK_SIZE].map(files), [56 * MIB, 96 * MIB]);
    }
}
