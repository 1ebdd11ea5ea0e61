//! openraft's state machine: applies committed entries, and builds and installs snapshots.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::{Stream, StreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{EntryOf, SnapshotOf};

use super::Engine;
use super::snapshots::{HeldCut, Snapshots};
use crate::command::Reply;
use crate::disk;
use crate::machine::StateMachine;
use crate::observe::timings::Stage;
use crate::snapshot::{Scope, SnapshotFile, breathe, meta_of, on_thread};
use crate::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, command_size};

#[doc(hidden)]
impl<S: StateMachine> RaftStateMachine<TypeConfig> for Engine<S> {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let head = &self.core.replica().head;
        Ok((head.last_applied, head.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        // The stream of entries may be polled again after its end: after the last round that is not full, and
        // by the next one.
        let mut entries = entries.fuse();
        loop {
            let mut batch = Batch::default();
            let mut size = 0;
            while batch.entries.len() < ROUND_ENTRIES_MAX && size < BATCH_SIZE_FULL {
                let Some(next) = entries.next().await else { break };
                let (entry, responder) = next?;
                size += command_size(&entry);
                batch.entries.push_back(entry);
                batch.responders.push_back(responder);
            }
            let Some(last) = batch.entries.back().map(RaftEntry::index) else { return Ok(()) };
            // An applied entry that another leader replaces would be lost.
            let committed = self.core.committed.get().map_or(u64::MAX, |it| it.load(Ordering::Relaxed));
            assert!(last < committed, "entry {last} is applied, but only {committed} entries are committed");
            while !batch.entries.is_empty() {
                let begun = self.core.runtime.now();
                let count_before = batch.entries.len();
                if self.core.is_quick(batch.entries.len(), size) {
                    batch.apply_round(self)?;
                } else {
                    let _round = self.core.large_round.lock().await;
                    let engine = self.clone();
                    batch = self.core.applier.run(move || batch.apply_round(&engine).map(|()| batch)).await?;
                }
                if batch.entries.len() == count_before && !self.core.damage.all_repaired().await {
                    return Err(disk::damaged("an entry needs a damaged row"));
                }
                // Its steps run here, where the other tasks get their turns between them.
                self.core.settle().await?;
                self.core.runtime.trace(|| format!("applied {}", self.applied().index().unwrap_or(0)));
                batch.answer();
                if let Some(timings) = self.core.timings.get() {
                    timings.record(Stage::Apply, begun);
                }
                breathe().await;
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder(Arc::clone(&self.snapshots))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotSource,
    ) -> Result<(), io::Error> {
        let (file, snapshots) = (snapshot.file().await?, Arc::clone(&self.snapshots));
        on_thread(&self.core.runtime, "snapshot-install", async move { snapshots.install(file).await })
            .await?;
        let (installed, membership) = self.applied_state().await?;
        if (installed, &membership) != (meta.last_log_id, &meta.last_membership) {
            return Err(io::Error::other("the snapshot holds another state than its sender said"));
        }
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotSource>>, io::Error> {
        if let Some((head, file)) = self.snapshots.useful().await? {
            return Ok(Some(SnapshotOf::<TypeConfig, _> { meta: meta_of(&head), snapshot: file.into() }));
        }
        let is_empty = self.applied().log_id.is_none();
        Ok(if is_empty { None } else { Some(present(&self.snapshots).await?) })
    }
}

/// Committed entries, and the proposals that wait for them.
#[derive(Default)]
struct Batch {
    /// Entries that are not applied yet.
    entries: VecDeque<EntryOf<TypeConfig>>,
    /// Replies to applied entries that are not sent yet.
    replies: Vec<Reply>,
    /// One for each reply, and then one for each entry.
    responders: VecDeque<Option<ApplyResponder<TypeConfig>>>,
}

impl Batch {
    /// Applies the next round. The caller answers, because each answer from another thread would wake a worker.
    fn apply_round<S: StateMachine>(&mut self, engine: &Engine<S>) -> io::Result<()> {
        let replies = engine.core.apply_round(engine.machine.as_ref(), &mut self.entries);
        self.replies = replies.inspect_err(|error| engine.core.damage.report(error))?;
        Ok(())
    }

    fn answer(&mut self) {
        for (responder, reply) in self.responders.drain(..self.replies.len()).zip(self.replies.drain(..)) {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
    }
}

/// Returns the present state as a snapshot.
async fn present(snapshots: &Arc<Snapshots>) -> io::Result<SnapshotOf<TypeConfig, SnapshotSource>> {
    let cut = snapshots.cut_aside(Scope::Whole).await?;
    Ok(SnapshotOf::<TypeConfig, _> { meta: meta_of(&cut.head), snapshot: SnapshotSource::State(cut) })
}

/// Builds snapshots. The state is saved first, so the log up to it may be purged.
pub struct SnapshotBuilder(Arc<Snapshots>);

#[doc(hidden)]
impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotSource;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotSource>, io::Error> {
        present(&self.0).await
    }
}

impl fmt::Debug for SnapshotBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SnapshotBuilder")
    }
}

/// Snapshot as passed through openraft. Most are never read, so a file is written only on demand.
pub enum SnapshotSource {
    /// Finished file.
    File(SnapshotFile),
    /// State at one log index.
    State(HeldCut),
}

impl SnapshotSource {
    /// Returns the file. Writes it if it does not exist yet.
    ///
    /// # Errors
    /// If the disk fails, or with `Interrupted` if the state was overwritten too fast or replaced in the
    /// meantime. Building a newer snapshot may then succeed.
    pub async fn file(self) -> io::Result<SnapshotFile> {
        match self {
            Self::File(file) => Ok(file),
            Self::State(cut) => cut.file().await,
        }
    }
}

impl fmt::Debug for SnapshotSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file) => file.fmt(f),
            Self::State(cut) => write!(f, "the state at {:?}", cut.head.last_applied),
        }
    }
}

impl From<SnapshotFile> for SnapshotSource {
    fn from(file: SnapshotFile) -> Self {
        Self::File(file)
    }
}

/// Maximum number of entries in a round.
const ROUND_ENTRIES_MAX: usize = 256;
/// Size in bytes of the commands at which a batch ends. The entry that reaches it is the last one.
const BATCH_SIZE_FULL: usize = 4 * 1024 * 1024;
