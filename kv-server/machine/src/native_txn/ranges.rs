//! Deletes of ranges in a transaction since format level 7. The plan has each range, and none of its keys.

use std::ops::ControlFlow;

use kv_client_protocol::api::KeyRange;
use raft_node::machine::RowSet;

use super::super::{keys, row_key};
use super::{Halt, Plan, Rejection, Step, has_plain};

/// Range whose keys a transaction removes.
pub(super) struct RemovedRange {
    set: RowSet,
    /// Number of changes before this one.
    position: usize,
}

impl Plan<'_> {
    /// Plans the removal of a range. Returns the number of keys in it that no earlier operation removes. Only a
    /// transaction with options may remove a key twice.
    pub(super) fn remove_range(&mut self, range: &KeyRange) -> Result<u64, Halt> {
        if has_plain(self.rows, range)? {
            return Err(Rejection::PlainKeys.into());
        }
        let set = keys::set_of(&range.from, range.to.as_deref());
        let parts = set.without(self.ranges.iter().map(|earlier| &earlier.set));
        if self.options.is_none() && set.without(&parts).iter().any(|shared| self.has_key(shared)) {
            return Err(Rejection::Twice.into());
        }
        let mut count: u64 = parts.iter().map(|part| self.rows.count_in(part)).sum();
        for (key, write) in self.changes.iter().filter(|(_, write)| write.held.is_some()) {
            let row_key = row_key(key);
            if parts.iter().any(|part| part.contains(&row_key, 0)) {
                if write.value.is_some() || self.options.is_none() {
                    return Err(Rejection::Twice.into());
                }
                count -= 1;
            }
        }
        self.ranges.push(RemovedRange { set, position: self.position() });
        Ok(count)
    }

    /// Returns whether a planned range contains a key.
    pub(super) fn is_in_range(&self, key: &[u8]) -> bool {
        self.ranges.iter().any(|range| range.set.contains(&row_key(key), 0))
    }

    /// Returns whether a planned range contains a key of a lease.
    pub(super) fn has_key_in_range(&self, lease: u64) -> bool {
        self.ranges.iter().any(|range| self.has_key(&RowSet { tag: Some(lease), ..range.set.clone() }))
    }

    /// Returns the steps that remove the ranges, with their positions. They leave out the keys that the transaction
    /// creates: a delete sees the state before it.
    pub(super) fn range_steps(&self) -> Vec<(usize, Step)> {
        let mut steps = Vec::new();
        for RemovedRange { set, position } in &self.ranges {
            let created =
                self.changes.iter().filter(|(_, write)| write.held.is_none() && write.position < *position);
            let created: Vec<RowSet> =
                created.map(|(key, _)| keys::set_of(key, Some(&[key, &[0][..]].concat()))).collect();
            steps.extend(set.without(&created).into_iter().map(|part| (*position, Step::Remove(part))));
        }
        steps
    }

    fn has_key(&self, set: &RowSet) -> bool {
        let mut has_key = false;
        self.rows.each_key_in(set, &mut |_| {
            has_key = true;
            ControlFlow::Break(())
        });
        has_key
    }
}
