//! One attempt of a leader to carry out the orders. It ends with its first failure, and the next one claims a new epoch.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_client_protocol::api::KvError;
use kv_server_machine::record::{KeyVersion, Record};
use kv_server_machine::standby::{Command, Order, Outcome, StandbyState, Step};
use raft_types::{Descent, Lineage, Tip};

use crate::plant;
use crate::standby::difference::misfit;
use crate::standby::propose::propose;
use crate::standby::replicator::Replicator;
use crate::standby::source::{Head, KeyPage, Source, SourceError};

/// Node, source and epoch of an attempt.
pub(crate) struct Work<'a> {
    pub(crate) replicator: &'a Replicator,
    pub(crate) source: Arc<dyn Source>,
    pub(crate) epoch: u64,
}

/// Reason why an attempt ends.
#[derive(Debug)]
pub(crate) enum Stop {
    /// An order or another leader has begun a later epoch.
    Superseded,
    /// A step has changed what there is to do, and the next attempt does that.
    Replanned,
    /// Only a copy of the source's present state helps, for this reason.
    CopyAgain(&'static str),
    /// This cluster has not committed a step, or its disk failed.
    Own(KvError),
    /// The source has failed, or refused a request.
    Source(SourceError),
    /// The source has a key that this store cannot hold.
    Misfit(String),
    /// The source has more keys than fit into this node's memory.
    NoMemory(String),
    /// The members of the source disagree.
    Inconsistent(String),
    /// Users or roles have changed behind the fence of an etcd that lets anyone change them there.
    UncheckedAccess,
    /// The source has another history than the one that was copied.
    Diverged(String),
}

impl Stop {
    pub(crate) const COMPACTED: Self = Self::CopyAgain("the source no longer has the next revision");

    fn other_history() -> Self {
        let reason =
            "the source has another history: its disks were rolled back, or a copy of it has its addresses";
        Self::Diverged(reason.to_owned())
    }
}

impl From<SourceError> for Stop {
    fn from(error: SourceError) -> Self {
        match error {
            SourceError::Compacted => Self::COMPACTED,
            error => Self::Source(error),
        }
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Own(KvError::Disk { reason: error.to_string() })
    }
}

impl Work<'_> {
    /// Commits a step.
    pub(crate) async fn step(&self, step: Step) -> Result<(), Stop> {
        let deadline = self.replicator.runtime.now() + STEP_TIMEOUT;
        let command = Command::Step { epoch: self.epoch, step };
        match propose(&self.replicator.node, &command, deadline).await.map_err(Stop::Own)? {
            Outcome::Done => Ok(()),
            Outcome::Diverged(revision) => {
                Err(Stop::Diverged(format!("the source's revision {revision} does not follow from the copy")))
            }
            Outcome::Outdated | Outcome::Refused(_) => Err(Stop::Superseded),
        }
    }

    /// Aborts the switch, unless an operator has given an order since the one numbered `seen`.
    pub(crate) async fn abort_switch(&self, seen: u64) -> Stop {
        let deadline = self.replicator.runtime.now() + STEP_TIMEOUT;
        let command = Command::Order { seen, order: Order::Abort };
        propose(&self.replicator.node, &command, deadline).await.map_or_else(Stop::Own, |_| Stop::Superseded)
    }

    /// Notes that the last attempt's failure is over.
    pub(crate) fn note_progress(&self) {
        self.replicator.set_work_error(None);
    }

    /// Returns the state of the standby.
    pub(crate) fn standby(&self) -> Result<StandbyState, Stop> {
        self.replicator.standby().ok_or(Stop::Superseded)
    }

    /// Returns the present state of the source, which must have all that this node has.
    pub(crate) async fn head(&self) -> Result<Head, Stop> {
        let own = self.replicator.revision();
        let tip = self.standby()?.source_tip.filter(|_| !plant::SOURCE_TRUSTED.is_planted());
        let head = self.replicator.source_head().await?;
        if head.revision < own {
            return Err(Stop::Diverged(format!(
                "the source's revision has fallen from {own} to {}",
                head.revision
            )));
        }
        if tip.is_some_and(|tip| head.lineage.descent_of(tip) == Descent::Foreign) {
            return Err(Stop::other_history());
        }
        Ok(head)
    }

