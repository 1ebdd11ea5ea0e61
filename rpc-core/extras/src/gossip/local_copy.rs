//! One node's copy of a shared value. A change is made on another thread, then saved, and only then seen.

use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rpc_core_calls::rpc::codec::{self, CodecError};
use rpc_core_runtime::{BoxFuture, Runtime};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, Notify};

use crate::crdt::Crdt;

/// Size in bytes of CBOR up to which an update may let a value grow.
pub const VALUE_SIZE_MAX: usize = 256 * 1024;
/// Size in bytes up to which a merge may let a value grow. Sixteen copies that were filled apart still converge.
pub const MERGED_SIZE_MAX: usize = 16 * VALUE_SIZE_MAX;

/// Type of a value that gossip can carry. Its default is the empty value.
pub trait Shareable: Crdt + Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Crdt + Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static> Shareable for T {}

/// Durable place for the copies of one node. `raft_node::Blobs` is one.
pub trait Storage: Send + Sync + 'static {
    /// Returns what was last saved under this name.
    fn load(&self, name: &str) -> BoxFuture<io::Result<Option<Bytes>>>;

    /// Completes when `bytes` are durable. A crash must leave the old bytes or the new ones, and a save that was dropped
    /// must not overtake a later one.
    fn save(&self, name: &str, bytes: Bytes) -> BoxFuture<io::Result<()>>;
}

/// Reason why a value is not shared or changed. Only after [`ShareError::Unknown`] can a change still take effect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ShareError {
    /// The value would exceed its limit.
    #[error(
        "the shared value would have {size} bytes, and may have {size_max}: remove something from it first"
    )]
    TooLarge {
        /// Size in bytes.
        size: usize,
        /// Limit in bytes.
        size_max: usize,
    },
    /// The value cannot be encoded, or a copy cannot be decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// This node already shares a value with this name.
    #[error("a value is already shared as `{0}`")]
    NameInUse(String),
    /// The saved copy cannot be read.
    #[error("the shared value cannot be loaded: {0}")]
    NotLoaded(io::Error),
    /// The change has panicked, or no thread could be started for it.
    #[error("the shared value is unchanged: the change has panicked, or no thread could be started")]
    Interrupted,
    /// The change could not be saved. It takes effect with the next one that is, unless the process ends first.
    #[error("the change is not saved, but may still take effect: {0}")]
    Unknown(io::Error),
}

/// A value with its encoding.
pub(super) struct Version<T> {
    /// Number of changes since the start of the process.
    number: u64,
    pub(super) value: T,
    pub(super) encoded: Encoded,
}

#[derive(Clone)]
pub(super) struct Encoded {
    pub(super) bytes: Bytes,
    /// Equal values with different digests, as from programs of two compilers, only cost traffic.
    pub(super) digest: u64,
}

impl<T: Shareable> Version<T> {
    fn new(number: u64, value: T) -> Result<Self, ShareError> {
        let bytes = codec::encode(&value)?;
        check_size(&bytes, MERGED_SIZE_MAX)?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&bytes);
        Ok(Self { number, value, encoded: Encoded { bytes, digest: hasher.finish() } })
    }
}

pub(super) struct LocalCopy<T> {
    name: String,
    runtime: Runtime,
    /// Latest version, which may not be durable yet. Locked during a change.
    draft: Arc<Mutex<Arc<Version<T>>>>,
    /// Locked during a save.
    storage: Mutex<Box<dyn Storage>>,
    /// The version that the program and other nodes see.
    saved: parking_lot::Mutex<Arc<Version<T>>>,
    /// Signals another such version.
    changed: Notify,
    /// Starts a round soon.
    nudge: Arc<Notify>,
}

impl<T> LocalCopy<T> {
    pub(super) fn saved(&self) -> Arc<Version<T>> {
        Arc::clone(&self.saved.lock())
    }

    pub(super) async fn wait_for(&self, mut condition: impl FnMut(&T) -> bool) {
        loop {
            let changed = self.changed.notified();
            if condition(&self.saved().value) {
                return;
            }
            changed.await;
        }
    }
}

impl<T: Shareable> LocalCopy<T> {
    pub(super) async fn load(
        name: &str,
        storage: Box<dyn Storage>,
        runtime: Runtime,
        nudge: Arc<Notify>,
    ) -> Result<Self, ShareError> {
        let stored = storage.load(name).await.map_err(ShareError::NotLoaded)?;
        let decode = move || {
            let value: Option<T> = stored.map(|bytes| codec::decode(&bytes)).transpose()?;
            Version::new(0, value.unwrap_or_default())
        };
        let first = Arc::new(on_thread(&runtime, decode).await?);
        Ok(Self {
            name: name.to_owned(),
            runtime,
            draft: Arc::new(Mutex::new(Arc::clone(&first))),
            storage: Mutex::new(storage),
            saved: parking_lot::Mutex::new(first),
            changed: Notify::new(),
            nudge,
        })
    }

    pub(super) async fn update<R: Send + 'static>(
        &self,
        change: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> Result<R, ShareError> {
        self.change(|draft| {
            let mut value = draft.value.clone();
            let result = change(&mut value);
            let changed = Version::new(draft.number + 1, value)?;
            // A value that merges have made too large must be able to shrink.
            if changed.encoded.bytes.len() > draft.encoded.bytes.len() {
                check_size(&changed.encoded.bytes, VALUE_SIZE_MAX)?;
            }
            // What is saved must open again, here and on the other nodes.
            codec::decode::<T>(&changed.encoded.bytes)?;
            *draft = Arc::new(changed);
            Ok(result)
        })
        .await
    }

    pub(super) async fn merge(&self, other: Bytes) -> Result<(), ShareError> {
        check_size(&other, MERGED_SIZE_MAX)?;
        self.change(move |draft| {
            let mut value = draft.value.clone();
            if value.merge(codec::decode(&other)?) {
                *draft = Arc::new(Version::new(draft.number + 1, value)?);
            }
            Ok(())
        })
        .await
    }

    /// Lets `change` replace the draft, and returns when that is durable. Changes that wait together share one save.
    async fn change<R: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Arc<Version<T>>) -> Result<R, ShareError> + Send + 'static,
    ) -> Result<R, ShareError> {
        let mut draft = Arc::clone(&self.draft).lock_owned().await;
        let (result, number) =
            on_thread(&self.runtime, move || Ok((change(&mut draft)?, draft.number))).await?;

        let storage = self.storage.lock().await;
        if self.saved().number < number {
            let latest = Arc::clone(&*self.draft.lock().await);
            storage.save(&self.name, latest.encoded.bytes.clone()).await.map_err(ShareError::Unknown)?;
            *self.saved.lock() = latest;
            self.changed.notify_waiters();
            self.nudge.notify_one();
        }
        Ok(result)
    }
}

/// Work on a large value would hold up the caller's thread, which may also send Raft's heartbeats.
async fn on_thread<R: Send + 'static>(
    runtime: &Runtime,
    work: impl FnOnce() -> Result<R, ShareError> + Send + 'static,
) -> Result<R, ShareError> {
    runtime.on_thread("crdt", work).await.ok_or(ShareError::Interrupted)?
}

fn check_size(bytes: &[u8], size_max: usize) -> Result<(), ShareError> {
    if bytes.len() > size_max {
        return Err(ShareError::TooLarge { size: bytes.len(), size_max });
    }
    Ok(())
}
