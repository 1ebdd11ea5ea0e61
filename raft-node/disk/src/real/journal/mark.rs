//! Sync mark: distinguishes a torn end of sled's file from damage to acknowledged data.
//!
//! sled treats damage near the end of its file as the end left by a crash, and silently drops everything
//! after it. Therefore every sync is numbered. The number is written to the store before the sync and, after
//! it completes, to a separate file. Since the store is restored to a prefix of its operations, a store with
//! a lower number than the file has lost durable data.
//!
//! ```text
//! file SYNCED, two sectors at 0 and 4,096; the numbers take turns
//! | magic "raftmrk" | version u8 = 1 | number u64 | crc32c u32 of all before |     big-endian
//! ```
//!
//! The file is synced on opening, and then at most every [`SYNC_PAUSE`], after the syncs that it counts were
//! answered. A power failure can set it back by that time; a killed process loses nothing.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::real::system::bad_blocks;
use crate::real::system::seams::{Access, File, Folder, Scheduler};
use crate::{STALL_TIME, damaged, seal, unseal};

/// Maximum time for which the file stays unsynced while the store is being synced.
const SYNC_PAUSE: Duration = Duration::from_millis(100);
/// Time between two probes that write a page.
const PAGE_PROBE_PAUSE: Duration = Duration::from_secs(10);
/// Name of the file.
pub(crate) const FILE: &str = "SYNCED";
const MAGIC: &[u8; 8] = b"raftmrk\x01";
const RECORD_SIZE: usize = 8 + 8 + 4;
/// Distance between the two records. They never share a sector or a page.
const SLOT_SIZE: u64 = 4_096;

/// File with the number of the last sync.
pub(crate) struct Mark {
    pub(crate) file: Box<dyn File>,
    clock: Arc<dyn Scheduler>,
    /// The file has a record that was not synced.
    is_behind: bool,
    synced_at: Option<Duration>,
    /// Time from which on a probe writes a page.
    next_page_probe: Duration,
}

impl Mark {
    /// Opens or creates the file in `folder`, for a store that ends with sync `number`. The error is
    /// `InvalidData` if the store has lost later ones, or the file cannot tell.
    pub(crate) fn open(folder: &dyn Folder, clock: Arc<dyn Scheduler>, number: u64) -> io::Result<Self> {
        let problem = if folder.size(FILE).is_ok() { "cannot be read" } else { "is missing" };
        let file = folder.open(FILE, Access::Create)?;
        match read(&*file, 0).max(read(&*file, 1)) {
            Some(marked) if marked > number => Err(damaged(format!(
                "the store ends at sync {number}, but sync {marked} was done: what came after is lost"
            ))),
            // The file is durable before the first sync is numbered.
            None if number > 0 => Err(damaged(format!("the file {FILE} {problem}"))),
            _ => Ok(Self { file, clock, is_behind: false, synced_at: None, next_page_probe: Duration::ZERO }),
        }
    }

    /// Returns the number in the file in `folder`, if it can be read.
    pub(crate) fn peek(folder: &dyn Folder) -> Option<u64> {
        let file = folder.open(FILE, Access::Read).ok()?;
        read(&*file, 0).max(read(&*file, 1))
    }

    /// Returns the contents of a file with which any end of the journal is accepted.
    pub(crate) fn blank() -> Vec<u8> {
        seal(MAGIC, 0)
    }

    /// Returns whether the disk has both records.
    pub(crate) fn is_intact(&self) -> bool {
        self.file.drop_cache(0);
        read(&*self.file, 0).is_some() && read(&*self.file, 1).is_some()
    }

    /// Writes `number` to both records and makes it durable. After the file was created, the folder must be
    /// synced as well.
    pub(crate) fn reset(&self, number: u64) -> io::Result<()> {
        self.write(0, number)?;
        self.write(1, number)?;
        self.file.sync_all()
    }

    /// Records that sync `number` of the store has completed. [`Mark::sync`] makes the record durable.
    pub(crate) fn advance(&mut self, number: u64) -> io::Result<()> {
        self.is_behind = true;
        // That sync may have been stalled.
        self.next_page_probe = Duration::ZERO;
        self.write(number % 2, number)
    }

    /// Syncs the file if it has a new record, unless that was done within the last [`SYNC_PAUSE`].
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        if self.synced_at.is_none_or(|at| self.clock.now() >= at + SYNC_PAUSE) {
            self.sync_now()?;
        }
        Ok(())
    }

    /// Syncs the file if it has a new record.
    pub(crate) fn sync_now(&mut self) -> io::Result<()> {
        if self.is_behind {
            self.file.sync_data()?;
            self.is_behind = false;
            self.synced_at = Some(self.clock.now());
        }
        Ok(())
    }

    /// Tests the disk with a write and a sync. It lets no file grow: the write is the record of the last sync, `number`.
    ///
    /// Most of these writes are empty, because a page each second would be 337 MiB a day. An empty one still waits for a frozen
    /// file system, and its sync for a device with a cache.
    pub(crate) fn probe(&mut self, number: u64) -> io::Result<()> {
        let now = self.clock.now();
        let written = if now >= self.next_page_probe {
            self.next_page_probe = now + PAGE_PROBE_PAUSE;
            self.write(number % 2, number)
        } else {
            self.file.write_nothing()
        };
        let probed = written.and_then(|()| self.file.sync_data());
        if self.clock.now() >= now + STALL_TIME {
            // Only a real write shows that the stall is over.
            self.next_page_probe = now;
        }
        match probed {
            // A copy-on-write file system needs space even for this. It has answered, and nothing is lost.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) =>
            {
                Ok(())
            }
            probed => probed,
        }
    }

    fn write(&self, slot: u64, number: u64) -> io::Result<()> {
        bad_blocks::write_record(&*self.file, &seal(MAGIC, number), slot * SLOT_SIZE)
    }
}

fn read(file: &dyn File, slot: u64) -> Option<u64> {
    let mut record = [0; RECORD_SIZE];
    file.read_exact_at(&mut record, slot * SLOT_SIZE).ok()?;
    unseal(MAGIC, &record)
}
