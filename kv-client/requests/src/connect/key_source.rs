//! Key file of a running client, which takes a new key from it without a restart.

use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use rpc_core::driver::key_file::{self, KeyFileError, Watched};
use rpc_core::peer::Peer;
use rpc_core::runtime::Runtime;
use rpc_core::security::{KeyError, KeyRing, RingKeys, Security};

use super::user_key::Key;

/// Key file of the cluster or of a user, with the keys that were last found in it.
#[derive(Debug)]
pub struct KeySource {
    ring: KeyRing,
    /// `None` for a pipe.
    file: Option<Watched<Content>>,
}

/// All keys of a file.
#[derive(Clone, Debug, PartialEq)]
struct Content(RingKeys);

impl KeySource {
    /// Reads a key file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is readable by other users, or contains no valid key.
    pub fn open(path: &Path) -> Result<Self, KeyFileError> {
        let content: Content = key_file::read_as(path)?;
        Ok(Self { ring: KeyRing::new(content.0.clone()), file: Watched::new(path, content) })
    }

    /// Returns the keys, which change with the file after [`KeySource::follow`].
    pub fn ring(&self) -> &KeyRing {
        &self.ring
    }

    /// Returns the protection of packets with these keys.
    pub fn security(&self) -> Security {
        self.ring.security()
    }

    /// Reads the file again every second, until `peer` is closed. A file that cannot be used changes nothing.
    pub fn follow(self, runtime: &Runtime, peer: Peer) {
        let Self { ring, file: Some(mut file) } = self else { return };
        let clock = runtime.clone();
        runtime.spawn("key file", async move {
            while clock.timeout(INTERVAL, peer.closed()).await.is_err() {
                match file.read_if_changed().map(|found| found.map(|Content(keys)| ring.replace(keys))) {
                    None => {}
                    Some(Ok(true)) => tracing::info!("the key file has changed"),
                    Some(Ok(false)) => {
                        tracing::warn!("the client keeps its keys: its key file now has another kind of key");
                    }
                    Some(Err(error)) => tracing::warn!("the client keeps its keys: {error}"),
                }
            }
        });
    }
}

impl FromStr for Content {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        Ok(Self(match text.parse()? {
            Key::User(key) => key.into_ring_keys(),
            // `Key` has only the first of two keys.
            Key::Cluster(_) => RingKeys::Shared(text.parse()?),
        }))
    }
}

/// Time between two readings of the file.
const INTERVAL: Duration = Duration::from_secs(1);
