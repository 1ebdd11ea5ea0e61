//! Values of the program that gossip carries. In each round, two nodes compare a digest of each value, and exchange
//! the whole value if it differs.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rpc_core_calls::rpc::{CallError, Ctx, Never, Remote};
use rpc_core_runtime::{BoxFuture, Runtime};
use tokio::sync::Notify;

use super::local_copy::{Encoded, LocalCopy, ShareError, Shareable, Storage};
use crate::crdt::Actor;

/// Time for one call, which may carry the largest value in both directions, and save it.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(15);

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
/// Whatever it shows is durable on this node, so it never goes back. Until gossip has passed an update on, only this
/// node's storage has it.
pub struct Shared<T> {
    copy: Arc<LocalCopy<T>>,
    writer: Arc<Writer>,
}

impl<T: Shareable> Shared<T> {
    /// Returns the value as this node knows it.
    pub fn get(&self) -> T {
        self.copy.saved().value.clone()
    }

    /// Waits until `condition` holds for the value.
    pub async fn wait_for(&self, condition: impl FnMut(&T) -> bool) {
        self.copy.wait_for(condition).await;
    }

    /// Changes the value, returns when that is durable, and passes it on soon. `change` runs on another thread, and gets the
    /// actor of this process. The time of an update grows with the size of the value. If the future is dropped, the change
    /// may still take effect.
    ///
    /// # Errors
    /// Fails if the value would grow beyond [`VALUE_SIZE_MAX`](super::VALUE_SIZE_MAX), or cannot be encoded and read back.
    /// It is then unchanged. If the storage fails, the outcome is [unknown](ShareError::Unknown).
    pub async fn update<R: Send + 'static>(
        &self,
        change: impl FnOnce(&mut T, Actor) -> R + Send + 'static,
    ) -> Result<R, ShareError> {
        let writer = Arc::clone(&self.writer);
        self.copy.update(move |value| change(value, writer.actor())).await
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self { copy: Arc::clone(&self.copy), writer: Arc::clone(&self.writer) }
    }
}

impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Shared").field(&self.copy.saved().value).finish()
    }
}

/// Source of the actor of this process. An actor that continued from an older copy would repeat its own changes, and a
/// merge would drop some. So there is a new one after each start, which may be from a backup, and after each pause, which
/// may be the snapshot of a machine.
struct Writer {
    runtime: Runtime,
    /// With the number of pauses before it was drawn.
    actor: Mutex<Option<(Actor, Option<u64>)>>,
}

impl Writer {
    fn actor(&self) -> Actor {
        let pause_count = self.runtime.pause_count();
        let mut actor = self.actor.lock();
        actor.take_if(|(_, count_before)| *count_before != pause_count);
        actor.get_or_insert_with(|| (Actor(self.runtime.nonce()), pause_count)).0
    }
}

/// A copy without its type.
trait AnyCopy: Send + Sync {
    fn encoded(&self) -> Encoded;

    fn merge_bytes(self: Arc<Self>, other: Bytes) -> BoxFuture<Result<(), ShareError>>;
}

impl<T: Shareable> AnyCopy for LocalCopy<T> {
    fn encoded(&self) -> Encoded {
        self.saved().encoded.clone()
    }

    fn merge_bytes(self: Arc<Self>, other: Bytes) -> BoxFuture<Result<(), ShareError>> {
        Box::pin(async move { self.merge(other).await })
    }
}

/// All values of one node.
pub(super) struct Values {
    runtime: Runtime,
    copies: Mutex<BTreeMap<String, Arc<dyn AnyCopy>>>,
    nudge: Arc<Notify>,
}

impl Values {
    pub(super) fn new(runtime: Runtime, nudge: Arc<Notify>) -> Self {
        Self { runtime, copies: Mutex::default(), nudge }
    }

    pub(super) async fn share<T: Shareable>(
        &self,
        name: &str,
        storage: Box<dyn Storage>,
    ) -> Result<Shared<T>, ShareError> {
        let copy =
            Arc::new(LocalCopy::load(name, storage, self.runtime.clone(), Arc::clone(&self.nudge)).await?);
        match self.copies.lock().entry(name.to_owned()) {
            Entry::Occupied(entry) => return Err(ShareError::NameInUse(entry.key().clone())),
            Entry::Vacant(entry) => entry.insert(Arc::clone(&copy) as Arc<dyn AnyCopy>),
        };
        self.nudge.notify_one();
        Ok(Shared {
            copy,
            writer: Arc::new(Writer { runtime: self.runtime.clone(), actor: Mutex::default() }),
        })
    }

    /// Merges each value with the copy at another node, in both directions.
    pub(super) async fn exchange_with(&self, remote: Remote) -> Result<(), CallError<Never>> {
        let other = CrdtsClient::new(remote);
        let copies = self.copies.lock().clone();
        for (name, copy) in copies {
            let exchange = |digest: u64, value: Option<Bytes>| {
                other.exchange(name.clone(), digest, value).timeout(EXCHANGE_TIMEOUT)
            };
            let Some(theirs) = exchange(copy.encoded().digest, None).await? else { continue };
            merge(&name, &copy, theirs.clone()).await;
            let Encoded { bytes, digest } = copy.encoded();
            if bytes != theirs
                && let Some(theirs) = exchange(digest, Some(bytes)).await?
            {
                merge(&name, &copy, theirs).await;
            }
        }
        Ok(())
    }
}

async fn merge(name: &str, copy: &Arc<dyn AnyCopy>, other: Bytes) {
    if let Err(error) = Arc::clone(copy).merge_bytes(other).await {
        tracing::warn!(name, %error, "the copy of another node is not merged");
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
            merge(&name, &copy, value).await;
        }
        let own = copy.encoded();
        Ok((own.digest != digest).then_some(own.bytes))
    }
}
