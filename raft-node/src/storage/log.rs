//! Raft log and vote in the store, with a single writer and group commit. Nothing is acknowledged before it
//! is durable.
//!
//! An append writes its entries to the store in order and returns; they can be read immediately. The writer
//! then makes all written data durable with one sync, and afterwards sends the acknowledgements in the order
//! of submission. During a sync, the next batch accumulates: this is the group commit. Votes use the same
//! path, so vote and log become durable in the order in which they were written.
//!
//! This module knows nothing of the state machine. The formats are in [`record`].

mod raft_log_storage;
pub(crate) mod record;
pub(crate) mod stall;
pub(crate) mod stored;
mod vote;

use std::collections::VecDeque;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::entry::RaftEntry;
use openraft::storage::IOFlushed;
use parking_lot::{Mutex, MutexGuard};
use rpc_core::runtime::{Instant, Runtime};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc, oneshot};

use self::record::{decode_meta, encode_meta};
use self::stall::StallDetector;
use self::vote::VoteRecord;
use crate::disk::real::with_descriptor;
use crate::disk::{CutPoint, Disk, Store};
use crate::observe::measure::Events;
use crate::observe::status::Vote;
use crate::observe::timings::Timings;
use crate::plant;
use crate::state::damage::{DamageReports, Suspect};
use crate::types::TypeConfig;

/// Maximum size in bytes of the entries kept in memory for replication and apply. Older ones are read from
/// the store.
const TAIL_SIZE_MAX: usize = 8 * 1024 * 1024;
/// Number of entries that are kept whatever their size. Otherwise the thread of consensus would read a huge entry back
/// for each follower, for the state, and for each introduction, and miss its heartbeats.
const TAIL_COUNT_MIN: usize = 2;
/// Approximate memory use of an entry besides its payload, in bytes.
const TAIL_ENTRY_SIZE: usize = 192;
/// Maximum size in bytes of the entries returned by one read for replication. A single larger entry is
/// returned alone.
const READ_SIZE_MAX: usize = 256 * 1024;
/// Maximum number of requests waiting for the writer. An append waits while the queue is full.
const QUEUE_COUNT_MAX: usize = 65_536;
/// Maximum number of acknowledgements per sync.
const GROUP_COUNT_MAX: usize = 4_096;
/// Number of entries per chunk of a stream.
const CHUNK_COUNT: u64 = 256;

/// Log of one node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
    writer: mpsc::Sender<Work>,
}

struct Shared {
    disk: Disk,
    log: Mutex<Log>,
    /// Number of entries whose effects the state has saved. Only those may be purged.
    saved: OnceLock<Arc<AtomicU64>>,
    /// Number of entries known here to be committed. The state applies no others.
    committed: Arc<AtomicU64>,
    /// Notified after every sync.
    synced: Notify,
    stall: StallDetector,
    damage: OnceLock<Arc<DamageReports>>,
    timings: Arc<Timings>,
}

/// State of the log that every call needs, cached in memory.
///
/// The indexes of the entries in `tail` are contiguous and end with `last`, which is not before `purged`.
/// [`Log::check`] states it.
#[derive(Default)]
struct Log {
    /// Vote that openraft has saved.
    vote: Option<VoteOf<TypeConfig>>,
    /// Unset while `vote` is the one that was loaded from the disk.
    has_voted_since_start: bool,
    /// Vote that was acknowledged to openraft as durable.
    vote_saved: Option<VoteOf<TypeConfig>>,
    /// Vote on the disk. It may be ahead of the others ([`LogStore::prepare_vote`]).
    vote_record: VoteRecord,
    /// A sync has failed. The store then refuses everything.
    has_failed: bool,
    committed: Option<LogIdOf<TypeConfig>>,
    /// Last value of `committed` that was written to the store.
    committed_written: Option<LogIdOf<TypeConfig>>,
    purged: Option<LogIdOf<TypeConfig>>,
    last: Option<LogIdOf<TypeConfig>>,
    /// Newest entries, without gaps up to `last`, each with the size of its payload.
    tail: VecDeque<(EntryOf<TypeConfig>, usize)>,
    tail_size: usize,
    /// Total size of the payloads of all entries ever added, in bytes.
    pushed_size: u64,
    /// Set while no entry was removed from the front of the tail.
    tail_is_all: bool,
    /// Duration of the last sync, and the start of the one in progress.
    sync_time: Duration,
    syncing_since: Option<Instant>,
    events: Events,
}

