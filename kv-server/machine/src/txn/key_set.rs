//! Union of ranges of keys.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use kv_client_protocol::api::KeyRange;

/// Set of the keys in some ranges.
#[derive(Clone, Debug, Default)]
pub struct KeySet {
    /// End of each range by its first key. No range is empty, and no two overlap.
    ends: BTreeMap<Bytes, Option<Bytes>>,
}

impl KeySet {
    /// Adds the keys of a range.
    pub fn insert(&mut self, keys: KeyRange) {
        if !keys.contains(&keys.from) {
            return;
        }
        let KeyRange { from, mut to } = keys;
        let from = self.start_of(&from).cloned().unwrap_or(from);
        while let Some((next, _)) = self.ends.range(from.clone()..).next()
            && to.as_ref().is_none_or(|to| next < to)
            && let Some(end) = self.ends.remove(&next.clone())
        {
            // A missing end is the greatest one.
            to = to.zip(end).map(|(to, end)| to.max(end));
        }
        self.ends.insert(from, to);
    }

    /// Adds all keys of another set.
    pub fn append(&mut self, other: Self) {
        for (from, to) in other.ends {
            self.insert(KeyRange { from, to });
        }
    }

    /// Returns whether the set has a key.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start_of(key).is_some()
    }

    /// Returns the first key of the range that contains `key`.
    fn start_of(&self, key: &[u8]) -> Option<&Bytes> {
        let (from, to) = self.ends.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?;
        to.as_ref().is_none_or(|to| key < &to[..]).then_some(from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_the_keys_of_any_three_ranges() {
        let key = |byte: u8| Bytes::from(vec![byte]);
        let range = |code: u8| KeyRange { from: key(code / 5), to: (code % 5 < 4).then(|| key(code % 5)) };
        for codes in 0..20_u32.pow(3) {
            let ranges = [1, 20, 400].map(|digit| range((codes / digit % 20) as u8));
            let mut set = KeySet::default();
            for range in &ranges {
                set.insert(range.clone());
            }
            for byte in 0..5 {
                let expected = ranges.iter().any(|range| range.contains(&[byte]));
                assert_eq!(set.contains(&[byte]), expected, "{byte} in {ranges:?}");
            }
        }
    }
}
