//! Bounded wait for the sync in progress.
//!
//! A write that fills its group waits for the disk, on any thread. If the thread of consensus waited there for a disk
//! that has stalled, the node could not even report the stall.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::STALL_TIME;

/// Gate that is closed during each sync.
#[derive(Default)]
pub(super) struct SyncGate {
    closed: Mutex<()>,
    /// A caller has waited for the present sync in vain, so the next ones need not try.
    is_stuck: AtomicBool,
}

impl SyncGate {
    /// Runs `sync` behind the closed gate.
    pub(super) fn during<T>(&self, sync: impl FnOnce() -> T) -> T {
        let closed = self.closed.lock();
        let result = sync();
        self.is_stuck.store(false, Ordering::Relaxed);
        // Otherwise a series of syncs would look like a single long one.
        MutexGuard::unlock_fair(closed);
        result
    }

    /// Waits for the end of the present sync, if there is one. Returns false if that takes [`STALL_TIME`].
    pub(super) fn wait(&self) -> bool {
        if self.is_stuck.load(Ordering::Relaxed) {
            return !self.closed.is_locked();
        }
        let is_open = self.closed.try_lock_for(STALL_TIME).is_some();
        self.is_stuck.store(!is_open, Ordering::Relaxed);
        is_open
    }
}
