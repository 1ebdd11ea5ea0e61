//! Snapshot files: names, handles, and the transfer from another node.
//!
//! A snapshot contains exactly the data that applying can read, at one log index: the state head, the
//! machine's rows, sessions and records. The format is in `snapshot/format.rs`. This module does not depend
//! on the layout of the state in the store.

mod format;
mod input;
mod receiver;

use std::fmt;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use bytes::Bytes;
use itertools::Itertools;
use rpc_core::runtime::Runtime;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

pub(crate) use self::format::{SnapshotReader, SnapshotRow, SnapshotWriter};
pub(crate) use self::input::SnapshotInput;
pub use self::input::SnapshotStream;
pub use self::receiver::SnapshotReceiver;
use crate::disk::{self, CutPoint, Files};
use crate::state::head::StateHead;
use crate::types::{LogId, SnapshotMeta};

/// Handle of a complete snapshot file. Cheap to clone. Reading it fails with `NotFound` once the node has removed it.
#[derive(Clone)]
pub struct SnapshotFile {
    files: Arc<dyn Files>,
    offer: SnapshotOffer,
    /// Shared by all handles of the file, which it also counts.
    is_damaged: Arc<AtomicBool>,
}

/// Description of a snapshot, sent to the receiver before the first part. The answer is the number of bytes
/// that the receiver already has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotOffer {
    /// Name of the file, `<index>-<term>-<random>.snap`. It identifies these exact bytes.
    #[serde(rename = "n")]
    pub name: String,
    /// Size of the file in bytes.
    #[serde(rename = "s")]
    pub size: u64,
    /// CRC32C of the whole file.
    #[serde(rename = "c")]
    pub crc: u32,
}

impl SnapshotFile {
    pub(crate) fn new(files: Arc<dyn Files>, offer: SnapshotOffer) -> Self {
        Self { files, offer, is_damaged: Arc::default() }
    }

    /// Returns whether there are other handles of this file.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.is_damaged) > 1
    }

    /// Opens the finished file with this name. Reads it to determine its size and checksum.
    pub(crate) async fn find(files: Arc<dyn Files>, name: String) -> io::Result<Self> {
        let mut offer = SnapshotOffer { name, size: 0, crc: 0 };
        loop {
            let bytes = files.read(&offer.name, offer.size, READ_SIZE)?;
            if bytes.is_empty() {
                return Ok(Self::new(files, offer));
            }
            offer.crc = crc32c::crc32c_append(offer.crc, &bytes);
            offer.size += bytes.len() as u64;
            breathe().await;
        }
    }

    /// Reads the file again on another thread, and notes if it has changed or is gone.
    pub(crate) async fn check(&self, runtime: &Runtime) {
        let reading = Self::find(Arc::clone(&self.files), self.offer.name.clone());
        let is_damaged = match on_thread(runtime, "snapshot-check", reading).await {
            Ok(found) => found.offer != self.offer,
            Err(error) => !disk::is_out_of_descriptors(&error),
        };
        self.is_damaged.fetch_or(is_damaged, Ordering::Relaxed);
    }

    /// Returns whether a check has failed.
    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Copies the file to another directory, durably.
    pub(crate) async fn copy_to(&self, files: &Arc<dyn Files>) -> io::Result<Self> {
        let name =
            SnapshotName::parse(&self.offer.name).ok_or_else(|| damaged(&self.offer.name, "its name"))?;
        let building = name.with(SUFFIX_BUILDING);
        files.create(&building)?;
        let mut offset = 0;
        while offset < self.offer.size {
            let bytes = self.read(offset, READ_SIZE)?;
            if bytes.is_empty() {
                return Err(damaged(&self.offer.name, "it ends early"));
            }
            files.write(&building, offset, &bytes)?;
            offset += bytes.len() as u64;
            breathe().await;
        }
        publish(&**files, &building, &self.offer.name).await?;
        Ok(Self::new(Arc::clone(files), self.offer.clone()))
    }

    /// Returns the description for a receiver.
    pub fn offer(&self) -> &SnapshotOffer {
        &self.offer
    }

    /// Reads up to `length` bytes at `offset`, fewer at the end of the file.
    pub fn read(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        self.files.read(&self.offer.name, offset, length)
    }

    /// Returns whether the file is in this directory.
    pub(crate) fn lies_in(&self, files: &Arc<dyn Files>) -> bool {
        Arc::ptr_eq(&self.files, files)
    }

    /// Reads and verifies the whole file. Returns its head and the number of its rows.
    pub(crate) async fn verify(&self) -> io::Result<(StateHead, u64)> {
        let mut reader = SnapshotReader::open(self.clone())?;
        let rows = reader.verify().await?;
        Ok((reader.head().clone(), rows))
    }
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotFile").field("offer", &self.offer).finish_non_exhaustive()
    }
}

