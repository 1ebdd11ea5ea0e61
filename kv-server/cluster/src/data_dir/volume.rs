//! The seam below a data directory: a real file system, or that of a simulation.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use raft_node::disk::real::OpenError;
use raft_node::disk::{Disk, Files};

/// Files of a data directory. Paths are relative to it, and the empty one is the directory itself. A change is durable when its
/// call returns.
pub trait Volume: Send + Sync {
    /// Returns the sorted names in a directory, or none if there is no such directory.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;

    /// Returns the size of a file in bytes, if it exists.
    fn size(&self, file: &str) -> Option<u64>;

    /// Returns the time of the last change of a path, if it exists.
    fn modified(&self, path: &str) -> Option<Duration>;

    /// Returns the text of a small file, if it exists.
    fn read(&self, file: &str) -> io::Result<Option<String>>;

    /// Creates or replaces a file atomically.
    fn write(&self, file: &str, text: &str) -> io::Result<()>;

    /// Creates a directory and those above it, unless they exist.
    fn create_dir(&self, dir: &str) -> io::Result<()>;

    /// Moves a file or a directory atomically.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file or a whole directory, if it exists.
    fn remove(&self, path: &str) -> io::Result<()>;

    /// Keeps other processes out until the result is dropped. An open storage has the same lock.
    fn lock(&self) -> Result<Box<dyn Send>, OpenError>;

    /// Returns the files of the storage in `dir`, without opening it; `None` if there are none.
    fn files(&self, dir: &str) -> Option<Arc<dyn Files>>;

    /// Opens the storage in a set-aside directory.
    fn open(&self, dir: &str) -> Result<Disk, OpenError>;

    /// Creates the file `UNFINISHED`, and then an empty storage in the place of an unfinished one.
    fn create(&self) -> Result<Disk, OpenError>;

    /// Returns the number of bytes that the files in a directory take on the disk.
    fn usage(&self, dir: &str) -> io::Result<u64>;

    /// Returns the space on the disk.
    fn space(&self) -> io::Result<DiskSpace>;

    /// Returns a text that changes whenever etcd opens its database; `None` if that cannot be read.
    fn etcd_version(&self) -> Option<String>;

    /// Returns a text that changes only with the keys or the log in etcd's files; `None` if they cannot be read. It is slow.
    fn etcd_contents(&self) -> Option<String>;

    /// Returns whether `etcdutl snapshot restore` has made etcd's files, and etcd has not run on them.
    fn is_etcd_restored(&self) -> bool;
}

/// Space on a disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// Free space.
    pub free: u64,
    /// Space that an empty storage takes, with the reserve below which a node refuses writes.
    pub empty_node: u64,
}