impl Shared {
    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock()
    }
}

/// Request to the writer. Requests are processed in the order of the writes that they cover.
enum Work {
    Appended(IOFlushed<TypeConfig>),
    Durable(oneshot::Sender<io::Result<()>>),
    /// Tests an idle disk.
    Probe,
}

/// Vote of a node, with the first and last position of its log.
pub(crate) struct Bounds {
    pub(crate) vote: Option<VoteOf<TypeConfig>>,
    /// Last entry known here to be committed.
    pub(crate) committed: Option<LogIdOf<TypeConfig>>,
    /// Last purged entry.
    pub(crate) purged: Option<LogIdOf<TypeConfig>>,
    /// Last entry.
    pub(crate) last: Option<LogIdOf<TypeConfig>>,
}

impl Bounds {
    /// Returns the index after the last entry that is known here to be committed.
    pub(crate) fn committed_end(&self) -> u64 {
        count(self.committed.min(self.last))
    }
}

/// Returns the number of entries up to `last`.
fn count(last: Option<LogIdOf<TypeConfig>>) -> u64 {
    last.map_or(0, |last| last.index + 1)
}

/// Initializes the log in `store`, which must be empty, as if all entries up to `last` had been purged, with
/// a vote for `node` in the next term. Does not sync.
pub(crate) fn begin_behind(store: &dyn Store, last: LogIdOf<TypeConfig>, node: u64) -> io::Result<()> {
    let vote = VoteOf::<TypeConfig>::new(last.leader_id.term + 1, node);
    encode_meta(store, record::VOTE, &vote)?;
    encode_meta(store, record::COMMITTED, &Some(last))?;
    encode_meta(store, record::PURGED, &last)
}

impl LogStore {
    /// Opens the log on `disk`, verifies every entry, and starts the writer.
    ///
    /// # Errors
    /// `InvalidData` with the log index if an entry is damaged or missing; otherwise the error of the disk.
    pub(crate) fn open(disk: Disk, runtime: &Runtime) -> io::Result<Self> {
        let log = Log::load(&disk)?;
        let (writer, work) = mpsc::channel(QUEUE_COUNT_MAX);
        let committed = Arc::new(AtomicU64::new(count(log.committed)));
        let (log, saved, synced) = (Mutex::new(log), OnceLock::new(), Notify::new());
        let timings = Arc::new(Timings::new(runtime.clone()));
        let shared = Arc::new(Shared {
            disk,
            log,
            saved,
            committed,
            synced,
            stall: StallDetector::default(),
            damage: OnceLock::new(),
            timings,
        });
        runtime.spawn_thread("log writer", write(Arc::clone(&shared), runtime.clone(), work));
        Ok(Self { shared, writer })
    }

    /// Refuses to purge entries from `saved` on, which is the number of entries that the state has saved.
    pub(crate) fn follow(&self, saved: Arc<AtomicU64>) {
        // Only the first state counts: a log belongs to one.
        let _ = self.shared.saved.set(saved);
    }

