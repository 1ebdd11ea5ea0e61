//! Interface to the disk: an ordered byte store and a directory of files.
//!
//! All logic above it (pieces, checksums, purge order, generation switch, snapshot files, identity) is the
//! same code on the real disk and the simulated one.
//!
//! The real store has two parts. The journal is the write-ahead log and the value log: it holds the Raft log
//! and the values, which are most of the bytes. sled is the ordered index: it holds the keys, small rows, and
//! the position of each value in the journal. A commit therefore costs one append and one sync, and a value is
//! written once. sled alone could not do that: its flush is not durable, and it rewrites values with the tree
//! nodes that contain them.
//!
//! It knows neither openraft nor the meaning of a row.

mod cut_point;
mod flipped_bit;
mod map_key;
mod merge;
#[doc(hidden)]
pub mod plant;
pub mod real;
mod sealed;
pub mod sim;

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rpc_core::runtime::BoxFuture;
use rustix::io::Errno;

pub use self::cut_point::CutPoint;
pub use self::flipped_bit::FlippedBit;
pub use self::map_key::MapKey;
pub use self::merge::merge;
pub use self::sealed::{seal, unseal};

/// Disk of one node: a store and a directory. Cheap to clone.
#[derive(Clone)]
pub struct Disk {
    /// Ordered byte store.
    pub store: Arc<dyn Store>,
    /// Files beside the store: snapshots and the identity.
    pub files: Arc<dyn Files>,
}

impl Disk {
    /// Returns the space left for new data. If the file system is short of space, this excludes what the
    /// store still needs for the data that it has, and includes space that the store has allocated but does
    /// not need. That space is an estimate, so it is not counted when most of the reserve is used.
    pub fn space(&self) -> io::Result<Space> {
        let space = self.files.space()?;
        let reserve = space.reserve();
        if space.free >= reserve + GROWTH_MAX {
            return Ok(space);
        }
        let spare = if (reserve / 4..reserve).contains(&space.free) { self.store.spare() } else { 0 };
        Ok(Space { free: (space.free + spare).saturating_sub(self.store.growth()), ..space })
    }
}

