//! Key files: that of a cluster, and those of its users.
//!
//! ```text
//! kv user key 1
//! rpc-core node key 1
//! <64 hex digits>             private key of the user
//! rpc-core shared key 1
//! <64 hex digits>             shared key of all users
//! <64 hex digits>             public key of the cluster
//! ```
//! The last two are computed from the cluster's key, which cannot be computed from them. While the cluster has two
//! keys, the last three lines follow once more for the new one.

use std::fmt::Write;
use std::str::{FromStr, Lines};

use rpc_core::security::{
    ClientKeys, KeyError, KeyRing, KeySet, NodeKey, PublicKey, RingKeys, Security, SharedKey,
};

/// Content of a key file of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    /// Key of the cluster, whose holders may do everything. Of a file with two keys, it is the old one.
    Cluster(SharedKey),
    /// Key of a user.
    User(UserKey),
}

/// Key of one user for connections over UDP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserKey {
    own: NodeKey,
    keys: KeySet<ClientKeys>,
}

impl Key {
    /// Returns the protection of packets with this key.
    pub fn security(self) -> Security {
        match self {
            Self::Cluster(key) => Security::shared_key(key),
            Self::User(key) => KeyRing::new(key.into_ring_keys()).security(),
        }
    }
}

impl UserKey {
    /// Creates the key of a user of the cluster with the key `cluster`. `random` must be random.
    pub fn new(cluster: &SharedKey, random: [u8; 32]) -> Self {
        Self { own: NodeKey::new(random), keys: KeySet::one(cluster.for_clients()) }
    }

    /// Creates the key of a user from its private key, and the part for each key of the cluster.
    pub fn of_parts(own: NodeKey, keys: KeySet<ClientKeys>) -> Self {
        Self { own, keys }
    }

    /// Returns the content for a [`KeyRing`].
    pub fn into_ring_keys(self) -> RingKeys {
        RingKeys::Client(self.keys, self.own)
    }

    /// Returns the public key, which the cluster must know ([`crate::api::AuthChange::SetKey`]).
    pub fn public(&self) -> PublicKey {
        self.own.public()
    }

    /// Returns the content of the key file, which contains the secrets.
    pub fn to_text(&self) -> String {
        format!("{TITLE}\n{}{}", self.own.to_text(), Self::cluster_keys_text(&self.keys))
    }

    /// Returns the lines of a key file that are the same for all users.
    pub fn cluster_keys_text(keys: &KeySet<ClientKeys>) -> String {
        let mut text = String::new();
        for ClientKeys { shared, server } in keys.iter() {
            // A String never fails.
            let _ = writeln!(text, "{}{server}", shared.to_text());
        }
        text
    }

    /// Parses the output of [`UserKey::cluster_keys_text`].
    ///
    /// # Errors
    /// Fails if a line is missing or damaged.
    pub fn parse_cluster_keys(text: &str) -> Result<KeySet<ClientKeys>, KeyError> {
        let mut lines = text.lines();
        let mut next = || {
            let shared = two_lines(&mut lines).parse()?;
            Ok(ClientKeys { shared, server: lines.next().unwrap_or_default().parse()? })
        };
        let old = next()?;
        match next() {
            Ok(new) => Ok(KeySet::two(old, new)),
            // Other text after the keys has always been ignored.
            Err(KeyError::Title { .. }) => Ok(KeySet::one(old)),
            Err(error) => Err(error),
        }
    }
}

impl FromStr for UserKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let mut lines = text.lines();
        if lines.next().map(str::trim_end) != Some(TITLE) {
            return Err(KeyError::Title { expected: TITLE });
        }
        let own = two_lines(&mut lines).parse()?;
        let rest: Vec<_> = lines.collect();
        Ok(Self { own, keys: Self::parse_cluster_keys(&rest.join("\n"))? })
    }
}

fn two_lines(lines: &mut Lines<'_>) -> String {
    [lines.next().unwrap_or_default(), lines.next().unwrap_or_default()].join("\n")
}

impl FromStr for Key {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        match text.parse() {
            Ok(key) => Ok(Self::User(key)),
            Err(KeyError::Title { expected: TITLE }) => text.parse().map(Self::Cluster),
            Err(error) => Err(error),
        }
    }
}

const TITLE: &str = "kv user key 1";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_for_two_keys_of_the_cluster_begins_as_that_for_the_old_one() {
        let cluster = KeySet::two(SharedKey::new([3; 32]), SharedKey::new([4; 32]));
        let key = UserKey::of_parts(NodeKey::new([7; 32]), cluster.map(SharedKey::for_clients));
        let text = key.to_text();
        assert!(text.starts_with(&UserKey::new(cluster.oldest(), [7; 32]).to_text()));
        assert_eq!(text.parse(), Ok(key));
        assert_eq!(text[..text.len() - 9].parse::<UserKey>(), Err(KeyError::Digits));
    }

    #[test]
    fn a_key_reads_back_from_its_text() {
        let cluster = SharedKey::new([3; 32]);
        let key = UserKey::new(&cluster, [7; 32]);
        let text = key.to_text();
        assert_eq!(text.parse(), Ok(key.clone()));
        assert_eq!(text.replace('\n', "\r\n").parse(), Ok(key));
        assert!(matches!(text.parse(), Ok(Key::User(_))));
        assert!(matches!(cluster.to_text().parse(), Ok(Key::Cluster(key)) if key == cluster));
        assert!(!text.contains(&"03".repeat(32)), "the key of the cluster");
        for (text, expected) in [
            ("", KeyError::Title { expected: "rpc-core shared key 1" }),
            (text.rsplit_once('0').unwrap().0, KeyError::Digits),
            (text.lines().next().unwrap(), KeyError::Title { expected: "rpc-core node key 1" }),
        ] {
            assert_eq!(text.parse::<Key>().map(|_| ()), Err(expected), "{text}");
        }
    }
}
