//! Interface of the host to openraft.

use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::RaftSnapshotBuilder;
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{EntryOf, SnapshotOf};

use super::Host;
use super::core::Core;
use crate::command::Reply;
use crate::machine::StateMachine;
use crate::snapshot::{SnapshotFile, breathe, meta_of, on_thread};
use crate::state::head::StateHead;
use crate::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, command_size};

impl<S: StateMachine> RaftStateMachine<TypeConfig> for Host<S> {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let head = self.core.head();
        Ok((head.last_applied, head.membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        // The stream of entries may be polled again after its end: after the last round that is not full, and
        // by the next one.
        let mut entries = entries.fuse();
        loop {
            let (mut batch, mut responders) = (VecDeque::new(), VecDeque::new());
            let mut size = 0;
            while batch.len() < ROUND_ENTRIES_MAX && size < BATCH_SIZE_FULL {
                let Some(next) = entries.next().await else { break };
                let (entry, responder) = next?;
                size += command_size(&entry);
                batch.push_back(entry);
                responders.push_back(responder);
            }
            if batch.is_empty() {
                return Ok(());
            }
            self.apply_batch(batch, responders).await?;
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder(Arc::clone(&self.core))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotSource,
    ) -> Result<(), io::Error> {
        let snapshot = snapshot.file().await?;
        let (core, runtime) = (Arc::clone(&self.core), self.core.runtime.clone());
        on_thread(&runtime, "snapshot-install", async move { core.install(snapshot).await }).await?;
        let (installed, membership) = self.applied_state().await?;
        if (installed, &membership) != (meta.last_log_id, &meta.last_membership) {
            return Err(io::Error::other("the snapshot holds another state than its sender said"));
        }
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotSource>>, io::Error> {
        if let Some((head, file)) = self.core.useful_snapshot().await? {
            return Ok(Some(SnapshotOf::<TypeConfig, _> { meta: meta_of(&head), snapshot: file.into() }));
        }
        let is_empty = self.applied().log_id.is_none();
        Ok(if is_empty { None } else { Some(HeldCut::begin(&self.core)?.into_snapshot()) })
    }
}

impl<S: StateMachine> Host<S> {
    /// Applies a batch in rounds. Each reply is sent when its round can be read.
    async fn apply_batch(
        &self,
        mut batch: VecDeque<EntryOf<TypeConfig>>,
        mut responders: VecDeque<Option<ApplyResponder<TypeConfig>>>,
    ) -> io::Result<()> {
        if let Some(last) = batch.back() {
            self.core.assert_committed(last.index());
        }
        while !batch.is_empty() {
            let replies: Vec<Reply> = self.core.apply_round(self.machine.as_ref(), &mut batch)?;
            self.core.runtime.trace(|| format!("applied {}", self.applied().log_id.map_or(0, |id| id.index)));
            let answered = responders.drain(..replies.len());
            for (reply, responder) in replies.into_iter().zip(answered) {
                if let Some(responder) = responder {
                    responder.send(reply);
                }
            }
            breathe().await;
        }
        Ok(())
    }
}

/// Builds snapshots. The state is saved first, so the log up to it may be purged.
pub struct SnapshotBuilder(Arc<Core>);

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotSource;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotSource>, io::Error> {
        Ok(HeldCut::begin(&self.0)?.into_snapshot())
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
        let cut = match self {
            Self::File(file) => return Ok(file),
            Self::State(cut) => cut,
        };
        let runtime = cut.core.runtime.clone();
        let written =
            on_thread(
                &runtime,
                "snapshot-build",
                async move { cut.core.write_snapshot(cut.id, &cut.head).await },
            );
        let lost = "the state was overwritten too fast, or replaced, while its snapshot was written";
        written.await?.ok_or_else(|| io::Error::new(io::ErrorKind::Interrupted, lost))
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

/// Cut that ends when this is dropped.
pub struct HeldCut {
    core: Arc<Core>,
    id: u64,
    /// Boxed, because each command of openraft's core has space for a snapshot and is moved several times.
    head: Box<StateHead>,
}

impl HeldCut {
    pub(super) fn begin(core: &Arc<Core>) -> io::Result<Self> {
        let (id, head) = core.begin_cut()?;
        Ok(Self { core: Arc::clone(core), id, head: Box::new(head) })
    }

    fn into_snapshot(self) -> SnapshotOf<TypeConfig, SnapshotSource> {
        SnapshotOf::<TypeConfig, _> { meta: meta_of(&self.head), snapshot: SnapshotSource::State(self) }
    }
}

impl Drop for HeldCut {
    fn drop(&mut self) {
        self.core.end_cut(self.id);
    }
}

/// Maximum number of entries in a round.
const ROUND_ENTRIES_MAX: usize = 256;
/// Size in bytes of the commands at which a batch ends. The entry that reaches it is the last one.
const BATCH_SIZE_FULL: usize = 4 * 1024 * 1024;
