//! Old versions that this node can neither read nor repair. Its readers see the history up to their end as compacted.
//!
//! The replicated state does not change: commands read no old values, and a lost version leaves the history with the same
//! entry as on every other member. Until then its damaged row stays, and a stand-in has what the index and the hash need of it.
//!
//! ```text
//! 0x07 | revision u64 | the machine's key    row, in no hash and no snapshot:
//! | created u64 | number u64 | tag u64 | size u32 | hash u128 | clock u64 | end u64 | hash is exact u8 |
//! ```

use std::collections::BTreeMap;
use std::io;

use bytes::{Buf, BufMut, Bytes};

use super::rows::row::{CLASS_STAND_IN, Key, Origin, Row};
use super::rows::tree::{BATCH_ROWS_MAX, Tree};
use super::rows::version_row::{parts_of_key, version_key, version_of_row};
use super::versions::Versions;
use super::versions::chain::Kept;
use crate::disk::join;
use crate::machine::Version;

/// Lost versions of one state.
#[derive(Clone, Debug, Default)]
pub(crate) struct LostHistory {
    /// By their keys in the tree.
    stand_ins: BTreeMap<Key, StandIn>,
    /// Largest end of a stand-in; 0 if there is none.
    readable_from: u64,
}

/// Version without its value and its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StandIn {
    pub(super) kept: Kept,
    pub(super) clock_ms: u64,
    /// Number of its change in the log entry.
    pub(super) place: u32,
    /// First revision whose readers do not need it.
    pub(super) end: u64,
    /// If false, only the sum of the hashes of all such stand-ins is right.
    pub(super) has_exact_hash: bool,
}

impl LostHistory {
    /// Reads the saved stand-ins. The version of a damaged one counts as new damage.
    pub(super) fn load(tree: &Tree) -> io::Result<Self> {
        let mut lost = Self::default();
        for item in tree.items(&[CLASS_STAND_IN], &[CLASS_STAND_IN + 1], BATCH_ROWS_MAX) {
            let (key, item) = item?;
            if let Some((revision, name)) = parts_of_key(&key)
                && let Ok((row, value)) = tree.decode_unreported(&key, item)
                && let Some(stand_in) = StandIn::decode(revision, row.origin(), value)
            {
                lost.insert(name, stand_in);
            }
        }
        Ok(lost)
    }

    /// Returns the oldest revision whose state and later changes need no lost version.
    pub(super) fn readable_from(&self) -> u64 {
        self.readable_from
    }

    pub(super) fn len(&self) -> usize {
        self.stand_ins.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stand_ins.is_empty()
    }

    /// Returns whether the state hash can be compared with that of other members.
    pub(super) fn has_exact_hashes(&self) -> bool {
        self.iter().all(|(_, stand_in)| stand_in.has_exact_hash)
    }

    /// Returns the machine's keys with the stand-ins of their versions.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &StandIn)> {
        self.stand_ins.iter().filter_map(|(key, stand_in)| Some((parts_of_key(key)?.1, stand_in)))
    }

    pub(super) fn get(&self, name: &[u8], revision: u64) -> Option<&StandIn> {
        if self.is_empty() {
            return None;
        }
        self.stand_ins.get(&key_in_tree(name, revision))
    }

    /// As [`LostHistory::get`], by the key in the tree of the version or of its value.
    pub(super) fn of_row(&self, key: &[u8]) -> Option<&StandIn> {
        let (revision, name) = version_of_row(key)?;
        self.get(name, revision)
    }

    pub(super) fn insert(&mut self, name: &[u8], stand_in: StandIn) {
        self.readable_from = self.readable_from.max(stand_in.end);
        self.stand_ins.insert(key_in_tree(name, stand_in.kept.version.revision), stand_in);
    }

    /// Removes the stand-in of a version, if it has one. Returns its key in the tree.
    pub(super) fn remove(&mut self, name: &[u8], revision: u64) -> Option<Key> {
        let end = self.get(name, revision)?.end;
        let key = key_in_tree(name, revision);
        self.stand_ins.remove(&key);
        if end == self.readable_from {
            self.find_largest_end();
        }
        Some(key)
    }

    /// Removes the stand-ins of versions that are gone. An earlier program leaves them behind.
    pub(super) fn retain_indexed(&mut self, versions: &Versions) {
        self.stand_ins.retain(|key, _| {
            parts_of_key(key).is_some_and(|(revision, name)| versions.written_at(name, revision).is_some())
        });
        self.find_largest_end();
    }

    fn find_largest_end(&mut self) {
        self.readable_from = self.stand_ins.values().map(|stand_in| stand_in.end).max().unwrap_or(0);
    }
}

impl StandIn {
    /// Returns its key in the tree and its item, given the machine's key.
    pub(super) fn encode(&self, name: &[u8]) -> (Bytes, Bytes) {
        let Version { revision, created, number, tag, size } = self.kept.version;
        let mut value = Vec::with_capacity(ENCODED_SIZE);
        value.put_u64(created);
        value.put_u64(number);
        value.put_u64(tag);
        value.put_u32(size);
        value.put_u128(self.kept.hash);
        value.put_u64(self.clock_ms);
        value.put_u64(self.end);
        value.put_u8(self.has_exact_hash.into());

        let key = key_in_tree(name, revision);
        let Row(head, tail) = Row::of(&key, Origin { index: 0, n: self.place }, &value.into());
        (Bytes::copy_from_slice(&key), join(&head, &tail))
    }

    fn decode(revision: u64, origin: Origin, mut value: Bytes) -> Option<Self> {
        if value.len() != ENCODED_SIZE {
            return None;
        }
        let version = Version {
            revision,
            created: value.get_u64(),
            number: value.get_u64(),
            tag: value.get_u64(),
            size: value.get_u32(),
        };
        Some(Self {
            kept: Kept { version, hash: value.get_u128() },
            clock_ms: value.get_u64(),
            place: origin.n,
            end: value.get_u64(),
            has_exact_hash: value.get_u8() != 0,
        })
    }
}

fn key_in_tree(name: &[u8], revision: u64) -> Key {
    version_key(CLASS_STAND_IN, revision, name)
}

const ENCODED_SIZE: usize = 3 * 8 + 4 + 16 + 2 * 8 + 1;
