//! Changes of the newest revision, kept when that revision leaves the history. Since format level 11.
//!
//! Clients watch from the revision of their last read, however long ago that was written. So the keys that it has changed stay
//! until the next revision leaves the history too. The values that it replaced go as usual, and those that it wrote are a
//! part of the oldest state.
//!
//! ```text
//! 0x05 | revision u64 = 0      row: | key length u16 | key |  for each change, in the order in which they were made
//! ```

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};

use super::{RowKey, Versions};
use crate::state::mvcc::rows::row::{CLASS_VERSION_VALUE, Key};
use crate::state::mvcc::rows::tree::Tree;
use crate::state::mvcc::rows::version_row::version_key;

/// Keys that one revision has changed.
#[derive(Debug, Default)]
pub(in super::super) struct KeptChanges {
    pub(in super::super) keys: Vec<RowKey>,
    sorted: BTreeSet<RowKey>,
}

impl KeptChanges {
    /// Returns the key of their row in the tree. No version has the revision 0.
    pub(in super::super) fn row_key() -> Key {
        version_key(CLASS_VERSION_VALUE, 0, &[])
    }

    /// Collects the changes of the newest `revision`, unless they need more space than a history of `size_max` bytes has for them.
    pub(in super::super) fn collect(versions: &Versions, revision: u64, size_max: u64) -> Option<Self> {
        let mut size_left = size_max.min(SIZE_MAX);
        let mut changes = Self::default();
        for change in versions.changes_from(revision, 0) {
            size_left = size_left.checked_sub(change.key.len() as u64 + CHANGE_OVERHEAD)?;
            changes.push(change.key.clone());
        }
        Some(changes)
    }

    /// Reads the saved row. If it is damaged, this node does without it, and its watches are canceled.
    pub(in super::super) fn read(tree: &Tree) -> Option<Self> {
        let key = Self::row_key();
        let (_, value) = tree.decode_unreported(&key, tree.get(&key).ok()??).ok()?;
        let mut remaining = &value[..];
        let mut changes = Self::default();
        while !remaining.is_empty() {
            let length = remaining.try_get_u16().ok()?;
            changes.push(remaining.split_off(..length.into())?.into());
        }
        Some(changes)
    }

    pub(in super::super) fn encode(&self) -> Bytes {
        let mut value = Vec::new();
        for key in &self.keys {
            // The length was checked when the row was set.
            value.put_u16(key.len() as u16);
            value.put_slice(key);
        }
        value.into()
    }

    pub(in super::super) fn contains(&self, key: &[u8]) -> bool {
        self.sorted.contains(key)
    }

    fn push(&mut self, key: RowKey) {
        self.sorted.insert(key.clone());
        self.keys.push(key);
    }
}

/// Maximum size of the changes in bytes. It decides what entries keep, so it is a part of the format.
const SIZE_MAX: u64 = 2 << 20;
/// Size in bytes that a change counts besides its key.
const CHANGE_OVERHEAD: u64 = 128;
