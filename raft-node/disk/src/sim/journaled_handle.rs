//! Journaled store as used by one process of a simulated node. A sync takes virtual time and takes effect at
//! its end. A save follows a little later, as one step.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use rpc_core::runtime::{BoxFuture, Instant};

use super::handle::Handle;
use super::journaled::{JournaledDisk, Opened};
use crate::{CutPoint, LogSource, ScrubbedFile, Store, StoreChange, ValueSpace};

/// Maximum time between the beginning of a save and its effect.
const SAVE_TIME_MAX: Duration = Duration::from_millis(50);

/// Journaled store of one process.
#[derive(Clone)]
pub(super) struct JournaledHandle {
    /// Provides the faults and the duration of syncs.
    handle: Handle,
    /// The store, or the reason why it could not be opened. Every call fails with that.
    opened: Result<Opened, (io::ErrorKind, String)>,
    opened_at: Instant,
}

impl JournaledHandle {
    pub(super) fn open(handle: Handle, disk: &mut JournaledDisk) -> Self {
        let opened =
            disk.open().map_err(|error| (error.kind(), format!("the store cannot be opened: {error}")));
        Self { opened_at: handle.runtime.now(), handle, opened }
    }

    /// Returns the store with its clock set. Fails if the disk does.
    fn opened(&self) -> io::Result<&Opened> {
        drop(self.handle.state()?);
        let opened = self.opened.as_ref().map_err(|(kind, reason)| io::Error::new(*kind, reason.clone()))?;
        opened.scheduler.set_time(self.handle.runtime.now() - self.opened_at);
        Ok(opened)
    }

    /// Lets the save run later that the last call has begun, if it has begun one.
    fn schedule_save(&self) -> io::Result<()> {
        if !self.opened()?.scheduler.take_spawned() {
            return Ok(());
        }
        let delay = self.handle.state()?.random.below(SAVE_TIME_MAX.as_micros() as u64);
        let this = self.clone();
        self.handle.runtime.spawn("save", async move {
            this.handle.runtime.sleep(Duration::from_micros(delay)).await;
            if let Ok(opened) = this.opened() {
                // Otherwise a sync has needed the save earlier, and has interrupted the cleaner.
                let runs_to_end = opened.scheduler.has_job();
                opened.scheduler.run_job();
                if runs_to_end
                    && let Ok(space) = opened.store.value_space()
                    && let Some(disk) = &this.handle.disk.lock().journaled
                {
                    disk.assert_bound(space.used);
                }
                // Thus the trace differs if anything within the store is not deterministic.
                let steps = this.handle.disk.lock().journaled.as_ref().map_or(0, JournaledDisk::step_count);
                this.handle.runtime.trace(|| format!("disk saved after {steps} steps"));
            }
        });
        Ok(())
    }
}

impl Store for JournaledHandle {
    fn write(&self, changes: &[(&str, StoreChange<'_>)]) -> io::Result<()> {
        self.write_from_log(changes, &[])
    }

    fn write_from_log(&self, changes: &[(&str, StoreChange<'_>)], sources: &[LogSource]) -> io::Result<()> {
        self.opened()?.store.write_from_log(changes, sources)?;
        self.handle.trace_changes(changes);
        Ok(())
    }

    fn get(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.opened()?.store.get(tree, key)
    }

    fn get_from_memory(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.opened()?.store.get_from_memory(tree, key)
    }

    fn range(
        &self,
        tree: &str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.opened()?.store.range(tree, from, to, limit)
    }

    fn trees(&self) -> io::Result<Vec<String>> {
        self.opened()?.store.trees()
    }

    fn sync(&self) -> BoxFuture<io::Result<()>> {
        let waiting = Store::sync(&self.handle);
        let this = self.clone();
        Box::pin(async move {
            waiting.await?;
            this.opened()?.sync()?;
            this.schedule_save()
        })
    }

    fn probe(&self) -> BoxFuture<io::Result<()>> {
        let this = self.clone();
        Box::pin(async move {
            this.handle.probe().await?;
            this.opened()?.store.probe().await
        })
    }

    fn finish_sync(&self) -> io::Result<()> {
        self.opened()?.store.finish_sync()?;
        self.schedule_save()
    }

    fn reach(&self, point: CutPoint) -> io::Result<()> {
        Store::reach(&self.handle, point)
    }

    fn check_files(&self) -> io::Result<()> {
        self.opened()?.store.check_files()
    }

    fn scrub_file(&self, position: usize) -> io::Result<Option<ScrubbedFile>> {
        self.opened()?.store.scrub_file(position)
    }

    fn pack(&self, tree: &str, first: u8) {
        if let Ok(opened) = self.opened() {
            opened.store.pack(tree, first);
        }
    }

    fn keep_values(&self, tree: &str, first: u8) {
        if let Ok(opened) = self.opened() {
            opened.store.keep_values(tree, first);
        }
    }

    fn reclaim(&self) {
        if let Ok(opened) = self.opened() {
            opened.store.reclaim();
        }
    }

    fn save_removals(&self) {
        if let Ok(opened) = self.opened() {
            opened.store.save_removals();
        }
    }

    fn value_space(&self) -> io::Result<ValueSpace> {
        self.opened()?.store.value_space()
    }

    fn spare(&self) -> u64 {
        self.opened().map_or(0, |opened| opened.store.spare())
    }

    fn growth(&self) -> u64 {
        self.opened().map_or(0, |opened| opened.store.growth())
    }
}
