//! Hashes of recent states, for comparison with other nodes.

use std::collections::VecDeque;

/// Log index and hash of the state after the entry at that index.
pub(crate) type Mark = (u64, u128);

/// Hashes of the state at the end of the latest rounds, oldest first.
#[derive(Debug, Default)]
pub(super) struct Marks(VecDeque<Mark>);

impl Marks {
    /// Adds the hash of the state after the entry at `index`.
    pub(super) fn add(&mut self, index: u64, hash: u128) {
        if self.0.len() == MARKS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((index, hash));
    }

    /// Returns all hashes.
    pub(super) fn all(&self) -> Vec<Mark> {
        self.0.iter().copied().collect()
    }
}

/// Returns whether a round must end with the entry at `index`. Without such common ends, the rounds of busy
/// nodes would rarely end at the same entry.
pub(super) fn is_common_end(index: u64) -> bool {
    index.is_multiple_of(COMMON_INTERVAL)
}

/// Maximum number of hashes. On a busy node, they cover the last few thousand entries.
const MARKS_MAX: usize = 64;
/// Number of entries between two common round ends.
const COMMON_INTERVAL: u64 = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_marks_are_forgotten() {
        let mut marks = Marks::default();
        (0..100).for_each(|index| marks.add(index, 1));
        assert_eq!(marks.all().len(), MARKS_MAX);
        assert_eq!(marks.all().first(), Some(&(36, 1)));
    }
}
