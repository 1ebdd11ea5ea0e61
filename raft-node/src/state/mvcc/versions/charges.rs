//! Memory that the index is charged. The sizes are in bytes, and include the free slots of B-tree nodes and the size classes of
//! the allocator. `tests/versions/memory.rs` compares them with its count.

use super::{ChangedRow, SHORT_KEY_SIZE_MAX, Versions};
use crate::state::memory::MemoryUse;

/// Slot of a row in its map. Ascending keys leave the nodes half empty.
const SLOT: usize = 88;
/// Record of a version without its value, and that of a removal with the version before it.
const RECORD: usize = 32;
const FOLDED_RECORD: usize = 48;
const CHANGE: usize = size_of::<ChangedRow>();
/// Entry of a row under its tag, or the growth by its removal, which frees that entry. Neither can be refused.
const ROW_RESERVE: usize = 64;
/// Row that exists, without its reserve and a long key.
pub(super) const ROW: usize = SLOT + RECORD + CHANGE;
/// Earlier version in the list of its row, and that list itself.
const OLDER: usize = 80;
const LIST: usize = 80;
/// Earlier version with its change.
pub(super) const VERSION: usize = OLDER + CHANGE;
/// Reference counts before a long key.
const KEY_HEADER: usize = 16;
/// Mean size up to which the copies of keys in the buffers of the store are a part of every node's fixed memory.
const KEY_SIZE_USUAL: usize = 256;
/// Maximum size of those copies. The buffers have fixed sizes.
const KEY_COPIES_MAX: usize = 64 << 20;

impl Versions {
    /// Returns the charges of the index.
    pub(in super::super) fn memory_use(&self) -> MemoryUse {
        let removed_count = self.removed.len();
        let removed = removed_count * (SLOT + FOLDED_RECORD) + self.keys_memory - self.current_keys_memory;
        let listed_count = self.older_count.saturating_sub(removed_count);
        let lists = listed_count * OLDER + listed_count.min(self.rows.len() + removed_count) * LIST;
        // Each row that exists has paid for one change.
        let changes = self.changes.len().saturating_sub(self.rows.len()) * CHANGE;

        MemoryUse {
            rows: of_rows(self.rows.len(), self.current_keys_memory),
            history: removed + lists + changes,
            values: self.values_size,
            sessions: 0,
        }
    }

    /// Returns the sum of these charges.
    pub(in super::super) fn memory_size(&self) -> usize {
        let MemoryUse { rows, history, values, .. } = self.memory_use();
        rows + history + values
    }
}

/// Returns the memory of a key outside of its slot.
pub(super) fn of_key(size: usize) -> usize {
    if size <= SHORT_KEY_SIZE_MAX {
        return 0;
    }
    // The allocator has four size classes between two powers of two.
    let size = KEY_HEADER + size;
    size.next_multiple_of((size.next_power_of_two() / 8).max(16))
}

/// Returns the charge of `count` rows whose keys take `keys_memory` outside of their slots.
pub(super) fn of_rows(count: usize, keys_memory: usize) -> usize {
    let copies = keys_memory.saturating_sub(count * KEY_SIZE_USUAL).min(KEY_COPIES_MAX);
    count * (ROW + ROW_RESERVE) + keys_memory + copies
}

/// Returns the charge in bytes of `count` new rows, whose keys are about equally long and have `keys_size` bytes together.
pub fn index_size_of(count: usize, keys_size: usize) -> usize {
    of_rows(count, count * of_key(keys_size.div_ceil(count.max(1))))
}
