//! Simulated disk as used by one process of its node. A sync takes virtual time, and a crash may occur during
//! it.

use std::io;
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::MutexGuard;
use rpc_core::runtime::{BoxFuture, Runtime};

use super::{SimDisk, SimDiskOptions, State};
use crate::{CutPoint, Files, Space, Store, StoreChange, ValueSpace, check_item};

/// Time between two checks for the end of a stall.
const STALL_PAUSE: Duration = Duration::from_millis(20);

/// Disk as used by one process of its node.
#[derive(Clone)]
pub(super) struct Handle {
    pub(super) disk: SimDisk,
    /// Number of the process.
    pub(super) generation: u64,
    pub(super) runtime: Runtime,
}

impl Handle {
    pub(super) fn state(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.disk.lock();
        if state.generation != self.generation {
            return Err(io::Error::other("this handle belongs to an earlier life of the node"));
        }
        if let Some(reason) = state.poison {
            return Err(io::Error::other(reason));
        }
        Ok(state)
    }

    fn trace(&self, what: &str, name: &str, key: &[u8], size: usize) {
        self.runtime.trace(|| format!("disk {what} {name} {:08x} {size}", crc32c::crc32c(key)));
    }

    pub(super) fn trace_changes(&self, changes: &[(&str, StoreChange<'_>)]) {
        for (tree, change) in changes {
            match *change {
                StoreChange::Insert(key, value) => self.trace("insert", tree, key, value.len()),
                StoreChange::Remove(key) => self.trace("remove", tree, key, 0),
                StoreChange::RemoveRange(from, _) => self.trace("remove range", tree, from, 0),
            }
        }
    }

    /// Waits while the disk is stalled.
    async fn outlast_stall(&self) -> io::Result<()> {
        if self.state()?.is_stalled {
            self.state()?.stalled_count += 1;
        }
        while self.state()?.is_stalled {
            self.runtime.sleep(STALL_PAUSE).await;
        }
        Ok(())
    }

    /// Waits for the duration of a sync, passes `point`, and then calls `done` to mark the operations that
    /// the sync covered.
    fn sync_with(
        &self,
        name: &str,
        point: Option<CutPoint>,
        done: impl FnOnce(&mut State) -> io::Result<()> + Send + 'static,
    ) -> BoxFuture<io::Result<()>> {
        let duration = self.state().map(|mut state| {
            let SimDiskOptions { sync_time_min, sync_time_max } = state.options;
            let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
            let drawn = state.random.between(nanos(sync_time_min), nanos(sync_time_max));
            Duration::from_nanos(drawn)
        });
        self.trace("sync", name, &[], 0);
        let handle = self.clone();
        Box::pin(async move {
            handle.runtime.sleep(duration?).await;
            handle.outlast_stall().await?;
            let mut state = handle.state()?;
            point.map_or(Ok(()), |point| state.reach(point))?;
            if state.failing_syncs > 0 {
                state.failing_syncs -= 1;
                state.failed_count += 1;
                state.poison = Some("a sync failed before: the disk cannot be trusted");
                return Err(io::Error::other("sync failed (planned fault)"));
            }
            if state.space.free == 0 {
                state.full_count += 1;
                state.poison = Some("a sync failed before: no space was left");
                return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left (planned fault)"));
            }
            done(&mut state)?;
            drop(state);
            handle.trace("synced", "sync", &[], 0);
            Ok(())
        })
    }
}

impl Store for Handle {
    fn write(&self, changes: &[(&str, StoreChange<'_>)]) -> io::Result<()> {
        let mut state = self.state()?;
        changes.iter().try_for_each(|(tree, change)| check_item(tree, change, 0))?;
        state.store.write(changes);
        drop(state);
        self.trace_changes(changes);
        Ok(())
    }

    fn get(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.state()?.store.trees.get(tree).and_then(|rows| rows.get(key)).cloned())
    }

    fn range(
        &self,
        tree: &str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        let state = self.state()?;
        let Some(rows) = state.store.trees.get(tree) else { return Ok(Vec::new()) };
        let bounds = (Bound::Included(from), to.map_or(Bound::Unbounded, |to| Bound::Excluded(to.max(from))));
        let pairs = rows.range::<[u8], _>(bounds).take(limit);
        Ok(pairs.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn trees(&self) -> io::Result<Vec<String>> {
        let state = self.state()?;
        let full = state.store.trees.iter().filter(|(_, rows)| !rows.is_empty());
        Ok(full.map(|(name, _)| name.clone()).collect())
    }

    fn sync(&self) -> BoxFuture<io::Result<()>> {
        // A sync covers the writes before this call, but not those made while it waits.
        let count = self.disk.lock().store.undos.count();
        self.sync_with("store", Some(CutPoint::Sync), move |state| {
            state.store.undos.take(count);
            state.switched = false;
            state.sync_count += 1;
            Ok(())
        })
    }

    fn reach(&self, point: CutPoint) -> io::Result<()> {
        self.state()?.reach(point)
    }

    /// Makes no item durable, as on a real disk. Planned failures wait for a sync that has something to lose.
    fn probe(&self) -> BoxFuture<io::Result<()>> {
        let handle = self.clone();
        Box::pin(async move {
            let duration = handle.state()?.options.sync_time_min;
            handle.runtime.sleep(duration).await;
            handle.outlast_stall().await
        })
    }

    fn reclaim(&self) {
        self.disk.lock().store.reclaim();
    }

    fn value_space(&self) -> io::Result<ValueSpace> {
        self.state().map(|_| ValueSpace::default())
    }

    fn spare(&self) -> u64 {
        self.disk.lock().store.spare
    }
}

impl Files for Handle {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state()?.files.names.keys().cloned().collect())
    }

    fn size(&self, name: &str) -> io::Result<u64> {
        Ok(self.state()?.files.content(name)?.bytes.len() as u64)
    }

    fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Bytes> {
        let mut state = self.state()?;
        let bytes = &state.files.content(name)?.bytes;
        let start = usize::try_from(offset).map_or(bytes.len(), |offset| offset.min(bytes.len()));
        let end = start.saturating_add(length).min(bytes.len());
        Ok(Bytes::copy_from_slice(&bytes[start..end]))
    }

    fn create(&self, name: &str) -> io::Result<()> {
        self.state()?.files.create(name)?;
        self.trace("create", "file", name.as_bytes(), 0);
        Ok(())
    }

    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        Files::reach(self, CutPoint::SnapshotWrite)?;
        self.state()?.files.write(name, offset, bytes)?;
        self.trace("write", "file", name.as_bytes(), bytes.len());
        Ok(())
    }

    fn sync(&self, name: &str) -> BoxFuture<io::Result<()>> {
        let counted = self.state().and_then(|mut state| Ok(state.files.content(name)?.changes.count()));
        let name = name.to_owned();
        self.sync_with("file", None, move |state| {
            // A file that was removed or replaced in the meantime needs no sync.
            if let Ok(content) = state.files.content(&name) {
                content.synced(counted?);
            }
            Ok(())
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.state()?.files.rename(from, to)?;
        self.trace("rename", "file", to.as_bytes(), 0);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.state()?.files.remove(name);
        self.trace("remove", "file", name.as_bytes(), 0);
        Ok(())
    }

    fn sync_directory(&self) -> BoxFuture<io::Result<()>> {
        let count = self.disk.lock().files.name_changes.count();
        self.sync_with("directory", None, move |state| {
            state.files.directory_synced(count);
            Ok(())
        })
    }

    fn reach(&self, point: CutPoint) -> io::Result<()> {
        self.state()?.reach(point)
    }

    fn space(&self) -> io::Result<Space> {
        let mut state = self.state()?;
        let space = state.space;
        state.full_count += u64::from(space.free < space.reserve());
        Ok(space)
    }
}
