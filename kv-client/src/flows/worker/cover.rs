//! Covers any number of keys with a few ranges, so that a few watches see all their changes.

use bytes::Bytes;

use crate::api::KeyRange;

/// Ranges that do not overlap, in the order of their keys. Each has a `T`.
#[derive(Debug)]
pub(super) struct Cover<T> {
    pub(super) ranges: Vec<(KeyRange, T)>,
}

impl<T> Cover<T> {
    pub(super) const fn new() -> Self {
        Self { ranges: Vec::new() }
    }

    /// Covers a key. It gets a range of its own up to [`RANGES_MAX`]. Above that, the two ranges with the longest
    /// common prefix give way to this prefix. `create` returns the `T` of a new range from those that it replaces.
    pub(super) fn add(&mut self, key: &Bytes, mut create: impl FnMut(&KeyRange, Vec<T>) -> T) {
        if self.ranges.iter().any(|(range, _)| range.contains(key)) {
            return;
        }
        self.insert(KeyRange::of_key(key.clone()), &mut create);
        if self.ranges.len() <= RANGES_MAX {
            return;
        }
        let common = self.ranges.windows(2).map(|pair| {
            let (one, other) = (&pair[0].0.from, &pair[1].0.from);
            one.slice(..one.iter().zip(other).take_while(|(one, other)| one == other).count())
        });
        let prefix = common.max_by_key(Bytes::len).unwrap_or_default();
        self.insert(KeyRange::of_prefix(prefix), &mut create);
    }

    fn insert(&mut self, new: KeyRange, create: &mut impl FnMut(&KeyRange, Vec<T>) -> T) {
        let replaced = self.ranges.extract_if(.., |(range, _)| new.contains(&range.from));
        let value = create(&new, replaced.map(|(_, value)| value).collect());
        let position = self.ranges.partition_point(|(range, _)| range.from < new.from);
        self.ranges.insert(position, (new, value));
    }
}

/// Maximum number of ranges. Each costs an open request. With fewer, they contain more keys of no interest.
const RANGES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_keys_get_few_ranges_that_keep_distant_keys_apart() {
        let numbered = |number: u32| [format!("permits/{}", number * 7_919), format!("orders/{number}/paid")];
        let keys: Vec<Bytes> =
            (0..500).flat_map(numbered).chain(["go".to_owned()]).map(Bytes::from).collect();
        let mut cover = Cover::new();
        for (count, key) in (1..).zip(&keys) {
            cover.add(key, |_, replaced: Vec<Vec<_>>| match replaced.is_empty() {
                true => vec![key.clone()],
                false => replaced.concat(),
            });
            assert!(cover.ranges.len() <= RANGES_MAX);
            let ranges = |key: &Bytes| cover.ranges.iter().filter(|(range, _)| range.contains(key)).count();
            assert!(keys[..count].iter().all(|key| ranges(key) == 1));
        }
        assert!(cover.ranges.iter().all(|(range, keys)| keys.iter().all(|key| range.contains(key))));
        for other in ["flows/active/1", "gone", "other"] {
            assert!(!cover.ranges.iter().any(|(range, _)| range.contains(other.as_bytes())), "{other}");
        }
    }
}
