//! Keys of maps in memory.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

/// Key of a map. A search compares about thirty keys. Short ones are stored inline, so they need not be
/// fetched from other places in memory. The clones of a longer one share its memory. `SHORT` is their maximum
/// size, from 16 to 32 bytes. A key takes two bytes more.
#[derive(Clone, Debug)]
pub enum MapKey<const SHORT: usize = 30> {
    /// The bytes after the first `length` ones are zero.
    Short {
        /// Size of the key.
        length: u8,
        /// Key, and zeros.
        bytes: [u8; SHORT],
    },
    /// Key of more than `SHORT` bytes.
    Long(Arc<[u8]>),
}

impl<const SHORT: usize> MapKey<SHORT> {
    /// Returns the value of this key in `map`. It finds a short one sooner than a search with a slice.
    pub fn find<'a, V>(map: &'a BTreeMap<Self, V>, key: &[u8]) -> Option<&'a V> {
        if key.len() <= SHORT { map.get(&Self::from(key)) } else { map.get(key) }
    }
}

impl<const SHORT: usize> From<&[u8]> for MapKey<SHORT> {
    fn from(key: &[u8]) -> Self {
        let mut bytes = [0; SHORT];
        match bytes.get_mut(..key.len()) {
            Some(place) => {
                place.copy_from_slice(key);
                Self::Short { length: key.len() as u8, bytes }
            }
            None => Self::Long(key.into()),
        }
    }
}

impl<const SHORT: usize> Deref for MapKey<SHORT> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Short { length, bytes } => &bytes[..usize::from(*length)],
            Self::Long(key) => key,
        }
    }
}

/// Maps are searched with slices, so keys have the order of slices.
impl<const SHORT: usize> Borrow<[u8]> for MapKey<SHORT> {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl<const SHORT: usize> Ord for MapKey<SHORT> {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let (Self::Short { length, bytes }, Self::Short { length: other_length, bytes: others }) =
            (self, other)
        else {
            return (**self).cmp(&**other);
        };

        // Words are compared without a call. These four cover all bytes, and may overlap.
        for at in [0, 8, SHORT - 16, SHORT - 8] {
            let word = |bytes: &[u8; SHORT]| bytes[at..].first_chunk().copied().map(u64::from_be_bytes);
            // A search passes the smaller keys of a node one by one, so this is the usual result.
            if word(bytes) > word(others) {
                return Ordering::Greater;
            }
            if word(bytes) < word(others) {
                return Ordering::Less;
            }
        }
        // The longer key is the shorter one with zeros behind it.
        length.cmp(other_length)
    }
}

impl<const SHORT: usize> PartialOrd for MapKey<SHORT> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<const SHORT: usize> PartialEq for MapKey<SHORT> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<const SHORT: usize> Eq for MapKey<SHORT> {}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: usize = 30;

    #[test]
    fn short_and_long_keys_have_the_order_of_their_bytes() {
        let mut keys = vec![Vec::new()];
        for length in (1..=SHORT + 1).chain([100]) {
            for (first, last) in [(0, 0), (0, 1), (1, 0), (1, 1), (0xff, 0), (0xff, 0xff)] {
                let mut key = vec![first; length];
                key[length - 1] = last;
                keys.push(key);
            }
        }
        let map: BTreeMap<MapKey, &Vec<u8>> = keys.iter().map(|key| (key[..].into(), key)).collect();
        for one in &keys {
            let key = <MapKey>::from(&one[..]);
            assert_eq!(MapKey::find(&map, one), Some(&one));
            assert_eq!(*key, one[..]);
            assert_eq!(matches!(key, MapKey::Short { .. }), one.len() <= SHORT);
            for other in &keys {
                let other_key = MapKey::from(&other[..]);
                assert_eq!((key.cmp(&other_key), key == other_key), (one.cmp(other), one == other));
            }
        }
    }
}
