//! Names under which the load is counted: senders and prefixes. They have a fixed size, so a request allocates none.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use kv_client_protocol::api::{Caller, Login};
use kv_client_requests::terminal;

/// Number of bytes after which a label is cut.
const SIZE_MAX: usize = 48;

/// Beginning of a key or of a user's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Label {
    bytes: [u8; SIZE_MAX],
    size: u8,
}

impl Label {
    pub(super) fn new(text: &[u8]) -> Self {
        let size = text.len().min(SIZE_MAX);
        let mut bytes = [0; SIZE_MAX];
        bytes[..size].copy_from_slice(&text[..size]);
        Self { bytes, size: size as u8 }
    }

    /// Returns the first two folders of a key, as `a/` and `a/b/`. A key outside any folder stands for itself.
    pub(super) fn prefixes(&self) -> (Self, Option<Self>) {
        let key = self.as_bytes();
        // A leading slash ends no folder.
        let mut folders = (1..key.len()).filter(|end| key[*end] == b'/').map(|end| Self::new(&key[..=end]));
        (folders.next().unwrap_or(*self), folders.next())
    }

    /// Returns a cheap hash.
    pub(super) fn digest(&self) -> u64 {
        let (words, _) = self.bytes.as_chunks::<8>();
        words.iter().fold(0, |digest: u64, word| digest.rotate_left(11) ^ u64::from_le_bytes(*word))
    }

    fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.size)]
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.size == 0 {
            return f.write_str("\"\"");
        }
        f.write_str(&terminal::field(self.as_bytes()))
    }
}

/// Sender of requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sender {
    User(Label),
    /// The port is left out, because some clients open a connection for each request.
    Host(IpAddr),
}

impl Sender {
    pub(crate) fn new(login: Option<&Login>, address: SocketAddr) -> Self {
        match login.map(|login| &login.caller) {
            Some(Caller::User(name)) => Self::User(Label::new(name.as_bytes())),
            _ => Self::Host(address.ip().to_canonical()),
        }
    }

    /// Returns a cheap hash.
    pub(super) fn digest(&self) -> u64 {
        match self {
            Self::User(name) => name.digest(),
            Self::Host(IpAddr::V4(ip)) => u64::from(ip.to_bits()),
            Self::Host(IpAddr::V6(ip)) => (ip.to_bits() ^ (ip.to_bits() >> 64)) as u64,
        }
    }
}

impl fmt::Display for Sender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::Host(ip) => write!(f, "{ip}"),
        }
    }
}