    /// Returns the last command of a lineage that has come with changes. Fails if they belong to another history.
    pub(crate) async fn tip_of_changes(&self, lineage: &Lineage) -> Result<Option<Tip>, Stop> {
        let Some(tip) = lineage.tip() else { return Ok(None) };
        let descends =
            self.standby()?.source_tip.is_none_or(|known| lineage.descent_of(known) == Descent::Ancestor);
        // Otherwise its node may only be behind.
        if !descends && self.head().await?.lineage.descent_of(tip) == Descent::Foreign {
            return Err(Stop::other_history());
        }
        Ok(Some(tip))
    }

    /// Returns a page of the source's keys.
    pub(crate) async fn read_page(&self, revision: u64, from: &Bytes) -> Result<KeyPage, Stop> {
        let page = self.source.keys(revision, from.clone()).await?;
        if page.next.as_ref().is_some_and(|next| next <= from) {
            return Err(SourceError::Refused("the source's keys are not in order".to_owned()).into());
        }
        Ok(page)
    }

    /// Waits while this node has no memory for more keys. The source has its own limit, which may be higher.
    pub(crate) async fn wait_for_memory(&self) {
        let Replicator { runtime, node, memory, .. } = self.replicator;
        while let Some(max) = memory.exceeded(node) {
            self.replicator.set_work_error(Some(format!(
                "the keys take more than the {} MiB of memory that this node has for them: restart the nodes with more \
                 --memory",
                max >> 20
            )));
            runtime.sleep(MEMORY_CHECK_INTERVAL).await;
        }
        while memory.is_history_full(node) {
            runtime.sleep(MEMORY_CHECK_INTERVAL).await;
        }
    }

    /// Checks that this store can hold a key. If it cannot, but the source has a smaller one by now or none, a copy of
    /// the source's present state gets past it.
    pub(crate) async fn check_fit(&self, key: &KeyVersion) -> Result<(), Stop> {
        if misfit(key).is_none() {
            return Ok(());
        }
        let present = self.source.keys(self.head().await?.revision, key.key.clone()).await?;
        let passed = Stop::CopyAgain("an earlier version of a key does not fit");
        Err(present.keys.iter().find_map(misfit).map_or(passed, Stop::Misfit))
    }
}

/// Encoded records for one step.
#[derive(Default)]
pub(crate) struct Chunk {
    bytes: Vec<u8>,
    count: usize,
}

impl Chunk {
    /// Returns whether records with this count and size belong into the next step. An empty one takes any record.
    pub(crate) fn is_too_full_for(&self, count: usize, size: usize) -> bool {
        self.count > 0 && (self.count + count > CHUNK_COUNT_MAX || self.bytes.len() + size > CHUNK_SIZE_MAX)
    }

    pub(crate) fn add(&mut self, record: &Record) {
        record.encode(&mut self.bytes);
        self.count += 1;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> + use<> {
        let mut bytes = Bytes::copy_from_slice(&self.bytes);
        std::iter::from_fn(move || Record::decode(&mut bytes))
    }

    /// Returns the records, and leaves it empty.
    pub(crate) fn take(&mut self) -> Bytes {
        std::mem::take(self).bytes.into()
    }
}

/// Returns about the size in bytes of an encoded record.
pub(crate) fn size_of(record: &Record) -> usize {
    RECORD_OVERHEAD
        + match record {
            Record::Key(key) => key.key.len() + key.value.len(),
            Record::Deleted(key) => key.len(),
            _ => 0,
        }
}

/// Maximum number of records in a step. Applying them takes some milliseconds.
pub(crate) const CHUNK_COUNT_MAX: usize = 2_048;
/// Maximum size in bytes of the records in a step, unless it has only one.
pub(crate) const CHUNK_SIZE_MAX: usize = 512 * 1024;
/// Upper bound of the size in bytes of a record besides its key and value.
const RECORD_OVERHEAD: usize = 48;
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two looks at an index that is full. It shrinks when the history does.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_secs(1);
