//! Target of the backups. It fails, hangs and loses objects, and a machine can lose its mount.

use std::collections::BTreeMap;
use std::fmt;
use std::future::pending;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_backup::{Archive, Keys, Listing, Memory, Reply, Target};
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::Runtime;
use rpc_core::security::{KeySet, SharedKey};

/// Behaviour of the target towards the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Condition {
    #[default]
    Sound,
    /// Some operations fail, before or after their effect, and some uploads are stored wrongly.
    Flaky,
    /// No operation ends.
    Hanging,
    /// Uploads fail.
    Full,
}

/// The target. Clones are handles to the same one.
#[derive(Clone, Default)]
pub(super) struct Bucket {
    pub(super) shared: Arc<Memory>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    condition: Condition,
    /// Folders that machines have in the place of the shared one.
    local: BTreeMap<u64, Arc<Memory>>,
}

impl Bucket {
    pub(super) fn set(&self, condition: Condition) {
        self.state().condition = condition;
    }

    /// Gives a machine a folder of its own, with what the shared one has now.
    pub(super) fn unmount(&self, number: u64) -> Arc<Memory> {
        let local = Arc::new(Memory::default());
        local.objects().clone_from(&self.shared.objects());
        self.state().local.insert(number, Arc::clone(&local));
        local
    }

    pub(super) fn mount_all(&self) {
        self.state().local.clear();
    }

    /// Returns the target as a node has it.
    pub(super) fn of_machine(&self, runtime: Runtime, number: u64) -> Arc<dyn Target> {
        Arc::new(View { runtime, bucket: self.clone(), number, delay_ms_max: 40 })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Returns a folder as the operator's commands have it. Each operation takes up to `delay_ms_max`.
pub(super) fn archive(runtime: &Runtime, folder: &Arc<Memory>, delay_ms_max: u64) -> Archive {
    let bucket = Bucket { shared: Arc::clone(folder), ..Bucket::default() };
    let view = View { runtime: runtime.clone(), bucket, number: 0, delay_ms_max };
    Archive::new(runtime.clone(), Arc::new(view), keys())
}

pub(super) fn keys() -> Keys {
    Keys::new(&KeySet::one(SharedKey::new([7; 32])))
}

struct View {
    runtime: Runtime,
    bucket: Bucket,
    number: u64,
    delay_ms_max: u64,
}

impl View {
    fn condition(&self) -> Condition {
        self.bucket.state().condition
    }

    fn is_unlucky(&self) -> bool {
        self.condition() == Condition::Flaky && self.runtime.random_u64().is_multiple_of(6)
    }

    /// Performs an operation on the folder of this machine.
    async fn perform<T, F>(&self, operation: impl FnOnce(Arc<Memory>) -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        if self.condition() == Condition::Hanging {
            pending::<()>().await;
        }
        self.runtime.sleep(Duration::from_millis(self.runtime.random_u64() % (self.delay_ms_max + 1))).await;
        if self.is_unlucky() {
            return Err(io::Error::other("refused"));
        }
        let folder = Arc::clone(self.bucket.state().local.get(&self.number).unwrap_or(&self.bucket.shared));
        let result = operation(folder).await;
        if self.is_unlucky() { Err(io::Error::other("no answer")) } else { result }
    }
}

impl Target for View {
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> Reply<'a, ()> {
        Box::pin(self.perform(move |folder| async move {
            if self.condition() == Condition::Full {
                return Err(io::ErrorKind::StorageFull.into());
            }
            folder.put(name, if self.is_unlucky() { content.slice(1..) } else { content }).await
        }))
    }

    fn get<'a>(&'a self, name: &'a str, range: Range<u64>) -> Reply<'a, Bytes> {
        Box::pin(self.perform(move |folder| async move { folder.get(name, range).await }))
    }

    fn list<'a>(&'a self, name: &'a str) -> Reply<'a, Listing> {
        Box::pin(self.perform(move |folder| async move { folder.list(name).await }))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Reply<'a, ()> {
        Box::pin(self.perform(move |folder| async move { folder.delete(name).await }))
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the target")
    }
}
