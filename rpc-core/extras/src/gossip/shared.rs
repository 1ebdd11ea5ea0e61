//! Values of the program that gossip carries. In each round, two nodes compare a digest of each value, and exchange
//! the whole value if it differs.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rpc_core_calls::rpc::codec::{self, CodecError};
use rpc_core_calls::rpc::{CallError, Ctx, Never, Remote};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use crate::crdt::{Actor, Crdt};

/// Size in bytes of CBOR up to which an update may let a value grow.
pub const VALUE_SIZE_MAX: usize = 256 * 1024;
/// Size in bytes up to which a merge may let a value grow. Sixteen copies that were filled apart still converge.
pub const MERGED_SIZE_MAX: usize = 16 * VALUE_SIZE_MAX;

/// Name of the service.
pub(super) const PATH: &str = "crdts";

/// Merges two copies of a value.
#[rpc_core_macros::service(name = "crdts")]
pub(super) trait Crdts {
    /// Merges `value`, if there is one. Returns the callee's copy, if it has one with another digest.
    #[rpc(idempotent)]
    async fn exchange(
        &self,
        ctx: Ctx,
        name: String,
        digest: u64,
        value: Option<Bytes>,
    ) -> Result<Option<Bytes>, Never>;
}

/// A node's copy of a value that all nodes change, also while they are cut off. Cheap to clone.
///
/// It is only in memory. A node that restarts gets the value from the others, but an update is lost if its node ends before
/// passing it on. To prevent that, save [`Shared::encoded`] after the update, and begin the next start with what was saved.
pub struct Shared<T> {
    copy: Arc<Mutex<LocalCopy<T>>>,
    actor: Actor,
    /// Starts a round soon.
    nudge: Arc<Notify>,
}

impl<T: Crdt + Clone + Serialize + DeserializeOwned> Shared<T> {
    /// Returns the value as this node knows it.
    pub fn get(&self) -> T {
        self.copy.lock().value.clone()
    }

    /// Returns the value as CBOR, which [`codec::decode`] reads.
    pub fn encoded(&self) -> Bytes {
        self.copy.lock().encoded.bytes.clone()
    }

    /// Changes the value, and passes it on soon. `change` must not use this value in another way. It gets the actor of this
    /// process, which is new after each start. The time of an update grows with the size of the value.
    ///
    /// # Errors
    /// Fails if the value would grow beyond [`VALUE_SIZE_MAX`], or cannot be encoded. It is then unchanged.
    pub fn update<R>(&self, change: impl FnOnce(&mut T, Actor) -> R) -> Result<R, ShareError> {
        let mut copy = self.copy.lock();
        let mut value = copy.value.clone();
        let result = change(&mut value, self.actor);
        let changed = LocalCopy::new(value)?;
        let size = changed.encoded.bytes.len();
        // A value that merges have made too large must be able to shrink.
        if size > VALUE_SIZE_MAX.max(copy.encoded.bytes.len()) {
            return Err(ShareError::TooLarge { size, size_max: VALUE_SIZE_MAX });
        }
        *copy = changed;
        self.nudge.notify_one();
        Ok(result)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self { copy: Arc::clone(&self.copy), actor: self.actor, nudge: Arc::clone(&self.nudge) }
    }
}

impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Shared").field(&self.copy.lock().value).finish()
    }
}

/// Reason why a value is not shared or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShareError {
    /// The value would exceed its limit.
    #[error("a shared value of {size} bytes exceeds the limit of {size_max}")]
    TooLarge {
        /// Size in bytes.
        size: usize,
        /// Limit in bytes.
        size_max: usize,
    },
    /// The value cannot be encoded, or another node's copy cannot be decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// This node already shares a value with this name.
    #[error("a value is already shared as `{0}`")]
    NameInUse(String),
}

/// A value with its encoding.
struct LocalCopy<T> {
    value: T,
    encoded: Encoded,
}

impl<T: Serialize> LocalCopy<T> {
    fn new(value: T) -> Result<Self, ShareError> {
        let bytes = codec::encode(&value)?;
        check_merged_size(&bytes)?;
        Ok(Self { value, encoded: Encoded { digest: digest_of(&bytes), bytes } })
    }
}