/// Ordered byte store with named trees.
///
/// All writes to all trees have one global order: the order in which the calls returned. After a crash, the
/// store contains a *prefix* of that order, which includes at least everything written before the start of
/// the last completed [`Store::sync`]. A write is present with all of its changes or not at all.
///
/// Errors are permanent: the store is poisoned, every later call fails, and the process must be restarted.
/// Writes return without waiting for the disk, except for one that increases the unsynced data beyond the
/// limit of a real disk (8 MiB): it syncs. A key larger than [`KEY_SIZE_MAX`] or a value larger than
/// [`PIECE_SIZE_MAX`] is refused with `InvalidInput`, which does not poison the store.
pub trait Store: Send + Sync + 'static {
    /// Makes changes to trees in the given order. Either all of them take effect or none.
    fn write(&self, changes: &[(&str, StoreChange<'_>)]) -> io::Result<()>;

    /// As [`write`](Store::write). The values of the first changes continue with the tails of `sources`, one
    /// for each. The store may refer to their log entries instead of writing them again.
    fn write_from_log(&self, changes: &[(&str, StoreChange<'_>)], sources: &[LogSource]) -> io::Result<()> {
        let (mut changes, mut values) = (changes.to_vec(), vec![Bytes::new(); sources.len()]);
        for (((_, change), source), value) in changes.iter_mut().zip(sources).zip(&mut values) {
            if let StoreChange::Insert(key, head) = *change {
                *value = join(head, &source.tail);
                *change = StoreChange::Insert(key, value);
            }
        }
        self.write(&changes)
    }

    /// Sets `key` in `tree`.
    fn insert(&self, tree: &str, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.write(&[(tree, StoreChange::Insert(key, &Bytes::copy_from_slice(value)))])
    }

    /// Removes `key` from `tree`, if present.
    fn remove(&self, tree: &str, key: &[u8]) -> io::Result<()> {
        self.write(&[(tree, StoreChange::Remove(key))])
    }

    /// Removes all keys from `tree` with `from <= key` and, if given, `key < to`.
    fn remove_range(&self, tree: &str, from: &[u8], to: Option<&[u8]>) -> io::Result<()> {
        self.write(&[(tree, StoreChange::RemoveRange(from, to))])
    }

    /// Returns the value of `key` in `tree`.
    fn get(&self, tree: &str, key: &[u8]) -> io::Result<Option<Bytes>>;

    /// As [`get`](Store::get), but fails with `WouldBlock` if that might wait for the disk.
    fn get_from_memory(&self, _tree: &str, _key: &[u8]) -> io::Result<Option<Bytes>> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Returns up to `limit` pairs with `from <= key` and, if given, `key < to`, in ascending order. Each is valid
    /// at some moment of the call.
    fn range(
        &self,
        tree: &str,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>>;

    /// Returns the names of all trees that are not empty, in ascending order.
    fn trees(&self) -> io::Result<Vec<String>>;

    /// Makes everything durable that was written before this call. On a real disk, polling the future blocks
    /// the thread, so only the writer thread does it. In a simulation, it takes virtual time.
    fn sync(&self) -> BoxFuture<io::Result<()>>;

    /// Does the work of the last [`Store::sync`] for which its callers need not wait. Call it after they have
    /// their answers. It may block the thread.
    fn finish_sync(&self) -> io::Result<()> {
        Ok(())
    }

    /// Makes a small write durable that changes no item, to test the disk. A sync without changes may not reach the
    /// disk. Blocks as [`Store::sync`] does.
    fn probe(&self) -> BoxFuture<io::Result<()>> {
        self.sync()
    }

    /// Fails with `InvalidData` if one of the store's files was deleted. Open files would hide that until the next start.
    fn check_files(&self) -> io::Result<()> {
        Ok(())
    }

    /// Checks what the store's file at `position` has besides items, and makes the next reads of its items reach the disk.
    /// Positions count from 0. Returns `None` after the last file. Blocks the thread.
    fn scrub_file(&self, _position: usize) -> io::Result<Option<ScrubbedFile>> {
        Ok(None)
    }

    /// Announces the next operation. A simulation can cut the power at `point`, and then returns an error.
    fn reach(&self, _point: CutPoint) -> io::Result<()> {
        Ok(())
    }

    /// Allows the store to keep new items of `tree` together with their neighbours, if their keys begin with
    /// the byte `first`. That suits many small items that are written once. Programs before format level 3
    /// refuse the store then.
    fn pack(&self, _tree: &str, _first: u8) {}

    /// As [`pack`](Store::pack), and the values may stay where they were first written. Programs before
    /// format level 4 refuse the store then.
    fn keep_values(&self, _tree: &str, _first: u8) {}

    /// Makes the space of removed items usable again, starting with the next [`Store::sync`]. This may copy
    /// most values, so call it only if the disk is short of space, or much of it is unused.
    fn reclaim(&self) {}

    /// As [`reclaim`](Store::reclaim), as far as that is cheap. [`value_space`](Store::value_space) then counts
    /// the rest.
    fn save_removals(&self) {}

    /// Returns how the files with values are used. Does not wait for the disk. Fails if the store is poisoned.
    fn value_space(&self) -> io::Result<ValueSpace> {
        Ok(ValueSpace::default())
    }

    /// Returns the number of bytes in the store's allocated space that new items can use. The result is 0
    /// until [`reclaim`](Store::reclaim) has been called, and for some time afterwards.
    fn spare(&self) -> u64 {
        0
    }

    /// Returns the number of bytes by which the store's files may still grow for the items that it has. It is
    /// less than 128 MiB.
    fn growth(&self) -> u64 {
        0
    }
}

/// Result of [`Store::scrub_file`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubbedFile {
    /// Descriptions of the damaged parts that were written again.
    pub rewritten: Vec<String>,
    /// Descriptions of the damaged parts that [`Store::save_removals`] writes again, from memory.
    pub awaiting_save: Vec<&'static str>,
}

/// Space in the files in which a store keeps values. Recent changes may not be counted yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ValueSpace {
    /// Size of the values in bytes.
    pub used: u64,
    /// Number of bytes that could be given back to the file system.
    pub unused: u64,
    /// The work that a sync has begun for [`Store::reclaim`] or [`Store::save_removals`] is not finished.
    pub is_reclaiming: bool,
}

/// End of a value, and the log entry that probably has these bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSource {
    /// End of the value. The store may keep it without copying it.
    pub tail: Bytes,
    /// Index of the entry.
    pub index: u64,
    /// Number of the piece of the entry in which the value probably begins. It is not needed for an entry of one
    /// item, or for a value that is a slice of its entry.
    pub piece: Option<u32>,
}

/// Returns the value that consists of these two parts.
pub fn join(head: &Bytes, tail: &[u8]) -> Bytes {
    if tail.is_empty() { head.clone() } else { [head, tail].concat().into() }
}

/// Minimum size in bytes of what a value takes from a log entry.
pub const TAIL_SIZE_MIN: usize = 64;
/// Tree with the entries of the log. Their keys are their indexes.
pub const LOG_TREE: &str = "log";
/// Tree with the pieces of large entries. Their keys are index and piece, as returned by [`log_piece_key`].
pub const LOG_PIECES_TREE: &str = "log.pieces";

/// Returns the key of a piece of a log entry.
pub fn log_piece_key(index: u64, piece: u32) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&index.to_be_bytes());
    key[8..].copy_from_slice(&piece.to_be_bytes());
    key
}

/// Returns whether a tree is a queue: its items are removed soon, oldest first, so they need no space in the
/// long run.
fn is_queue(tree: &str) -> bool {
    tree.starts_with(LOG_TREE)
}

/// Returns whether the readers of a tree check each value, and can deal with a damaged one.
fn has_checksums(tree: &str) -> bool {
    tree.starts_with(LOG_TREE) || tree.starts_with("sm.") || tree == "meta"
}