    /// Returns the number of entries known here to be committed. It grows with them.
    pub(crate) fn committed(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.shared.committed)
    }

    /// Waits until all data written so far is durable.
    pub(crate) async fn sync(&self) -> io::Result<()> {
        self.log().write_pending(&*self.shared.disk.store)?;
        let (sender, done) = oneshot::channel();
        self.submit(Work::Durable(sender)).await?;
        done.await.map_err(|_| writer_gone())?
    }

    /// Makes `vote` durable before openraft saves it, and returns when it is. openraft waits for the disk
    /// whenever it saves a vote, and hears nothing in the meantime. With a prepared vote, it need not wait.
    ///
    /// The node has not voted by this. If it crashes now, it comes back as if it had.
    pub(crate) async fn prepare_vote(&self, vote: &VoteOf<TypeConfig>) -> io::Result<()> {
        if plant::VOTE_NOT_SAVED.is_planted() {
            return Ok(());
        }
        loop {
            // Created before the check, so that a sync that ends in between is not missed.
            let synced = self.shared.synced.notified();
            let has_failed = {
                let mut log = self.log();
                if log.vote_record.holds(vote) {
                    return Ok(());
                }
                if log.vote_record.written().is_none_or(|written| written.leader_id < vote.leader_id) {
                    log.write_vote(&*self.shared.disk.store, vote)?;
                }
                if log.vote_record.request_sync(vote) {
                    let (sender, _) = oneshot::channel();
                    match self.writer.try_send(Work::Durable(sender)) {
                        // A full queue ends with a sync, too.
                        Ok(()) | Err(TrySendError::Full(_)) => {}
                        Err(TrySendError::Closed(_)) => return Err(writer_gone()),
                    }
                }
                log.has_failed
            };
            if has_failed {
                // Returns the error of the store.
                return self.sync().await;
            }
            synced.await;
        }
    }

    /// Returns the vote, with the first and last position of the log.
    pub(crate) fn bounds(&self) -> Bounds {
        let Log { vote, committed, purged, last, .. } = *self.log();
        Bounds { vote, committed, purged, last }
    }

    /// Returns the events since the start.
    pub(crate) fn events(&self) -> Events {
        self.log().events.clone()
    }

    /// Returns the total payload size of the entries found at the start and appended since, in bytes.
    pub(crate) fn size_appended(&self) -> u64 {
        self.log().pushed_size
    }

    /// Returns the index of the first of the newest `count` entries, or of fewer if the others are not in
    /// memory or exceed `size_max` bytes.
    pub(crate) fn tail_begin(&self, count: u64, size_max: usize) -> u64 {
        let log = self.log();
        let mut size = 0;
        let fits = |(_, payload): &&(_, usize)| {
            size += payload + TAIL_ENTRY_SIZE;
            size <= size_max
        };
        let kept = log.tail.iter().rev().take(count as usize).take_while(fits).count();
        log.last.map_or(0, |last| last.index + 1) - kept as u64
    }

    /// Returns the time that the next sync will probably take.
    pub(crate) fn sync_time(&self, now: Instant) -> Duration {
        let log = self.log();
        log.sync_time.max(now - log.syncing_since.unwrap_or(now))
    }

    /// Returns the recent times of this node, to which the other stages add theirs.
    pub(crate) fn timings(&self) -> &Arc<Timings> {
        &self.shared.timings
    }

    /// Returns the detector that tells whether the disk completes its syncs.
    pub(crate) fn stall(&self) -> &StallDetector {
        &self.shared.stall
    }

    /// Checks on the writer, and lets it probe an idle disk. Call it every [`stall::CHECK_INTERVAL`].
    pub(crate) fn check_disk(&self, idle_time_max: Duration) {
        if self.shared.stall.check(idle_time_max) && !plant::IDLE_DISK_UNPROBED.is_planted() {
            // A full queue leads to a sync, which tests the disk too.
            let _ = self.writer.try_send(Work::Probe);
        }
    }

    /// Returns the durable vote.
    pub(crate) fn vote_saved(&self) -> Vote {
        self.log().vote_saved.map(Vote::of).unwrap_or_default()
    }

    async fn submit(&self, work: Work) -> io::Result<()> {
        self.writer.send(work).await.map_err(|_| writer_gone())
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.shared.log()
    }

    /// Sends the reports of damaged entries to `damage`. Call it before the first read.
    pub(crate) fn report_to(&self, damage: Arc<DamageReports>) {
        let _ = self.shared.damage.set(damage);
    }

    fn damage(&self) -> &DamageReports {
        self.shared.damage.get_or_init(Arc::default)
    }

    /// As [`LogStore::entries`], but waits for the repair of a damaged one.
    async fn load_entries(&self, range: Range<u64>, size_max: usize) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        loop {
            match self.entries(&range, size_max) {
                // Boxed so that the frequent reads are small.
                Err(error) => Box::pin(self.damage().recover_from(error)).await?,
                entries => return entries,
            }
        }
    }

    /// Returns the existing entries of `range`, ascending. Stops after `size_max` bytes of payload, but
    /// returns at least one entry. Holds the lock, so that all entries are from the same state of the log.
    pub(crate) fn entries(
        &self,
        range: &impl RangeBounds<u64>,
        size_max: usize,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let log = self.log();
        let first = log.purged.map_or(0, |purged| purged.index + 1);
        let end = log.last.map_or(0, |last| last.index + 1);
        let (start, stop) = ends(range);
        let tail_first = end - log.tail.len() as u64;
        // A log that was never purged starts at its first entry.
        let first = if log.purged.is_none() && log.tail_is_all { tail_first } else { first };
        let (mut index, stop) = (start.max(first), stop.min(end));
        let (mut entries, mut size) = (Vec::new(), 0);
        while index < stop {
            let (entry, payload_size) = match index.checked_sub(tail_first) {
                Some(position) => log.tail[position as usize].clone(),
                // openraft stops at any error.
                None => with_descriptor(|| record::read(&*self.shared.disk.store, index))
                    .map_err(|error| self.damage().suspect(Suspect::Entry(index), error))?,
            };
            size += payload_size;
            if size > size_max && !entries.is_empty() {
                break;
            }
            entries.push(entry);
            index += 1;
        }
        Ok(entries)
    }
}

