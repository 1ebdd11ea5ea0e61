//! Space on the disk of a node. While it is below the reserve, the node refuses writes.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rpc_core::runtime::Instant;

use super::delete_pace::DeletePace;
use crate::disk::{Disk, Space};

/// Space on a disk at the last check.
pub(crate) struct DiskSpace {
    disk: Disk,
    /// Space, if it was below the reserve.
    shortage: Mutex<Option<Space>>,
    /// Size in bytes of the writes since the last check.
    written: AtomicUsize,
    deletes: Mutex<DeletePace>,
}

impl DiskSpace {
    pub(crate) fn new(disk: Disk) -> Self {
        Self { disk, shortage: Mutex::new(None), written: AtomicUsize::new(0), deletes: Mutex::default() }
    }

    /// Returns the space at the last check, if it was below the reserve.
    pub(crate) fn shortage(&self) -> Option<Space> {
        *self.shortage.lock()
    }

    /// Returns the space if it is below the reserve, so that a write of `size` bytes must be refused. Checks
    /// it again after every [`WRITTEN_MAX`] bytes: a fast disk is filled between two regular checks.
    pub(crate) fn shortage_for(&self, size: usize) -> Option<Space> {
        if self.written.fetch_add(size, Ordering::Relaxed) + size >= WRITTEN_MAX {
            self.check();
        }
        self.shortage()
    }

    /// Returns whether a write that frees space may be made `now`, although the disk is full.
    pub(crate) fn admits_delete(&self, now: Instant) -> bool {
        // Without the store's estimates, which change with each delete.
        let Ok(space) = self.disk.files.space() else { return true };
        self.deletes.lock().admit(now, space.free.min(space.reserve()))
    }

    /// Returns whether more than half of the reserve is used now.
    pub(crate) fn is_critical(&self) -> bool {
        self.disk.space().is_ok_and(|space| space.free < space.reserve() / 2)
    }

    /// Checks the space. Returns whether it is below the reserve.
    pub(crate) fn check(&self) -> bool {
        self.written.store(0, Ordering::Relaxed);
        let shortage = match self.disk.space() {
            Ok(space) => (space.free < space.reserve()).then_some(space),
            Err(error) => {
                tracing::warn!(%error, "the space on the disk is not known");
                None
            }
        };
        let mut before = self.shortage.lock();
        match (*before, shortage) {
            (None, Some(Space { free, .. })) => {
                tracing::error!(
                    free,
                    "the disk is full: writes are refused until keys are deleted or space is freed beside the data"
                )
            }
            (Some(_), None) => tracing::info!("there is space on the disk again: writes are taken"),
            _ => {}
        }
        *before = shortage;
        shortage.is_some()
    }
}

/// Size in bytes of the writes after which the space is checked again.
const WRITTEN_MAX: usize = 1 << 20;
