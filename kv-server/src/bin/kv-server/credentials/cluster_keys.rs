//! Key file of a running node. It is read again every second and at SIGHUP, so that the key changes without a restart.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::anyhow;
use rpc_core::driver::key_file::{self, Watched};
use rpc_core::runtime::Runtime;
use rpc_core::security::{KeyRing, KeySet, RingKeys, Security, SharedKey};
use tokio::signal::unix::{self, SignalKind};

/// Keys of the cluster, and their file.
#[derive(Clone, Debug)]
pub(crate) struct ClusterKeys {
    path: PathBuf,
    /// Keys that `ring` has.
    keys: KeySet<SharedKey>,
    ring: KeyRing,
}

impl ClusterKeys {
    /// Reads the file. The error continues a sentence that begins with the setting.
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        // The text of this error includes its cause already.
        let keys: KeySet<_> = key_file::read_as(path).map_err(|error| anyhow!("cannot be used: {error}"))?;
        Ok(Self { path: path.to_owned(), ring: KeyRing::new(RingKeys::Shared(keys.clone())), keys })
    }

    /// Returns the protection for all sockets of the node.
    pub(crate) fn security(&self) -> Security {
        self.ring.security()
    }

    /// Passes the keys that the file has from now on to those sockets. Requires a tokio runtime.
    ///
    /// # Errors
    /// Fails if the process cannot listen for SIGHUP.
    pub(crate) fn follow(mut self, runtime: &Runtime) -> io::Result<()> {
        let Some(mut file) = Watched::new(&self.path, self.keys.clone()) else { return Ok(()) };
        let mut hangup = unix::signal(SignalKind::hangup())?;
        let (reload, asked) = mpsc::sync_channel(1);
        runtime.spawn("key file signals", async move {
            while hangup.recv().await.is_some() {
                // If the channel is full, the file will be read anyway.
                let _ = reload.try_send(());
            }
        });
        // On a thread, because a file system that hangs must not delay consensus.
        runtime.spawn_thread("key file", async move {
            loop {
                let found = match asked.recv_timeout(INTERVAL) {
                    Ok(()) => Some(file.read()),
                    Err(RecvTimeoutError::Timeout) => file.read_if_changed(),
                    // The runtime has ended.
                    Err(RecvTimeoutError::Disconnected) => return,
                };
                match found {
                    Some(Ok(keys)) => self.take(keys),
                    Some(Err(error)) => tracing::warn!("the node keeps its keys: {error}"),
                    None => {}
                }
            }
        });
        Ok(())
    }

    fn take(&mut self, keys: KeySet<SharedKey>) {
        let is_replaced = self.ring.replace(RingKeys::Shared(keys.clone()));
        assert!(is_replaced, "the ring was created with shared keys");
        tracing::info!(file = %self.path.display(), keys = describe(&keys), "key file read again");
        if !keys.iter().any(|key| self.keys.iter().any(|before| before == key)) {
            tracing::warn!(
                "the key file has none of the earlier keys: this node now reaches only members and clients that have \
                 its new key. `kv-server keygen --add` changes a key without a pause"
            );
        }
        self.keys = keys;
    }
}

/// Returns the public names of keys, for people.
pub(crate) fn describe(keys: &KeySet<SharedKey>) -> String {
    if keys.has_two() {
        format!("old {}, new {}", keys.oldest().id(), keys.newest().id())
    } else {
        keys.newest().id().to_string()
    }
}

/// Time between two readings of the file.
const INTERVAL: Duration = Duration::from_secs(1);