/// Change of one tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreChange<'a> {
    /// Sets a key to a value. The store may keep the value without copying it.
    Insert(&'a [u8], &'a Bytes),
    /// Removes a key, if present.
    Remove(&'a [u8]),
    /// Removes all keys from the first key (inclusive) to the second (exclusive), or to the end if there is
    /// no second key. Costs as much as removing one key, whatever the number of keys, until the change
    /// reaches the database.
    RemoveRange(&'a [u8], Option<&'a [u8]>),
}

/// Flat directory of files. Names contain no separators.
///
/// Written data is durable after [`Files::sync`] of that file. The creation, renaming and removal of files is
/// durable only after [`Files::sync_directory`].
pub trait Files: Send + Sync + 'static {
    /// Returns the names of all files in ascending order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Returns the size of a file in bytes. The error is `NotFound` if it does not exist.
    fn size(&self, name: &str) -> io::Result<u64>;

    /// Reads up to `length` bytes at `offset`; fewer at the end of the file.
    fn read(&self, name: &str, offset: u64, length: usize) -> io::Result<Bytes>;

    /// Creates a file, or truncates an existing one.
    fn create(&self, name: &str) -> io::Result<()>;

    /// Writes at `offset` and extends the file if needed. A gap reads as zeros.
    fn write(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes the contents of a file durable. On a real disk, polling the future blocks the thread. In a
    /// simulation, it takes virtual time.
    fn sync(&self, name: &str) -> BoxFuture<io::Result<()>>;

    /// Renames a file. Replaces an existing file with the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file, if it exists.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes creations, renames and removals durable.
    fn sync_directory(&self) -> BoxFuture<io::Result<()>>;

    /// As [`Store::reach`].
    fn reach(&self, _point: CutPoint) -> io::Result<()> {
        Ok(())
    }

    /// Returns the space on the file system.
    fn space(&self) -> io::Result<Space>;
}

/// Space on the file system that holds a disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Space that this process may still use.
    pub free: u64,
    /// Size of the file system.
    pub total: u64,
}

impl Space {
    /// Returns the space reserved for operations that must continue when writes are refused (votes, entries
    /// from a leader with more space, snapshots, outdated data in sled's file): 10 % of the file system, at
    /// most [`RESERVE_MAX`].
    pub fn reserve(self) -> u64 {
        (self.total / 10).min(RESERVE_MAX)
    }
}

/// Duration of a sync from which the disk counts as stalled.
pub const STALL_TIME: Duration = Duration::from_secs(3);

/// Upper bound of [`Store::growth`] in bytes.
const GROWTH_MAX: u64 = 128 << 20;

/// Maximum size of the reserve in bytes.
pub const RESERVE_MAX: u64 = 1 << 30;

/// Maximum size of a value in a [`Store`], in bytes. Larger values are split into pieces with their own keys,
/// because sled moves a leaf that outgrows its segment to a file that it never syncs (see [`real`]).
///
/// 16 KiB keeps a command with a value of 4 KiB in one piece, which takes a third less processor time than
/// pieces of 4 KiB. Larger pieces bring no further improvement (raft-node/STORAGE.md).
pub const PIECE_SIZE_MAX: usize = 16 * 1024;

/// Maximum size of a key in a [`Store`], in bytes: a row key of 4 KiB and the prefixes that the layers above
/// add.
pub const KEY_SIZE_MAX: usize = 4 * 1024 + 128;

/// Removes the keys with `from <= key` and, if given, `key < to` from `rows`, and returns them.
fn take_range<K: Ord + Borrow<[u8]>, V>(
    rows: &mut BTreeMap<K, V>,
    from: &[u8],
    to: Option<&[u8]>,
) -> BTreeMap<K, V> {
    if to.is_some_and(|to| to <= from) {
        return BTreeMap::new();
    }
    let mut taken = rows.split_off(from);
    if let Some(to) = to {
        rows.append(&mut taken.split_off(to));
    }
    taken
}

/// Checks the size limits of a change, whose value has `tail_size` further bytes. Both adapters call it.
fn check_item(tree: &str, change: &StoreChange<'_>, tail_size: usize) -> io::Result<()> {
    let (key, key_max, value) = match *change {
        StoreChange::Insert(key, value) => (key.len(), KEY_SIZE_MAX, value.len() + tail_size),
        // The journal has two bytes for the size of a key, and one for that of a tree's name.
        StoreChange::Remove(key) => (key.len(), u16::MAX.into(), 0),
        StoreChange::RemoveRange(from, to) => (from.len().max(to.map_or(0, <[u8]>::len)), u16::MAX.into(), 0),
    };
    let what = if tree.len() > u8::MAX.into() {
        format!("name of a tree of {} bytes (at most 255)", tree.len())
    } else if key > key_max || value > PIECE_SIZE_MAX {
        format!(
            "item of tree {tree}: key of {key} bytes (at most {key_max}), value of {value} (at most {PIECE_SIZE_MAX})"
        )
    } else {
        return Ok(());
    };
    Err(io::Error::new(io::ErrorKind::InvalidInput, what))
}

/// Returns the error for damaged data.
pub fn damaged(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// Returns whether a file could not be opened because the process or the system has too many open ones. That
/// says nothing about the disk.
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Returns whether a read has failed as it does for a block that is damaged.
fn is_bad_block(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

#[cfg(test)]
mod tests;