#[derive(Clone)]
struct Encoded {
    bytes: Bytes,
    digest: u64,
}

/// Equal values with different digests, as from programs of two compilers, only cost traffic.
fn digest_of(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

fn check_merged_size(bytes: &[u8]) -> Result<(), ShareError> {
    if bytes.len() > MERGED_SIZE_MAX {
        return Err(ShareError::TooLarge { size: bytes.len(), size_max: MERGED_SIZE_MAX });
    }
    Ok(())
}

/// A copy without its type.
trait AnyCopy: Send + Sync {
    fn encoded(&self) -> Encoded;

    /// Returns whether the copy has changed.
    fn merge(&self, other: &[u8]) -> Result<bool, ShareError>;
}

impl<T: Crdt + Clone + Serialize + DeserializeOwned + Send> AnyCopy for Mutex<LocalCopy<T>> {
    fn encoded(&self) -> Encoded {
        self.lock().encoded.clone()
    }

    fn merge(&self, other: &[u8]) -> Result<bool, ShareError> {
        check_merged_size(other)?;
        let other: T = codec::decode(other)?;
        let mut copy = self.lock();
        let mut value = copy.value.clone();
        let has_changed = value.merge(other);
        if has_changed {
            *copy = LocalCopy::new(value)?;
        }
        Ok(has_changed)
    }
}

/// All values of one node.
pub(super) struct Values {
    copies: Mutex<BTreeMap<String, Arc<dyn AnyCopy>>>,
    nudge: Arc<Notify>,
}

impl Values {
    pub(super) fn new(nudge: Arc<Notify>) -> Self {
        Self { copies: Mutex::default(), nudge }
    }

    pub(super) fn share<T>(&self, name: String, value: T, actor: Actor) -> Result<Shared<T>, ShareError>
    where
        T: Crdt + Clone + Serialize + DeserializeOwned + Send + 'static,
    {
        let copy = Arc::new(Mutex::new(LocalCopy::new(value)?));
        match self.copies.lock().entry(name) {
            Entry::Occupied(entry) => return Err(ShareError::NameInUse(entry.key().clone())),
            Entry::Vacant(entry) => entry.insert(Arc::clone(&copy) as Arc<dyn AnyCopy>),
        };
        self.nudge.notify_one();
        Ok(Shared { copy, actor, nudge: Arc::clone(&self.nudge) })
    }

    /// Merges each value with the copy at another node, in both directions.
    pub(super) async fn exchange_with(
        &self,
        remote: Remote,
        timeout: Duration,
    ) -> Result<(), CallError<Never>> {
        let other = CrdtsClient::new(remote);
        let copies = self.copies.lock().clone();
        for (name, copy) in copies {
            let pull = other.exchange(name.clone(), copy.encoded().digest, None);
            let Some(theirs) = pull.timeout(timeout).await? else { continue };
            self.merge(&name, &*copy, &theirs);
            let Encoded { bytes, digest } = copy.encoded();
            if bytes != theirs
                && let Some(theirs) =
                    other.exchange(name.clone(), digest, Some(bytes)).timeout(timeout).await?
            {
                self.merge(&name, &*copy, &theirs);
            }
        }
        Ok(())
    }

    fn merge(&self, name: &str, copy: &dyn AnyCopy, other: &[u8]) {
        match copy.merge(other) {
            Ok(true) => self.nudge.notify_one(),
            Ok(false) => {}
            Err(error) => tracing::warn!(name, %error, "the copy of another node is not merged"),
        }
    }
}

impl Crdts for Values {
    async fn exchange(
        &self,
        _: Ctx,
        name: String,
        digest: u64,
        value: Option<Bytes>,
    ) -> Result<Option<Bytes>, Never> {
        let Some(copy) = self.copies.lock().get(&name).cloned() else { return Ok(None) };
        if let Some(value) = value {
            self.merge(&name, &*copy, &value);
        }
        let own = copy.encoded();
        Ok((own.digest != digest).then_some(own.bytes))
    }
}
