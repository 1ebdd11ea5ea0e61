//! Storage of a node without the node, for durability tests: they write to it, and check it after a power
//! cut.
//!
//! It performs the same steps as a node at its start, and then those that Raft would request.

use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, LogId};
use rpc_core::runtime::Runtime;

use crate::disk::Disk;
use crate::machine::{RowsRead, StateMachine};
use crate::mvcc::EngineConfig;
use crate::observe::status::{LogPosition, Vote};
use crate::snapshot::meta_of;
use crate::state::memory::MemoryLimits;
use crate::storage::{StartError, Storage};
use crate::types::{Proposal, TypeConfig};

type Entry = openraft::alias::EntryOf<TypeConfig>;

/// Identity, log and state of one node, controlled by a test. All entries are commands, and node 1 is the
/// leader of every term.
pub struct StorageProbe<S> {
    storage: Storage,
    runtime: Runtime,
    machine: PhantomData<fn() -> S>,
}

/// Contents of the storage, except for entries and rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageSight {
    /// Incarnation in the identity.
    pub incarnation: u128,
    /// Last vote.
    pub vote: Option<Vote>,
    /// Last entry removed from the log.
    pub purged: Option<LogPosition>,
    /// Last entry of the log, or the last removed one if the log is empty.
    pub last: Option<LogPosition>,
    /// Last entry included in the state.
    pub applied: Option<LogPosition>,
    /// Last entry in the newest valid snapshot.
    pub snapshot: Option<LogPosition>,
}

impl<S: StateMachine> StorageProbe<S> {
    /// Opens the storage of node 1 on `disk`, as a node does at its start.
    ///
    /// # Errors
    /// As [`crate::Boot::open`].
    pub async fn open(runtime: Runtime, disk: Disk, machine: Arc<S>) -> Result<Self, StartError> {
        let storage = Storage::open(
            &runtime,
            &disk,
            machine,
            1,
            EngineConfig::default(),
            MemoryLimits::default(),
            None,
        )
        .await?;
        Ok(Self { storage, runtime, machine: PhantomData })
    }

    /// Returns the contents of the storage.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn sight(&mut self) -> io::Result<StorageSight> {
        let runtime = self.runtime.clone();
        let Storage { identity, log, engine } = &mut self.storage;
        let look = async {
            let state = log.get_log_state().await?;
            let vote = log.bounds().vote.map(Vote::of);
            let snapshot = engine.snapshots.find(None).await?.and_then(|(head, _)| head.last_applied);
            Ok(StorageSight {
                incarnation: identity.incarnation,
                vote,
                purged: state.last_purged_log_id.map(LogPosition::of),
                last: state.last_log_id.map(LogPosition::of),
                applied: engine.applied().log_id.map(LogPosition::of),
                snapshot: snapshot.map(LogPosition::of),
            })
        };
        runtime.enter(look).await
    }

    /// Reads and verifies all entries of the log. Returns their positions and encoded commands.
    ///
    /// # Errors
    /// Fails if the disk fails, or with `InvalidData` if an entry is damaged.
    pub async fn entries(&mut self) -> io::Result<Vec<(LogPosition, Bytes)>> {
        let entries = self.storage.log.try_get_log_entries(..).await?;
        let entries = entries.into_iter().map(|entry| {
            let command = match &entry.payload {
                EntryPayload::Normal(Proposal(command)) => command.clone(),
                _ => Bytes::new(),
            };
            (LogPosition::of(entry.log_id), command)
        });
        Ok(entries.collect())
    }

    /// Reads rows of the state.
    pub fn read<R>(&self, reader: impl FnOnce(&dyn RowsRead) -> R) -> R {
        self.storage.engine.read(|rows, _| reader(rows))
    }

    /// Votes for node 1 in `term`. The vote is durable when this returns.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn vote(&mut self, term: u64) -> io::Result<()> {
        self.storage.log.save_vote(&openraft::alias::VoteOf::<TypeConfig>::new(term, 1)).await
    }

    /// Appends encoded commands. They are durable when this returns. The first entry of a log has index 0.
    ///
    /// # Errors
    /// Fails if the disk fails, or if `first` does not follow the last entry.
    pub async fn append(&mut self, term: u64, first: u64, commands: Vec<Bytes>) -> io::Result<()> {
        let entries = (first..)
            .zip(commands)
            .map(|(index, command)| Entry::new(log_id(term, index), EntryPayload::Normal(Proposal(command))));
        self.storage.log.append(entries.collect::<Vec<_>>(), IOFlushed::noop()).await?;
        self.storage.log.sync().await
    }

    /// Removes the entries after `last`, as a follower of a new leader does.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn truncate_after(&mut self, term: u64, last: u64) -> io::Result<()> {
        self.storage.log.truncate_after(Some(log_id(term, last))).await
    }

    /// Commits the log entries up to index `last`, and applies those that are not applied yet.
    ///
    /// # Errors
    /// Fails if the disk or the state machine fails.
    pub async fn apply(&mut self, last: u64) -> io::Result<()> {
        let first = self.storage.engine.applied().index().map_or(0, |applied| applied + 1);
        let entries = self.storage.log.try_get_log_entries(first..=last).await?;
        if let Some(newest) = entries.last() {
            self.storage.log.save_committed(Some(newest.log_id)).await?;
        }
        let entries = stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
        self.storage.engine.apply(entries).await
    }

    /// Saves the state, so that the log up to it can be purged.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn save(&mut self) -> io::Result<()> {
        self.storage.engine.get_snapshot_builder().await.build_snapshot().await.map(drop)
    }

    /// Writes a snapshot file of the current state. It is durable when this returns.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn snapshot(&mut self) -> io::Result<()> {
        let runtime = self.runtime.clone();
        let engine = &self.storage.engine;
        runtime.enter(async { engine.snapshots.file(engine.applied().index()).await.map(drop) }).await
    }

    /// Replaces the state with a snapshot of itself, as if another node had sent it.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn install(&mut self) -> io::Result<()> {
        let runtime = self.runtime.clone();
        let engine = &mut self.storage.engine;
        let install = async {
            let (head, file) = engine.snapshots.file(engine.applied().index()).await?;
            engine.install_snapshot(&meta_of(&head), file.into()).await
        };
        runtime.enter(install).await
    }

    /// Removes the entries up to (`term`, `last`), which a snapshot must include.
    ///
    /// # Errors
    /// Fails if the disk fails.
    pub async fn purge(&mut self, term: u64, last: u64) -> io::Result<()> {
        self.storage.log.purge(log_id(term, last)).await
    }
}

impl<S> fmt::Debug for StorageProbe<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StorageProbe")
    }
}

fn log_id(term: u64, index: u64) -> crate::types::LogId {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}