impl Log {
    /// Writes what needs no sync of its own: the last committed entry, and the vote, if another one was
    /// prepared that openraft did not need.
    fn write_pending(&mut self, store: &dyn Store) -> io::Result<()> {
        if self.committed != self.committed_written {
            encode_meta(store, record::COMMITTED, &self.committed)?;
            self.committed_written = self.committed;
        }
        self.vote.map_or(Ok(()), |vote| self.write_vote(store, &vote))
    }

    fn write_vote(&mut self, store: &dyn Store, vote: &VoteOf<TypeConfig>) -> io::Result<()> {
        if self.vote_record.written() == Some(*vote) {
            return Ok(());
        }
        store.reach(CutPoint::Vote)?;
        encode_meta(store, record::VOTE, vote)?;
        self.vote_record.write(Some(*vote));
        Ok(())
    }

    fn load(disk: &Disk) -> io::Result<Self> {
        let store = &*disk.store;
        let mut log = Self {
            vote: decode_meta(store, record::VOTE)?,
            committed: decode_meta::<Option<_>>(store, record::COMMITTED)?.flatten(),
            purged: decode_meta(store, record::PURGED)?,
            tail_is_all: true,
            ..Self::default()
        };
        log.vote_saved = log.vote;
        log.vote_record = VoteRecord::loaded(log.vote);
        log.committed_written = log.committed;
        log.last = log.purged;
        // A crash can leave purged entries, and pieces of unfinished entries.
        record::remove_below(store, count(log.purged))?;
        loop {
            let entries = record::read_from(store, count(log.last))?;
            if entries.is_empty() {
                break;
            }
            for (entry, size) in entries {
                if log.last.is_some_and(|last| entry.log_id().leader_id < last.leader_id) {
                    return Err(record::damaged(
                        entry.index(),
                        "its leader is older than the one of the entry before",
                    ));
                }
                log.push(entry, size);
            }
        }
        record::remove_pieces_from(store, count(log.last))?;
        log.check();
        Ok(log)
    }

