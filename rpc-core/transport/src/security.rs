//! Authentication and encryption: modes, keys, identities, and all key derivations (rpc-core/PROTOCOL.md,
//! section 3).
//!
//! Pure computation: this module knows no packets, connections or clocks. Random values are passed in. Snow
//! is used for the handshake only, not for packets.

mod cookie;
mod directory;
#[doc(hidden)]
pub mod handshake;
mod key;
mod key_ring;
#[doc(hidden)]
pub mod packet_key;
mod resolver;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use ring::hmac;

#[doc(hidden)]
pub use self::directory::{Directory, Route};
pub use self::key::{ClientKeys, KeyError, KeyId, NodeKey, PublicKey, SharedKey};
pub use self::key_ring::{KeyRing, KeySet, RingKeys};

pub(crate) use self::cookie::CookieKey;
pub(crate) use self::handshake::{Handshake, Pending, Prologue};
pub(crate) use self::packet_key::{PacketKey, Secret, Secrets};

/// Protection of packets, and the set of accepted peers. Cheap to clone. The debug output contains no
/// secrets.
#[derive(Clone)]
pub struct Security {
    mode: Mode,
    /// Protection of the connections that clients without the shared key open.
    clients: Option<Arc<Self>>,
    /// Name of the shared key that `mode` has or was computed from. `None` without one.
    key_id: Option<KeyId>,
    /// Source of changing keys. With it, `mode` and `clients` only tell the kind of protection, and their keys may be
    /// outdated: [`Security::present`] has the valid ones.
    ring: Option<KeyRing>,
    /// Upper half of the client ids of peers with this protection, if it is not random.
    label: Option<u64>,
    /// Source of the keys of other peers, if they have keys of their own.
    directory: Option<Arc<dyn Directory>>,
}

#[derive(Clone)]
enum Mode {
    Insecure,
    SharedKey(SharedKey),
    NodeKeys { shared: SharedKey, own: NodeKey, allowed: Allowed },
}

/// Number of the insecure mode on the wire.
pub(crate) const PLAIN_MODE: u8 = 0;

type Allowed = Arc<dyn Fn(&PublicKey) -> bool + Send + Sync>;

impl Security {
    const fn new(mode: Mode, key_id: Option<KeyId>) -> Self {
        Self { mode, clients: None, key_id, ring: None, label: None, directory: None }
    }

    /// Disables encryption and authentication. A checksum detects damage, and every peer that can reach the
    /// socket is accepted. For tests and for protected networks.
    pub fn insecure() -> Self {
        Self::new(Mode::Insecure, None)
    }

    /// Encrypts and authenticates packets, and accepts peers with the same `key`. [`KeyRing`] has keys that can change.
    pub fn shared_key(key: SharedKey) -> Self {
        let id = key.id();
        Self::new(Mode::SharedKey(key), Some(id))
    }

    /// As [`Security::shared_key`], but each side also proves that it holds its own node key. Connections of
    /// peers whose public key `allowed` refuses are closed with [`crate::wire::close::UNAUTHORIZED`] before
    /// any of their data is read. `allowed` is called once per connection, on the task that drives the
    /// socket, so it must not block.
    pub fn node_keys(
        shared: SharedKey,
        own: NodeKey,
        allowed: impl Fn(&PublicKey) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self::new(Mode::NodeKeys { shared, own, allowed: Arc::new(allowed) }, None)
    }

    /// Also accepts clients that do not have the shared key, but [`ClientKeys`] and a key of their own, whose
    /// public key `allowed` accepts (as for [`Security::node_keys`]). Their identity is [`Identity::Node`]. Has an
    /// effect only on [`Security::shared_key`].
    #[must_use]
    pub fn accept_clients(self, allowed: impl Fn(&PublicKey) -> bool + Send + Sync + 'static) -> Self {
        self.with_clients(Arc::new(allowed))
    }

    fn with_clients(self, allowed: Allowed) -> Self {
        let Mode::SharedKey(key) = &self.mode else { return self };
        let mode = Mode::NodeKeys { shared: key.of_clients(), own: key.of_server(), allowed };
        Self { clients: Some(Arc::new(Self::new(mode, self.key_id))), ..self }
    }

    /// Protects the packets of a client that [`Security::accept_clients`] accepts. It accepts only peers that have
    /// the shared key from which `keys` were computed.
    pub fn client(keys: ClientKeys, own: NodeKey) -> Self {
        let key_id = Some(keys.id());
        let ClientKeys { shared, server } = keys;
        Self { key_id, ..Self::node_keys(shared, own, move |key| *key == server) }
    }

    /// Makes `label` the upper half of the client id of each peer with this protection. It tells kinds of peers apart,
    /// but proves nothing: any peer can claim it.
    #[doc(hidden)]
    #[must_use]
    pub fn labelled(self, label: u64) -> Self {
        Self { label: Some(label), ..self }
    }

