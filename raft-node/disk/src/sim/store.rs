//! Simulated store. After a crash, it contains a prefix of all operations, which includes those before the
//! last completed sync.

use std::collections::BTreeMap;

use bytes::Bytes;
use rpc_core::random::SeededRandom;

use super::unsynced::Unsynced;
use crate::{StoreChange, is_queue, take_range};

/// Items of each tree, by its name.
pub(super) type TreeMap = BTreeMap<String, BTreeMap<Bytes, Bytes>>;

/// Trees of the store, and the changes that a crash can revert.
#[derive(Default)]
pub(super) struct StoreState {
    pub(super) trees: TreeMap,
    /// Changes that revert each write.
    pub(super) undos: Unsynced<Vec<Undo>>,
    /// Maximum size of the rows in bytes at the times when space was reclaimed, which corresponds to the file
    /// size of a real store.
    size_max: u64,
    /// Part of that size which the rows did not need when space was last reclaimed.
    pub(super) spare: u64,
}

/// Previous values of keys in a tree.
type Undo = (String, Vec<(Bytes, Option<Bytes>)>);

impl StoreState {
    /// Makes changes as one operation.
    pub(super) fn write(&mut self, changes: &[(&str, StoreChange<'_>)]) {
        let undo = |(tree, change): &(&str, StoreChange<'_>)| {
            let (rows, copy) = (self.trees.entry((*tree).to_owned()).or_default(), Bytes::copy_from_slice);
            let before = match *change {
                StoreChange::Insert(key, value) => vec![(copy(key), rows.insert(copy(key), copy(value)))],
                StoreChange::Remove(key) => vec![(copy(key), rows.remove(key))],
                StoreChange::RemoveRange(from, to) => {
                    take_range(rows, from, to).into_iter().map(|(key, value)| (key, Some(value))).collect()
                }
            };
            ((*tree).to_owned(), before)
        };
        self.undos.operations.push(changes.iter().map(undo).collect());
    }

    /// Determines the space that the rows no longer need.
    pub(super) fn reclaim(&mut self) {
        let rows = self.trees.iter().filter(|(name, _)| !is_queue(name)).flat_map(|(_, rows)| rows);
        let size = rows.map(|(key, value)| (key.len() + value.len()) as u64).sum();
        self.size_max = self.size_max.max(size);
        self.spare = self.size_max - size;
    }

    /// Reverts some of the operations that are not durable, beginning with the last one.
    pub(super) fn crash(&mut self, random: &mut SeededRandom) {
        let undos = self.undos.take(u64::MAX);
        let pending = undos.len() as u64;
        let keep = match random.below(3) {
            0 => 0,
            1 => pending,
            _ => random.between(0, pending),
        };
        for (tree, before) in undos.into_iter().skip(keep as usize).flatten().rev() {
            let rows = self.trees.entry(tree).or_default();
            for (key, value) in before {
                rows.remove(&key);
                rows.extend(value.map(|value| (key, value)));
            }
        }
    }
}