    /// Checks that the cached entries are the end of the log, without a gap.
    fn check(&self) {
        let Self { purged, last, tail, tail_size, .. } = self;
        assert!(purged <= last, "the log ends at {last:?}, before {purged:?}, which is purged");
        assert!(tail.is_empty() == (*tail_size == 0), "{} entries have {tail_size} bytes", tail.len());
        if let (Some((first, _)), Some((newest, _))) = (tail.front(), tail.back()) {
            let count = newest.index() + 1 - first.index();
            assert!(
                Some(newest.log_id()) == *last && count == tail.len() as u64,
                "{} entries from {} on are cached, and the log ends at {last:?}",
                tail.len(),
                first.index()
            );
        }
    }

    fn push(&mut self, entry: EntryOf<TypeConfig>, size: usize) {
        self.last = Some(entry.log_id());
        self.tail.push_back((entry, size));
        self.tail_size += size + TAIL_ENTRY_SIZE;
        self.pushed_size += size as u64;
        while self.tail_size > TAIL_SIZE_MAX && self.tail.len() > TAIL_COUNT_MIN {
            self.tail_is_all = false;
            if !self.forget_oldest() {
                break;
            }
        }
    }

    fn pop(&mut self) {
        if let Some((_, size)) = self.tail.pop_back() {
            self.tail_size -= size + TAIL_ENTRY_SIZE;
        }
    }

    fn forget_oldest(&mut self) -> bool {
        let oldest = self.tail.pop_front();
        self.tail_size -= oldest.as_ref().map_or(0, |(_, size)| size + TAIL_ENTRY_SIZE);
        oldest.is_some()
    }
}

/// Writer: syncs once for all waiting requests, then sends the acknowledgements in order. Ends when the log
/// is dropped.
async fn write(shared: Arc<Shared>, runtime: Runtime, mut work: mpsc::Receiver<Work>) {
    let mut group = Vec::new();
    while work.recv_many(&mut group, GROUP_COUNT_MAX).await > 0 {
        shared.stall.begin();
        if group.iter().all(|work| matches!(work, Work::Probe)) {
            group.clear();
            // An error has poisoned the store, which stops the node.
            let _ = shared.disk.store.probe().await;
            shared.stall.synced();
            shared.stall.end();
            continue;
        }

        let is_synced =
            !plant::ACK_BEFORE_SYNC.is_planted() || group.iter().any(|work| matches!(work, Work::Durable(_)));
        let begun = runtime.now();
        let end = {
            let mut log = shared.log();
            log.syncing_since = Some(begun);
            count(log.last)
        };
        let synced = if is_synced {
            shared.log().vote_record.begin_sync();
            let synced = shared.disk.store.sync().await;
            let mut log = shared.log();
            log.vote_record.end_sync(synced.is_ok());
            log.has_failed |= synced.is_err();
            synced
        } else {
            Ok(())
        };
        shared.stall.synced();
        let ended = runtime.now();
        shared.timings.synced(end, begun, ended);
        {
            let (mut log, time) = (shared.log(), ended - begun);
            (log.sync_time, log.syncing_since) = (time, None);
            log.events.syncs.record(time);
        }
        shared.synced.notify_waiters();
        for work in group.drain(..) {
            match work {
                Work::Appended(flushed) => flushed.io_completed(copy(&synced)),
                Work::Durable(waiting) => drop(waiting.send(copy(&synced))),
                Work::Probe => {}
            }
        }
        // An error has poisoned the store, and the next sync reports it.
        let _ = shared.disk.store.finish_sync();
        shared.stall.end();
    }
}

fn copy(result: &io::Result<()>) -> io::Result<()> {
    result.as_ref().copied().map_err(|error| io::Error::new(error.kind(), error.to_string()))
}

fn writer_gone() -> io::Error {
    io::Error::other("the log writer has ended")
}

/// Returns the first index of a range, and the one after the last.
fn ends(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let stop = match range.end_bound() {
        Bound::Included(stop) => stop + 1,
        Bound::Excluded(stop) => *stop,
        Bound::Unbounded => u64::MAX,
    };
    (start, stop)
}

#[cfg(test)]
mod tests;
