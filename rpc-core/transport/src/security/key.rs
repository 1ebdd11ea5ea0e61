//! Keys stored in files, and their text format.
//!
//! ```text
//! rpc-core shared key 1          rpc-core node key 1
//! <64 hex digits>                <64 hex digits>
//! ```
//! Lines end with a newline. White space at the end is ignored. A second shared key may follow the first, see
//! [`KeySet`].

use std::fmt;
use std::str::FromStr;

use curve25519_dalek::montgomery::MontgomeryPoint;

use super::KeySet;
use super::packet_key::derive;

const SHARED_TITLE: &str = "rpc-core shared key 1";
const NODE_TITLE: &str = "rpc-core node key 1";

/// Secret shared by all members of a cluster and their clients: 32 random bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedKey([u8; 32]);

impl SharedKey {
    /// Creates a key from these bytes, which must be random.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    pub(crate) const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the text format, which contains the secret.
    pub fn to_text(&self) -> String {
        text(SHARED_TITLE, &self.0)
    }

    /// Returns the public name of this key.
    pub fn id(&self) -> KeyId {
        KeyId::of(&self.of_server().public())
    }

    /// Parses a text with exactly one key.
    pub(super) fn parse_one(text: &str) -> Result<Self, KeyError> {
        parse(SHARED_TITLE, text).map(Self)
    }

    /// Returns the keys that all clients without this key have. This key cannot be computed from them.
    pub fn for_clients(&self) -> ClientKeys {
        ClientKeys { shared: self.of_clients(), server: self.of_server().public() }
    }

    /// Returns the shared key of the clients without this key.
    pub(super) fn of_clients(&self) -> Self {
        Self(derive(self, b"clients"))
    }

    /// Returns the key by which these clients recognize the holders of this key.
    pub(super) fn of_server(&self) -> NodeKey {
        NodeKey(derive(self, b"server"))
    }
}

/// Keys of clients that do not have the shared key of their servers, see
/// [`Security::accept_clients`](super::Security::accept_clients).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientKeys {
    /// Secret shared by all of these clients.
    pub shared: SharedKey,
    /// Public key of the servers.
    pub server: PublicKey,
}

impl ClientKeys {
    /// Returns the public name of the shared key from which these keys were computed.
    pub fn id(&self) -> KeyId {
        KeyId::of(&self.server)
    }
}

/// Public name of a shared key, which tells nothing about its secret. Its text format is 16 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub(crate) [u8; Self::SIZE]);

impl KeyId {
    pub(crate) const SIZE: usize = 8;

    /// Returns the beginning of the servers' public key, which clients without the shared key know too.
    fn of(server: &PublicKey) -> Self {
        Self(std::array::from_fn(|index| server.0[index]))
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for SharedKey {
    type Err = KeyError;

    /// Parses a key. Of two keys, it returns the old one.
    fn from_str(text: &str) -> Result<Self, KeyError> {
        text.parse().map(|keys: KeySet<Self>| keys.oldest().clone())
    }
}

impl fmt::Debug for SharedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedKey")
    }
}

/// Private key of one node: an X25519 key of 32 random bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeKey([u8; 32]);

impl NodeKey {
    /// Creates a key from these bytes, which must be random.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the public key, which identifies the node to its peers.
    pub fn public(&self) -> PublicKey {
        PublicKey(MontgomeryPoint::mul_base_clamped(self.0).to_bytes())
    }

    pub(crate) const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the text format, which contains the secret.
    pub fn to_text(&self) -> String {
        text(NODE_TITLE, &self.0)
    }
}

impl FromStr for NodeKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        parse(NODE_TITLE, text).map(Self)
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeKey({})", self.public())
    }
}

/// Public key of one node. Its text format is 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey(pub [u8; 32]);

impl FromStr for PublicKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        from_hex(text.trim_end()).map(Self)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKey({self})")
    }
}

/// Reason why a text is not a valid key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The first line does not match this kind of key.
    #[error("the first line is not \"{expected}\"")]
    Title {
        /// Expected first line.
        expected: &'static str,
    },
    /// The key is not 64 hex digits.
    #[error("the key is not 64 hex digits")]
    Digits,
    /// All bytes are zero, as in a file that was never written.
    #[error("the key is all zeros")]
    Zero,
}

fn text(title: &str, bytes: &[u8; 32]) -> String {
    format!("{title}\n{}\n", PublicKey(*bytes))
}

fn parse(title: &'static str, text: &str) -> Result<[u8; 32], KeyError> {
    let (first, remaining) = text.split_once('\n').unwrap_or((text, ""));
    if first.trim_end() != title {
        return Err(KeyError::Title { expected: title });
    }
    let bytes = from_hex(remaining.trim_end())?;
    if bytes == [0; 32] { Err(KeyError::Zero) } else { Ok(bytes) }
}

fn from_hex(text: &str) -> Result<[u8; 32], KeyError> {
    let digits = text.as_bytes();
    if digits.len() != 64 {
        return Err(KeyError::Digits);
    }
    let mut bytes = [0; 32];
    for (byte, &[high, low]) in bytes.iter_mut().zip(digits.as_chunks().0) {
        let digit = |digit: u8| char::from(digit).to_digit(16).ok_or(KeyError::Digits);
        *byte = (digit(high)? * 16 + digit(low)?) as u8;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_read_back_from_their_text_and_print_no_secret() {
        let shared = SharedKey::new(std::array::from_fn(|index| index as u8 + 200));
        assert_eq!(shared.to_text().parse(), Ok(shared.clone()));
        let node = NodeKey::new([7; 32]);
        assert_eq!(node.to_text().parse(), Ok(node.clone()));
        assert_eq!(node.public().to_string().parse(), Ok(node.public()));
        assert_eq!(format!("{shared:?}"), "SharedKey");
        assert!(!format!("{node:?}").contains("0707"));
    }

    #[test]
    fn what_is_no_key_says_why() {
        let node = NodeKey::new([7; 32]).to_text();
        assert_eq!(node.parse::<SharedKey>(), Err(KeyError::Title { expected: SHARED_TITLE }));
        assert_eq!("".parse::<SharedKey>(), Err(KeyError::Title { expected: SHARED_TITLE }));
        assert_eq!(format!("{NODE_TITLE}\n12").parse::<NodeKey>(), Err(KeyError::Digits));
        assert_eq!(format!("{NODE_TITLE}\n{}", "x".repeat(64)).parse::<NodeKey>(), Err(KeyError::Digits));
        assert_eq!(format!("{NODE_TITLE}\n{}", "0".repeat(64)).parse::<NodeKey>(), Err(KeyError::Zero));
    }
}