    /// Opens connections as `directory` says. Has an effect only on [`Security::shared_key`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_directory(self, directory: Arc<dyn Directory>) -> Self {
        Self { directory: matches!(self.mode, Mode::SharedKey(_)).then_some(directory), ..self }
    }

    /// Returns the protections of a connection to `remote`, unless they are those of [`Security::present`].
    pub(crate) fn routed(&self, remote: SocketAddr) -> Option<KeySet<Self>> {
        match self.directory.as_ref()?.route(remote) {
            Route::Shared => None,
            Route::Key(key) => Some(KeySet::one(Self::shared_key(key))),
            Route::Plain => Some(KeySet::one(Self::insecure())),
        }
    }

    /// Returns the protections with which peers may connect, beside those of [`Security::present`].
    pub(crate) fn further(&self) -> Vec<Self> {
        let handed_out = self.directory.iter().flat_map(|directory| directory.handed_out());
        handed_out.map(Self::shared_key).chain(self.accepts_plain().then(Self::insecure)).collect()
    }

    /// Returns whether some connections may lack the encryption that others have.
    pub(crate) const fn has_directory(&self) -> bool {
        self.directory.is_some()
    }

    /// Returns whether peers may connect without the encryption that this side has.
    #[doc(hidden)]
    pub fn accepts_plain(&self) -> bool {
        self.directory.as_ref().is_some_and(|directory| directory.accepts_plain())
    }

    /// Returns the client id of a peer with this protection, given a random one.
    #[doc(hidden)]
    pub fn client_id(&self, random: u128) -> u128 {
        self.label.map_or(random, |label| u128::from(label) << 64 | random & u128::from(u64::MAX))
    }

    /// Returns the keys that clients without the shared key need now; `None` if this side has no shared key.
    pub fn for_clients(&self) -> Option<KeySet<ClientKeys>> {
        match (self.ring.as_ref().map(KeyRing::keys), &self.mode) {
            (Some(RingKeys::Shared(keys)), _) => Some(keys.map(SharedKey::for_clients)),
            (None, Mode::SharedKey(key)) => Some(KeySet::one(key.for_clients())),
            _ => None,
        }
    }

    /// Returns the protection with each key that is valid now.
    pub(crate) fn present(&self) -> KeySet<Self> {
        let Some(ring) = &self.ring else { return KeySet::one(self.clone()) };
        let securities = ring.keys().securities();
        match self.clients.as_ref().map(|clients| &clients.mode) {
            Some(Mode::NodeKeys { allowed, .. }) => {
                securities.map(|security| security.clone().with_clients(Arc::clone(allowed)))
            }
            _ => securities,
        }
    }

    /// Returns a number that changes whenever the result of [`Security::present`] does, or the directory.
    #[inline]
    pub(crate) fn version(&self) -> u64 {
        let of_directory = self.directory.as_ref().map_or(0, |directory| directory.version());
        self.ring.as_ref().map_or(0, KeyRing::version) + of_directory
    }

    pub(crate) const fn key_id(&self) -> Option<KeyId> {
        self.key_id
    }

    /// Returns whether packets are encrypted.
    pub fn is_encrypted(&self) -> bool {
        !matches!(self.mode, Mode::Insecure)
    }

    /// Returns the number of the mode on the wire.
    pub(crate) fn wire_mode(&self) -> u8 {
        match self.mode {
            Mode::Insecure => PLAIN_MODE,
            Mode::SharedKey(_) => 1,
            Mode::NodeKeys { .. } => 2,
        }
    }

    /// Returns whether the handshake has a third message, which carries the initiator's parameters.
    pub(crate) fn has_third_message(&self) -> bool {
        matches!(self.mode, Mode::NodeKeys { .. })
    }

    /// Returns the protection of a connection that a peer opens in this mode, or `None` if it is not accepted.
    pub(crate) fn accepted(&self, wire_mode: u8) -> Option<&Self> {
        let clients = self.clients.as_deref();
        [Some(self), clients].into_iter().flatten().find(|security| security.wire_mode() == wire_mode)
    }

    /// Returns whether a peer with this proven identity may connect.
    pub(crate) fn allows(&self, identity: &Identity) -> bool {
        match (&self.mode, identity) {
            (Mode::NodeKeys { allowed, .. }, Identity::Node(key)) => allowed(key),
            (Mode::NodeKeys { .. }, _) => false,
            (_, Identity::Node(_)) => self.clients.as_ref().is_some_and(|clients| clients.allows(identity)),
            _ => true,
        }
    }

    /// Returns the key for reset tokens of clients; `None` if they are not accepted.
    pub(crate) fn client_reset_key(&self) -> Option<ResetKey> {
        self.clients.as_ref()?.reset_key()
    }

    /// Returns the key for reset tokens; `None` in the insecure mode.
    #[doc(hidden)]
    pub fn reset_key(&self) -> Option<ResetKey> {
        match &self.mode {
            Mode::Insecure => None,
            Mode::SharedKey(shared) | Mode::NodeKeys { shared, .. } => {
                Some(ResetKey(hmac::Key::new(hmac::HMAC_SHA256, &packet_key::reset_key(shared))))
            }
        }
    }
}

impl fmt::Display for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.mode {
            Mode::Insecure => "insecure",
            Mode::SharedKey(_) => "shared key",
            Mode::NodeKeys { .. } => "node keys",
        })
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Security({self})")
    }
}

/// Proven identity of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Identity {
    /// No identity: the connection is insecure.
    #[default]
    None,
    /// Holder of the shared key.
    SharedKey,
    /// Holder of the shared key and of the private key for this public node key.
    Node(PublicKey),
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::SharedKey => f.write_str("holder of the shared key"),
            Self::Node(key) => write!(f, "node {key}"),
        }
    }
}

/// Key for the tokens of stateless resets.
#[doc(hidden)]
pub struct ResetKey(hmac::Key);

impl ResetKey {
    /// Returns the token for `head`, the bytes of the reset before the token.
    pub(crate) fn token(&self, head: &[u8]) -> [u8; 16] {
        let tag = hmac::sign(&self.0, head);
        std::array::from_fn(|index| tag.as_ref()[index])
    }
}

impl fmt::Debug for ResetKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ResetKey")
    }
}

/// Compares two secrets in constant time.
pub(crate) fn equal(a: &[u8; 16], b: &[u8; 16]) -> bool {
    a.iter().zip(b).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
}
