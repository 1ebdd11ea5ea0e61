//! Reads the state on a disk as of its last save.
//!
//! Without a copy of the index, that takes all versions. A node then reads them on one thread, checks and hashes them on
//! others, and builds the index on its own.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use rpc_core::runtime::Runtime;

use super::Replica;
use super::loading::Loading;
use crate::disk::Disk;
use crate::state::head::StateHead;
use crate::state::mvcc::EngineConfig;
use crate::state::mvcc::lost_history::{LostHistory, StandIn};
use crate::state::mvcc::pinned::Pinned;
use crate::state::mvcc::rows::notes::Notes;
use crate::state::mvcc::rows::row::{
    CLASS_HEAD, CLASS_SESSION, CLASS_VERSION_VALUE, Row, damaged, decode_head, successor,
};
use crate::state::mvcc::rows::tree::Tree;
use crate::state::mvcc::rows::version_row::version_of_row;
use crate::state::mvcc::versions::Versions;
use crate::state::mvcc::versions::loader::Saved;
use crate::state::session::Sessions;
use crate::state::thread_pool::ThreadPool;

/// Number of rows that are read at once. Each may have 16 KiB.
const BATCH_ROW_COUNT: usize = 256;
/// Number of batches that are checked at the same time.
const CHECK_COUNT: usize = 4;

/// Saved state whose head was read.
pub(crate) struct Opening {
    rows: SavedRows,
    head: StateHead,
    /// Index from the file that a clean stop has left.
    copy: Option<Versions>,
    loading: Loading,
    pinned: Pinned,
}

impl Opening {
    pub(crate) fn begin(disk: &Disk, config: &EngineConfig, index_size_max: usize) -> io::Result<Self> {
        let tree = Tree::open(&disk.store)?;
        let item = tree.get(&[CLASS_HEAD])?;
        let head = match (&item, tree.stored(&[], &[u8::MAX], 1)?.first()) {
            (Some(item), _) => decode_head(item)?,
            (None, Some((key, _))) => return Err(damaged(key, "there is no state head")),
            (None, None) => StateHead::default(),
        };
        // The store may save what the last process wrote before this one writes anything. It would copy all
        // values into its database then.
        tree.allow_formats(head.level());
        let copy = item.filter(|_| head.timeline.is_some() && !config.verify).and_then(|item| {
            let copy = Versions::read_copy(&*disk.files, &item, config.values_size_max(), index_size_max);
            if let Some(error) = copy.as_ref().err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
                tracing::warn!(%error, "all keys are read instead");
            }
            copy.ok()?
        });
        let end = if copy.is_some() { CLASS_HEAD } else { CLASS_VERSION_VALUE };
        Ok(Self {
            rows: SavedRows { tree: Arc::new(tree), lost: Arc::default(), end },
            loading: Loading::new(&head, config, index_size_max),
            pinned: Pinned::new(Arc::clone(&disk.files), config),
            head,
            copy,
        })
    }

    /// Does without the versions that the node has given up. The commands for stopped nodes report them as damage instead.
    pub(crate) fn with_saved_stand_ins(self) -> io::Result<Self> {
        let lost = LostHistory::load(&self.rows.tree)?;
        Ok(self.with_stand_ins(lost))
    }

    /// Takes these stand-ins in the place of their versions.
    pub(crate) fn with_stand_ins(mut self, lost: LostHistory) -> Self {
        self.rows.lost = Arc::new(lost);
        self
    }

    /// Reads the rows on this thread.
    pub(crate) fn read(mut self) -> io::Result<(Replica, Sessions)> {
        let mut next = Some(Bytes::from_static(FIRST_KEY));
        while let Some(from) = next {
            let batch = self.rows.read(&from)?;
            next = batch.next;
            self.add(self.rows.check(batch.items)?)?;
        }
        self.finish()
    }

    /// Reads the rows on several threads.
    pub(crate) async fn read_on_threads(mut self, runtime: &Runtime) -> io::Result<(Replica, Sessions)> {
        let threads = &ThreadPool::new(runtime.clone(), "state reader", CHECK_COUNT + 1);
        let rows = &self.rows.clone();
        let batches = stream::try_unfold(Some(Bytes::from_static(FIRST_KEY)), |next| async move {
            let Some(from) = next else { return Ok(None) };
            let rows = rows.clone();
            let Batch { items, next } = threads.run(move || rows.read(&from)).await?;
            Ok::<_, io::Error>(Some((items, next)))
        });
        let checks = batches.map_ok(|items| {
            let rows = rows.clone();
            threads.run(move || rows.check(items))
        });
        // Boxed because the compiler cannot show otherwise that the start of a node is `Send`.
        let mut checked = checks.try_buffered(CHECK_COUNT).boxed();
        let mut added = Ok(());
        // Also after an error: a thread that still reads would keep the folder locked, which may be set aside next.
        while let Some(rows) = checked.next().await {
            added = added.and_then(|()| self.add(rows?));
        }
        added?;
        self.finish()
    }

    fn add(&mut self, rows: Vec<CheckedRow>) -> io::Result<()> {
        for row in rows {
            match row {
                CheckedRow::Intact { key, row, value, hash } => self.loading.add(&key, &row, &value, hash)?,
                CheckedRow::Lost { name, stand_in: StandIn { kept, clock_ms, place, .. } } => {
                    let saved = Saved { key: &name, kept, value: &[], clock_ms, place, bulk: None };
                    self.loading.versions.add_decoded(saved);
                }
            }
        }
        Ok(())
    }

    fn finish(self) -> io::Result<(Replica, Sessions)> {
        let Self { rows, head, copy, loading: Loading { sessions, versions }, pinned } = self;
        let versions = copy.map_or_else(|| versions.finish(), Ok)?;
        let mut replica = Replica::new(rows.tree.saved(), versions, pinned, head, &sessions)?;
        replica.lost = Arc::unwrap_or_clone(rows.lost);
        replica.lost.retain_indexed(&replica.versions);
        if let Some(notes) = Notes::load(&replica.tree)? {
            replica.notes = notes;
        }
        Ok((replica, sessions))
    }
}