/// Name of a snapshot; newer ones are greater. The random number distinguishes files with the same index,
/// whose bytes may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotName {
    index: u64,
    term: u64,
    random: u64,
    scope: Scope,
}

/// Part of the state that a snapshot has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// All of it, as a member needs it.
    Whole,
    /// All but the compacted history. It can only be restored as a new cluster.
    Uncompacted,
}

impl SnapshotName {
    pub(crate) fn new(last: Option<LogId>, random: u64) -> Self {
        let (index, term) = last.map_or((0, 0), |id| (id.index, id.leader_id.term));
        Self { index, term, random, scope: Scope::Whole }
    }

    pub(crate) fn with_scope(self, scope: Scope) -> Self {
        Self { scope, ..self }
    }

    /// Parses the name of a finished file. Returns `None` for any other name.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let stem = name.strip_suffix(SUFFIX_DONE)?;
        let (numbers, scope) = match stem.strip_suffix(MARK_UNCOMPACTED) {
            Some(numbers) => (numbers, Scope::Uncompacted),
            None => (stem, Scope::Whole),
        };
        let mut parts = numbers.splitn(3, '-');
        let (index, term) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let random = u64::from_str_radix(parts.next()?, 16).ok()?;
        let parsed = Self { index, term, random, scope };
        (parsed.with(SUFFIX_DONE) == name).then_some(parsed)
    }

    /// Returns the index of the last entry in the snapshot.
    pub(crate) fn index(self) -> u64 {
        self.index
    }

    pub(crate) fn with(self, suffix: &str) -> String {
        let Self { index, term, random, scope } = self;
        let mark = if scope == Scope::Uncompacted { MARK_UNCOMPACTED } else { "" };
        format!("{index}-{term}-{random:016x}{mark}{suffix}")
    }
}

/// Returns the finished snapshots of a whole state in a directory, newest first.
pub(crate) fn finished(files: &dyn Files) -> io::Result<Vec<SnapshotName>> {
    let names = files.list()?;
    let finished = names.iter().filter_map(|name| SnapshotName::parse(name));
    Ok(finished.filter(|name| name.scope == Scope::Whole).sorted().rev().collect())
}

/// Removes unfinished files of builders and receivers from an earlier run.
pub(crate) fn remove_unfinished(files: &dyn Files) -> io::Result<()> {
    let is_unfinished = |name: &String| name.ends_with(SUFFIX_BUILDING) || name.ends_with(SUFFIX_RECEIVING);
    files.list()?.into_iter().filter(is_unfinished).try_for_each(|name| files.remove(&name))
}

/// Returns the metadata of the snapshot with this head for openraft.
pub(crate) fn meta_of(head: &StateHead) -> SnapshotMeta {
    SnapshotMeta { last_log_id: head.last_applied, last_membership: head.membership.clone() }
}

/// Runs `task`, which blocks on the disk, on a separate thread.
pub async fn on_thread<T: Send + 'static>(
    runtime: &Runtime,
    name: &'static str,
    task: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    runtime.spawn_thread(name, async move {
        // The receiver is gone if the node is being stopped.
        let _ = sender.send(task.await);
    });
    result.await.unwrap_or_else(|_| Err(io::Error::other(format!("{name} thread ended early"))))
}

/// Yields to other tasks on the same thread.
pub(crate) async fn breathe() {
    let mut polled = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut polled, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Makes a finished snapshot durable under its name.
async fn publish(files: &dyn Files, building: &str, name: &str) -> io::Result<()> {
    files.sync(building).await?;
    files.reach(CutPoint::SnapshotRename)?;
    files.rename(building, name)?;
    files.sync_directory().await
}

/// Returns the error for a damaged snapshot file.
pub(crate) fn damaged(name: &str, what: impl fmt::Display) -> io::Error {
    disk::damaged(format!("damaged snapshot {name}: {what}"))
}

/// Maximum number of finished snapshots in the directory, besides those that are being read or sent.
pub const SNAPSHOTS_KEPT: usize = 2;
/// Maximum size of a received snapshot in bytes. Larger ones are refused.
pub const SNAPSHOT_SIZE_MAX: u64 = 1 << 40;
/// Suffix of a finished file.
pub(crate) const SUFFIX_DONE: &str = ".snap";
/// End of a name before its suffix, for [`Scope::Uncompacted`].
const MARK_UNCOMPACTED: &str = "-client";
/// Suffix of a file being built.
pub(crate) const SUFFIX_BUILDING: &str = ".tmp";
/// Suffix of a file being received.
pub(crate) const SUFFIX_RECEIVING: &str = ".part";
/// Maximum number of bytes read from a file at once.
const READ_SIZE: usize = 64 * 1024;
/// Number of rows read or written before the task yields.
pub(crate) const ROWS_PER_YIELD: u64 = 256;
