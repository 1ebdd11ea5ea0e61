//! Keys that change while peers run (rpc-core/PROTOCOL.md, section 3.9).
//!
//! A shared key is changed in two steps: every side first gets the new key beside the old one, and then drops the old
//! one. A side with both keys connects to sides with either, so each step may reach the sides in any order.

use std::fmt;
use std::iter::once;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use super::{ClientKeys, KeyError, NodeKey, Security, SharedKey};

/// One key, or the old and the new key while it is being changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySet<K> {
    oldest: K,
    newer: Option<K>,
}

impl<K> KeySet<K> {
    /// Creates a set of one key.
    pub const fn one(key: K) -> Self {
        Self { oldest: key, newer: None }
    }

    /// Creates a set of two keys.
    pub const fn two(old: K, new: K) -> Self {
        Self { oldest: old, newer: Some(new) }
    }

    /// Returns the old key, or the only one.
    pub const fn oldest(&self) -> &K {
        &self.oldest
    }

    /// Returns the new key, or the only one.
    pub fn newest(&self) -> &K {
        self.newer.as_ref().unwrap_or(&self.oldest)
    }

    /// Returns whether there are two keys.
    pub const fn has_two(&self) -> bool {
        self.newer.is_some()
    }

    /// Returns the keys, the old one first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &K> {
        once(&self.oldest).chain(&self.newer)
    }

    /// Converts each key.
    pub fn map<T>(&self, mut convert: impl FnMut(&K) -> T) -> KeySet<T> {
        KeySet { oldest: convert(&self.oldest), newer: self.newer.as_ref().map(convert) }
    }
}

impl KeySet<SharedKey> {
    /// Returns the text format, which contains the secrets: that of each key, the old one first.
    pub fn to_text(&self) -> String {
        self.iter().map(SharedKey::to_text).collect()
    }
}

impl FromStr for KeySet<SharedKey> {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        // A key has two lines.
        let end = text.match_indices('\n').nth(1).map_or(text.len(), |(index, _)| index);
        let (first, rest) = text.split_at(end);
        let old = SharedKey::parse_one(first)?;
        if rest.trim().is_empty() {
            return Ok(Self::one(old));
        }
        // An error about "the first line" would mislead here.
        let new = SharedKey::parse_one(rest.trim_start()).map_err(|error| match error {
            KeyError::Title { .. } => KeyError::Digits,
            error => error,
        })?;
        Ok(if new == old { Self::one(old) } else { Self::two(old, new) })
    }
}

/// Content of a [`KeyRing`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RingKeys {
    /// Keys as for [`Security::shared_key`].
    Shared(KeySet<SharedKey>),
    /// Keys of the servers and the client's own key, as for [`Security::client`].
    Client(KeySet<ClientKeys>, NodeKey),
}

impl RingKeys {
    /// Returns the protection with each key.
    pub(super) fn securities(&self) -> KeySet<Security> {
        match self {
            Self::Shared(keys) => keys.map(|key| Security::shared_key(key.clone())),
            Self::Client(keys, own) => keys.map(|keys| Security::client(keys.clone(), own.clone())),
        }
    }
}

/// Keys that can be replaced while peers use them. Clones share the keys.
///
/// With two keys, a peer accepts both and connects with the new one wherever the other side has it. Its connections
/// move to the new key without failing a call. Connections with a key that is no longer in the ring are closed.
#[derive(Clone)]
pub struct KeyRing(Arc<Shared>);

struct Shared {
    keys: Mutex<RingKeys>,
    /// Number of replacements, which endpoints compare for each datagram.
    version: AtomicU64,
}

impl KeyRing {
    /// Creates a ring with these keys.
    pub fn new(keys: RingKeys) -> Self {
        Self(Arc::new(Shared { keys: Mutex::new(keys), version: AtomicU64::new(0) }))
    }

    /// Returns the protection of packets with the keys that the ring has at any time.
    pub fn security(&self) -> Security {
        let first = self.keys().securities().oldest;
        Security { ring: Some(self.clone()), ..first }
    }

    /// Returns the present keys.
    pub fn keys(&self) -> RingKeys {
        self.lock().clone()
    }

    /// Replaces the keys. Each peer takes them before it handles another datagram. Returns false and changes nothing if
    /// `keys` are another kind of [`RingKeys`].
    #[must_use]
    pub fn replace(&self, keys: RingKeys) -> bool {
        let mut present = self.lock();
        if std::mem::discriminant(&*present) != std::mem::discriminant(&keys) {
            return false;
        }
        if *present != keys {
            *present = keys;
            self.0.version.fetch_add(1, Ordering::Release);
        }
        true
    }

    pub(super) fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }

    fn lock(&self) -> MutexGuard<'_, RingKeys> {
        self.0.keys.lock()
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyRing")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: SharedKey = SharedKey::new([1; 32]);
    const NEW: SharedKey = SharedKey::new([2; 32]);

    #[test]
    fn a_text_has_one_key_or_two() {
        let parse = |text: &str| text.parse::<KeySet<SharedKey>>();
        let both = KeySet::two(OLD, NEW);
        assert_eq!(KeySet::one(OLD).to_text(), OLD.to_text());
        assert_eq!(parse(OLD.to_text().trim_end()), Ok(KeySet::one(OLD)));
        assert_eq!(parse(&both.to_text()), Ok(both.clone()));
        assert_eq!(parse(&both.to_text().replace('\n', "\r\n")), Ok(both.clone()));
        assert_eq!(parse(&format!("{}\n{}\n", OLD.to_text(), NEW.to_text())), Ok(both.clone()));
        assert_eq!(parse(&OLD.to_text().repeat(2)), Ok(KeySet::one(OLD)));
        assert_eq!(both.to_text().parse(), Ok(OLD), "a program that takes one key keeps the old one");
        for broken in [&both.to_text()[..100], &both.to_text()[..150], &both.to_text().repeat(2)] {
            assert_eq!(parse(broken), Err(KeyError::Digits), "{broken}");
        }
    }

    #[test]
    fn a_ring_keeps_its_kind_of_keys() {
        let shared = RingKeys::Shared(KeySet::one(OLD));
        let ring = KeyRing::new(shared.clone());
        assert!(!ring.replace(RingKeys::Client(KeySet::one(OLD.for_clients()), NodeKey::new([3; 32]))));
        assert_eq!(ring.keys(), shared);
    }
}