/// Key from which on rows are needed.
const FIRST_KEY: &[u8] = &[CLASS_SESSION];

/// Rows up to the class `end`.
#[derive(Clone)]
struct SavedRows {
    tree: Arc<Tree>,
    lost: Arc<LostHistory>,
    end: u8,
}

/// Items as the store has them, by their keys.
struct Batch {
    items: Vec<(Bytes, Bytes)>,
    /// Key at which the next batch begins, unless this is the last one.
    next: Option<Bytes>,
}

enum CheckedRow {
    Intact { key: Bytes, row: Row, value: Bytes, hash: u128 },
    Lost { name: Bytes, stand_in: StandIn },
}

impl SavedRows {
    fn read(&self, from: &[u8]) -> io::Result<Batch> {
        let items = self.tree.stored(from, &[self.end], BATCH_ROW_COUNT)?;
        let next = items.get(BATCH_ROW_COUNT - 1).map(|(key, _)| successor(key));
        Ok(Batch { items, next })
    }

    fn check(&self, items: Vec<(Bytes, Bytes)>) -> io::Result<Vec<CheckedRow>> {
        let check = |(key, item): (Bytes, Bytes)| {
            if let Some((revision, name)) = version_of_row(&key)
                && let Some(&stand_in) = self.lost.get(name, revision)
            {
                return Ok(CheckedRow::Lost { name: key.slice_ref(name), stand_in });
            }
            let (row, value) = self.tree.decode(&key, item)?;
            Ok(CheckedRow::Intact { hash: row.hash(&key), key, row, value })
        };
        items.into_iter().filter(|(key, _)| !key.starts_with(&[CLASS_HEAD])).map(check).collect()
    }
}
