//! Ranges of keys, as etcd's requests and permissions name them.

use std::ops::Bound;

/// Keys from `from` on, and before `to` if it is set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyRange {
    from: Vec<u8>,
    to: Option<Vec<u8>>,
}

impl KeyRange {
    /// Creates etcd's range: `end` is empty for one key, and one byte 0 for all keys from it on.
    pub(super) fn new(key: &[u8], end: &[u8]) -> Self {
        let to = match end {
            [] => Some([key, &[0]].concat()),
            [0] => None,
            end => Some(end.max(key).to_vec()),
        };
        Self { from: key.to_vec(), to }
    }

    pub(super) fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (Bound::Included(&self.from), self.to.as_deref().map_or(Bound::Unbounded, Bound::Excluded))
    }

    fn reaches(&self, end: Option<&[u8]>) -> bool {
        self.to.as_deref().is_none_or(|to| end.is_some_and(|end| end <= to))
    }
}

/// Union of ranges.
#[derive(Debug, Default)]
pub(super) struct KeySet(
    /// In ascending order, with gaps between them.
    Vec<KeyRange>,
);

impl KeySet {
    pub(super) fn new(mut ranges: Vec<KeyRange>) -> Self {
        ranges.sort_unstable();
        let mut joined: Vec<KeyRange> = Vec::new();
        for range in ranges {
            match joined.last_mut().filter(|last| last.reaches(Some(&range.from))) {
                Some(last) if last.reaches(range.to.as_deref()) => {}
                Some(last) => last.to = range.to,
                None => joined.push(range),
            }
        }
        Self(joined)
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.last_from(key).is_some_and(|range| range.to.as_deref().is_none_or(|to| key < to))
    }

    pub(super) fn covers(&self, keys: &KeyRange) -> bool {
        self.has(&keys.from)
            && self.last_from(&keys.from).is_some_and(|range| range.reaches(keys.to.as_deref()))
    }

    /// Returns the last range that begins at `key` or before it.
    fn last_from(&self, key: &[u8]) -> Option<&KeyRange> {
        self.0[..self.0.partition_point(|range| range.from.as_slice() <= key)].last()
    }
}
