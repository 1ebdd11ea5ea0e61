//! Takes the versions of a command out of the index again.

use super::{RowKey, Versions, charges, content_size, size_of};
use crate::machine::Version;

impl Versions {
    /// Takes back all changes after `revision`. None of them may be a bulk removal.
    pub(in super::super) fn undo_changes_after(&mut self, revision: u64) {
        for _ in self.count_up_to(revision)..self.changes.len() {
            let change = self.changes.pop_back().expect("the change was counted");
            self.undo_newest_version(&change.key);
        }
    }

    /// Reverses the last [`Versions::add`] of a row, except for its entry among the changes.
    pub(in super::super) fn undo_newest_version(&mut self, key: &[u8]) {
        let Some((key, chain)) = self.rows.remove_entry(key).or_else(|| self.removed.remove_entry(key))
        else {
            return;
        };
        let undone = chain.version();
        self.values_size -= chain.value_size();
        self.uncount_version(&key, &undone);

        let Some(chain) = chain.without_newest() else {
            self.tags.change(&key, undone.tag, 0);
            self.keys_memory -= charges::of_key(key.len());
            return;
        };
        let newest = chain.version();
        self.tags.change(&key, undone.tag, newest.tag);
        self.older_count -= 1;
        if newest.is_removal() {
            // A removal counts as history, whether it is the newest version or not.
            self.removed.insert(key, chain);
        } else {
            self.old_size -= size_of(&key, &newest);
            self.count_version(&key, &newest);
            self.rows.insert(key, chain);
        }
    }

    /// Reverses [`Versions::count_version`].
    fn uncount_version(&mut self, key: &RowKey, version: &Version) {
        if version.is_removal() {
            self.old_size -= size_of(key, version);
            self.removal_keys_size -= key.len() as u64;
        } else {
            self.current_keys_memory -= charges::of_key(key.len());
        }
        self.current_size -= content_size(key, version);
        self.totals.subtract(key, version);
    }
}
