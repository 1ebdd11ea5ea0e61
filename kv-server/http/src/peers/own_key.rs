//! The key that this process hands out, and the lines in which it travels.

use std::time::Duration;

use rpc_core::runtime::Runtime;
use rpc_core::security::SharedKey;

/// Name of the protocol in the TLS handshake. etcd does not know it, and so refuses the connection.
pub(super) const PROTOCOL: &[u8] = b"kv-key/1";
/// Time between two lines.
pub(super) const LINE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a line in bytes.
pub(super) const LINE_SIZE_MAX: u64 = 512;

/// Secret of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Secret([u128; 2]);

impl Secret {
    pub(super) fn draw(runtime: &Runtime) -> Self {
        let mut halves = [[0; 16]; 2];
        runtime.fill_random(halves.as_flattened_mut());
        Self(halves.map(u128::from_be_bytes))
    }

    pub(super) fn key(self) -> SharedKey {
        let halves = self.0.map(u128::to_be_bytes);
        SharedKey::new(std::array::from_fn(|index| halves.as_flattened()[index]))
    }
}

/// Line of the server.
pub(super) enum Line {
    Key(Secret),
    /// The text continues a sentence that begins with the certificate of the client.
    Refused(String),
}

impl Line {
    pub(super) fn encode(&self) -> String {
        match self {
            Self::Key(Secret([high, low])) => format!("key {high:032x}{low:032x}\n"),
            Self::Refused(reason) => format!("refused {reason}\n"),
        }
    }

    pub(super) fn decode(line: &str) -> Option<Self> {
        match line.strip_suffix('\n')?.split_once(' ')? {
            ("key", digits) if digits.len() == 64 => {
                let (high, low) = digits.split_at_checked(32)?;
                let half = |digits| u128::from_str_radix(digits, 16).ok();
                Some(Self::Key(Secret([half(high)?, half(low)?])))
            }
            ("refused", reason) => Some(Self::Refused(reason.to_owned())),
            _ => None,
        }
    }
}
