//! Dependencies of the journaled store: files, an ordered database, and a clock with a second thread.
//!
//! On a real disk these are [`os`](super::os) and [`sled_db`](crate::real::database::sled_db). The simulated disk has its own,
//! so that seeds run the same journal, packs and cleaner. Code above these traits must not reach the machine
//! in any other way.

use std::io;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use sled::IVec;

use super::lock::Lock;
use crate::Space;

/// Folder with the files of the journal. New, renamed and removed names are durable after [`Folder::sync`].
pub(crate) trait Folder: Send + Sync {
    /// Returns the names of all files, in any order.
    fn names(&self) -> io::Result<Vec<String>>;

    /// Returns the size of a file in bytes.
    fn size(&self, name: &str) -> io::Result<u64>;

    fn open(&self, name: &str, access: Access) -> io::Result<Box<dyn File>>;

    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    fn remove(&self, name: &str) -> io::Result<()>;

    fn sync(&self) -> io::Result<()>;

    /// Returns the space on its disk.
    fn space(&self) -> io::Result<Space>;

    /// Returns the alignment in bytes at which a torn write cannot damage its neighbours. It is part of the
    /// journal's format, so it never changes.
    fn page_size(&self) -> u64;

    /// Returns a number that no client can predict.
    fn salt(&self) -> u64;

    /// Returns the number of files that may stay open between reads.
    fn open_files_max(&self) -> NonZeroUsize;
}

/// Purpose for which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    /// Reading and writing a file that exists.
    Write,
    /// As `Write`, and a missing file is created.
    Create,
    /// As `Create`, and the file is emptied.
    Replace,
}

/// Open file. The methods that [`std::fs::File`] also has mean the same.
pub(crate) trait File: Send + Sync {
    fn size(&self) -> io::Result<u64>;

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes a write of no bytes, which changes nothing, but waits while the file system takes no writes.
    fn write_nothing(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, size: u64) -> io::Result<()>;

    /// Extends the file to at least `size` bytes, so that writes do not change its size. On a file system
    /// that does not support this, or has no space, the file grows as it is written.
    fn allocate(&self, size: u64) -> io::Result<()>;

    fn sync_data(&self) -> io::Result<()>;

    fn sync_all(&self) -> io::Result<()>;

    /// Hints that the bytes from `offset` on need not stay in the kernel's cache.
    fn drop_cache(&self, _offset: u64) {}
}

/// Ordered database. After a crash it holds a prefix of all operations on all trees, including those before
/// the last [`Db::flush`] that a completed [`Db::sync`] followed.
pub(crate) trait Db: Send + Sync {
    fn trees(&self) -> &dyn Trees;

    /// Hands all operations to the file system.
    fn flush(&self) -> sled::Result<()>;

    /// Makes the flushed operations durable.
    fn sync(&self) -> io::Result<()>;

    /// Returns the size of its file in bytes.
    fn file_size(&self) -> io::Result<u64>;

    /// Returns whether its file has no name any more.
    fn is_deleted(&self) -> bool {
        false
    }

    /// Returns the number of parts in which its files are checked.
    fn part_count(&self) -> io::Result<u32> {
        Ok(0)
    }

    /// Reads a part of its files from the disk, and returns whether it is intact.
    fn is_intact(&self, _part: u32) -> io::Result<bool> {
        Ok(true)
    }

    /// Returns the data folder that has its files, and the lock of that folder.
    fn folder(&self) -> Option<(&Path, &Lock)> {
        None
    }

    /// Returns the error of an operation as `InvalidData` if its cause is damage.
    fn classify(&self, error: io::Error) -> io::Error {
        error
    }

    /// Records what the next process must know, after the first error of the store.
    fn record_failure(&self) {}
}

/// Named trees of a [`Db`].
pub(crate) trait Trees {
    /// Returns the names of all trees, including empty ones, in any order.
    fn names(&self) -> Vec<IVec>;

    /// Opens a tree, or creates it.
    fn open(&self, name: &[u8]) -> sled::Result<Arc<dyn Rows>>;

    /// Removes a tree with its rows. Its handles must not be used any more.
    fn remove(&self, name: &[u8]) -> sled::Result<()>;
}

/// Keys and values in ascending order. They are read on demand, so later changes may be among them.
pub(crate) type RowIter = Box<dyn Iterator<Item = sled::Result<(IVec, IVec)>>>;

/// Rows of one tree.
pub(crate) trait Rows: Send + Sync {
    fn name(&self) -> IVec;

    fn get(&self, key: &[u8]) -> sled::Result<Option<IVec>>;

    /// Sets a row, or removes it if there is no `value`. Returns the previous value.
    fn set(&self, key: &[u8], value: Option<&[u8]>) -> sled::Result<Option<IVec>>;

    /// Returns the rows with `from <= key` and, if given, `key < to`.
    fn range(&self, from: &[u8], to: Option<&[u8]>) -> RowIter;

    /// Returns the last key that is not greater than `key`.
    fn key_up_to(&self, key: &[u8]) -> sled::Result<Option<IVec>>;

    /// Returns the first key that is greater than `key`.
    fn key_after(&self, key: &[u8]) -> sled::Result<Option<IVec>>;
}

/// Work for another thread. It catches its own panics.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// Clock and threads of one store.
pub(crate) trait Scheduler: Send + Sync {
    /// Returns the time since the store was opened.
    fn now(&self) -> Duration;

    /// Starts `job` in the background. Returns a function that waits for its end, which must be called before
    /// the next job is started.
    fn spawn(&self, job: Job) -> io::Result<Job>;

    /// Runs `sync`, which mostly waits for the disk, and `work`, in any order or at the same time.
    fn while_syncing(
        &self,
        sync: &(dyn Fn() -> io::Result<()> + Sync),
        work: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()>;
}
