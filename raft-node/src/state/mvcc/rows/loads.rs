//! Reads of the state whose values come from the disk without a lock, and on threads of their own.
//!
//! Such a read has several passes. In a pass, a value that is not in memory is noted, and the reader gets an empty one in its
//! place. The result of that pass is dropped, the values are loaded, and the next pass finds them. A version never
//! changes, so what was loaded for it stays valid.
//!
//! Two kinds of reads still hold the lock while they may wait for sled: those of an entry that is being
//! applied, and those of the small rows of leases and users.

use std::collections::BTreeMap;
use std::io;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use itertools::Itertools;
use lru::LruCache;
use parking_lot::Mutex;
use rpc_core::runtime::Runtime;

use crate::machine::Written;
use crate::state::thread_pool::ThreadPool;

/// Maximum number of threads that wait for the disk.
const THREADS_MAX: usize = 16;
/// Number of values that a thread loads before it turns to the next reader.
const LOADS_PER_JOB: usize = 32;
/// Maximum number of threads that work for one reader.
const JOBS_PER_READ_MAX: usize = 4;
/// Default size of the cache in bytes.
const CACHE_SIZE_DEFAULT: usize = 32 << 20;
/// Memory of a cached version besides its value, in bytes.
const CACHED_OVERHEAD: usize = 320;

/// Contents of a version that the index does not have.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    pub(crate) written: Written,
    /// Empty if it was not wanted.
    pub(crate) value: Bytes,
}

/// Name of something that can be loaded. Equal names mean equal contents, and their order is that on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Name {
    /// Version with its value, by the hash of its row. Key and revision would not do: a standby may use them again.
    Version { revision: u64, hash: u128 },
    /// The same without its value.
    Origin { revision: u64, hash: u128 },
    /// Copy for a pin.
    Pinned { state: u64, segment: u32, offset: u32 },
}

/// Function that reads from the disk. It returns `None` if the version is gone by then, or cannot be read.
pub(crate) type Load = Box<dyn FnOnce() -> Option<Stored> + Send>;

/// Threads and cache of one node.
pub(crate) struct Loader {
    threads: ThreadPool,
    cache: Mutex<Cache>,
}

/// Versions that were loaded last.
struct Cache {
    versions: LruCache<Name, Stored>,
    size: usize,
    size_max: usize,
}

impl Loader {
    pub(crate) fn new(runtime: Runtime) -> Self {
        let cache = Cache { versions: LruCache::unbounded(), size: 0, size_max: CACHE_SIZE_DEFAULT };
        Self { threads: ThreadPool::new(runtime, "disk reader", THREADS_MAX), cache: Mutex::new(cache) }
    }

    /// Sets the memory for the cache in bytes.
    pub(crate) fn limit_cache(&self, size_max: usize) {
        self.cache.lock().size_max = size_max;
    }

    /// Runs another read that may wait for the disk.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.threads.run(read).await
    }

    /// Returns those of `loads` that have succeeded.
    async fn load(self: Arc<Self>, loads: Vec<(Name, Load)>) -> Vec<(Name, Stored)> {
        let loader = Arc::clone(&self);
        let job = move || {
            let loaded: Vec<_> = loads.into_iter().filter_map(|(name, load)| Some((name, load()?))).collect();
            // The cache is filled here, so that a read which has run out of time is faster when it is repeated.
            let mut cache = loader.cache.lock();
            for (name, stored) in &loaded {
                cache.add(*name, stored.clone());
            }
            Ok(loaded)
        };
        self.threads.run(job).await.unwrap_or_default()
    }
}

impl Cache {
    fn add(&mut self, name: Name, stored: Stored) {
        let size_of = |stored: &Stored| CACHED_OVERHEAD + stored.value.len();
        // Copies for pins are read once, and one large value must not displace many small ones.
        if matches!(name, Name::Pinned { .. }) || size_of(&stored) > self.size_max / 16 {
            return;
        }
        self.size += size_of(&stored);
        self.size -= self.versions.put(name, stored).as_ref().map_or(0, size_of);
        while self.size > self.size_max {
            let (_, oldest) = self.versions.pop_lru().expect("the size is that of the versions");
            self.size -= size_of(&oldest);
        }
    }
}

/// Values of one read.
pub(crate) struct Loads {
    loader: Arc<Loader>,
    loaded: BTreeMap<Name, Stored>,
    /// Values that the last pass has lacked.
    missing: Vec<(Name, Load)>,
}

impl Loads {
    pub(crate) fn new(loader: &Arc<Loader>) -> Self {
        Self { loader: Arc::clone(loader), loaded: BTreeMap::new(), missing: Vec::new() }
    }

    /// Returns what was loaded under a name, for this read or a recent one.
    pub(crate) fn find(&self, name: Name) -> Option<Stored> {
        self.loaded.get(&name).cloned().or_else(|| self.loader.cache.lock().versions.get(&name).cloned())
    }

    /// Notes that this pass lacks a value. Returns the one to use in its place.
    pub(crate) fn postpone(&mut self, name: Name, load: Load) -> Stored {
        self.missing.push((name, load));
        Stored::default()
    }

    /// Returns whether the last pass had all its values.
    pub(crate) fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    /// Loads what the last pass has lacked. Returns whether it has got any of that.
    pub(crate) async fn load_missing(&mut self) -> bool {
        let count_before = self.loaded.len();
        // Neighbours share their pages of the store.
        self.missing.sort_by_key(|(name, _)| *name);
        let mut jobs = Vec::new();
        for loads in &mem::take(&mut self.missing).into_iter().chunks(LOADS_PER_JOB) {
            jobs.push(Arc::clone(&self.loader).load(loads.collect()));
        }
        let mut jobs = stream::iter(jobs).buffered(JOBS_PER_READ_MAX);
        while let Some(loaded) = jobs.next().await {
            self.loaded.extend(loaded);
        }
        self.loaded.len() > count_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_keeps_what_was_used_last_within_its_size() {
        let name = |hash| Name::Version { revision: 1, hash };
        let value = |size| Stored { value: vec![0; size].into(), ..Stored::default() };
        let mut cache = Cache { versions: LruCache::unbounded(), size: 0, size_max: 20 * 1_000 };
        for hash in 0..30 {
            cache.add(name(hash), value(1_000 - CACHED_OVERHEAD));
            assert!(cache.versions.get(&name(0)).is_some());
        }
        cache.add(name(99), value(2_000));
        assert_eq!((cache.size, cache.versions.len()), (20 * 1_000, 20));
        assert!(![10, 99].iter().any(|hash| cache.versions.contains(&name(*hash))));
    }
}
