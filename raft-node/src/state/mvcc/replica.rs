//! State of one node besides its sessions. Rounds change it in place, and readers see it between them.

mod loading;
pub(super) mod opening;
pub(super) mod state_lock;

use std::io;
use std::mem;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use self::loading::Loading;
use super::lost_history::LostHistory;
use super::pinned::Pinned;
use super::pinned::pins::{Pin, PinError};
use super::rows::notes::Notes;
use super::rows::row::{
    CLASS_HEAD, CLASS_SESSION, CLASS_VERSION, CLASS_VERSION_VALUE, CLASSES_END, Origin, Row, damaged,
    encode_head, key_of,
};
use super::rows::tree::{BATCH_ROWS_MAX, Tree};
use super::rows::version_row::{VersionRow, version_key};
use super::versions::Versions;
use super::versions::kept_changes::KeptChanges;
use super::waiting::history::{History, RowChange};
use super::{Applied, EngineConfig, SessionsSummary};
use crate::disk;
use crate::machine::Memo;
use crate::plant;
use crate::snapshot::{ROWS_PER_YIELD, SnapshotReader, SnapshotRow, breathe};
use crate::state::hash;
use crate::state::head::StateHead;
use crate::state::session::Sessions;

/// Rows, their index, and the state head.
pub(crate) struct Replica {
    pub(super) tree: Tree,
    pub(super) versions: Versions,
    /// Versions that have left the history, for the readers of this node only.
    pub(super) pinned: Pinned,
    pub(super) lost: LostHistory,
    /// Content of the row that the head names with `kept_changes`, unless that is damaged.
    pub(super) kept_changes: Option<KeptChanges>,
    pub(super) head: StateHead,
    /// Sum of the hashes of the machine's rows, modulo 2^128.
    pub(super) machine_hash: u128,
    /// Values that are derived from the plain rows.
    pub(super) memo: Memo,
    /// Changes of the plain rows: those of this round, and the earlier ones.
    pub(super) row_changes: Vec<RowChange>,
    pub(super) history: History,
    pub(super) notes: Notes,
    /// `None` if the last revision has left no row. It is no part of the replicated state.
    pub(super) last_write: Option<LastWrite>,
    /// Last result of the machine's `unversioned_digest`, until the next note.
    pub(super) unversioned_digest: OnceLock<u64>,
    /// Watermark and sessions at the end of the last round.
    pub(super) applied: Applied,
    pub(super) sessions: SessionsSummary,
    /// Number of entries since the last save.
    pub(super) unsaved_count: usize,
    /// Size in bytes of the versions that have left the history since it was reset. At first, it is not known
    /// and has its maximum.
    pub(super) removed_size: AtomicU64,
    /// A round has begun and not ended. If that is seen from outside, an entry has failed, and only a part of
    /// its changes may be there.
    pub(super) is_torn: bool,
}

/// Log entry that has made the last revision.
#[derive(Clone, Copy)]
pub(super) struct LastWrite {
    pub(super) index: u64,
    /// Wall clock of its leader in milliseconds since the Unix epoch, or 0.
    pub(super) wall_ms: u64,
}

impl LastWrite {
    /// Finds it among the saved rows. Damage is left to the readers that need the row.
    fn read(tree: &Tree, revision: u64) -> Option<Self> {
        let from = version_key(CLASS_VERSION, revision, &[]);
        let to = version_key(CLASS_VERSION, revision.checked_add(1)?, &[]);
        let (key, item) = tree.stored(&from, &to, 1).ok()?.pop()?;
        let (row, value) = tree.decode_unreported(&key, item).ok()?;
        let (version, _) = VersionRow::decode(&key, &value).ok()?;
        Some(Self { index: row.origin().index, wall_ms: version.wall_ms })
    }
}

/// State of a snapshot.
pub(super) struct Loaded {
    pub(super) replica: Replica,
    pub(super) sessions: Sessions,
    /// Unset if it still needs [`Replica::read_index`].
    pub(super) has_index: bool,
}

impl Replica {
    /// Loads a snapshot into an empty `tree`, and saves it. `progress` counts the bytes read. An index of more than
    /// `index_size_max` bytes is left out.
    pub(super) async fn load(
        mut tree: Tree,
        pinned: Pinned,
        mut reader: SnapshotReader,
        head: StateHead,
        config: &EngineConfig,
        index_size_max: usize,
        progress: &AtomicU64,
    ) -> io::Result<Loaded> {
        let mut unsynced_size = 0;
        let (mut loading, mut sum, mut count) = (Loading::new(&head, config, index_size_max), 0u128, 0u64);
        while let Some(SnapshotRow { key, index, n, value }) = reader.next_row()? {
            let row = Row::of(&key, Origin { index, n }, &value);
            let hash = row.hash(&key);
            sum = sum.wrapping_add(if key[0] == CLASS_SESSION { 0 } else { hash });
            loading.add(&key, &row, &value, hash)?;
            tree.insert(&key, false, row, &value);
            count += 1;
            if count.is_multiple_of(ROWS_PER_YIELD) || tree.unsaved_size >= config.unsaved_size_max {
                tree.write(&[], head.level())?;
                unsynced_size += tree.unsaved_size;
                tree = tree.saved();
                if unsynced_size >= config.unsynced_size_max() {
                    tree.sync().await?;
                    unsynced_size = 0;
                }
                progress.store(reader.offset(), Ordering::Relaxed);
                breathe().await;
            }
        }
        let Loading { mut sessions, versions } = loading;
        if sum.wrapping_add(sessions.hash()) != head.rows_hash {
            return Err(disk::damaged("the snapshot's rows are not those that its head hashed"));
        }
        if plant::SNAPSHOT_WITHOUT_SESSIONS.is_planted() {
            sessions = Sessions::default();
        }
        tree.write(&[(key_of(CLASS_HEAD, &[]), Some(encode_head(&head)?))], head.level())?;
        let versions = versions.finish();
        let has_index = versions.is_ok();
        let replica = Self::new(tree.saved(), versions.unwrap_or_default(), pinned, head, &sessions)?;
        Ok(Loaded { replica, sessions, has_index })
    }

    /// Builds the index from the saved rows.
    pub(super) fn read_index(&mut self, config: &EngineConfig, size_max: usize) -> io::Result<()> {
        let mut loading = Loading::new(&self.head, config, size_max);
        for row in self.tree.rows(&[CLASS_VERSION], &[CLASS_VERSION_VALUE], BATCH_ROWS_MAX) {
            let (key, (row, value)) = row?;
            loading.add(&key, &row, &value, row.hash(&key))?;
        }
        self.versions = loading.versions.finish()?;
        Ok(())
    }

    /// Frees the index of a state that is about to be replaced.
    pub(super) fn drop_index(&mut self) {
        self.versions = Versions::default();
        // If the replacement fails, no reader may take the state for empty. Without a timeline it has no history and only
        // plain rows, and those of a torn state cannot be read.
        self.head.timeline = None;
        self.history = History::new(self.applied.revision);
        self.pinned.give_up();
        self.memo = Memo::default();
        self.is_torn = true;
    }

    pub(super) fn new(
        tree: Tree,
        versions: Versions,
        pinned: Pinned,
        head: StateHead,
        table: &Sessions,
    ) -> io::Result<Self> {
        let mut replica = Self {
            last_write: LastWrite::read(&tree, head.revision()),
            unversioned_digest: OnceLock::new(),
            kept_changes: head.timeline.and_then(|it| it.kept_changes).and_then(|_| KeptChanges::read(&tree)),
            tree,
            versions,
            pinned,
            lost: LostHistory::default(),
            machine_hash: head.rows_hash.wrapping_sub(table.hash()),
            history: History::new(head.revision()),
            notes: Notes::new(head.last_applied.map_or(0, |last| last.index)),
            head,
            memo: Memo::default(),
            row_changes: Vec::new(),
            applied: Applied::default(),
            sessions: SessionsSummary::default(),
            unsaved_count: 0,
            // The last process may have removed any number of rows, and a snapshot replaces all.
            removed_size: AtomicU64::new(u64::MAX),
            is_torn: false,
        };
        replica.end_round(table).map(|()| replica)
    }

    /// Fails if the state is torn. It is neither changed nor saved then.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.is_torn { Err(io::Error::other("an entry could not be applied")) } else { Ok(()) }
    }

    /// Fails if the reader of a pin may need a version that is lost.
    pub(super) fn check_pin(&self, pin: &Pin) -> Result<(), PinError> {
        let oldest = self.lost.readable_from();
        if pin.revision() < oldest { Err(PinError::Lost { oldest }) } else { Ok(()) }
    }

    /// Returns the changes of `revision`, if that is the oldest one and they were kept.
    pub(super) fn kept_changes_of(&self, revision: u64) -> Option<&KeptChanges> {
        let timeline = self.head.timeline.as_ref()?;
        let is_kept = timeline.oldest == revision && timeline.kept_changes == Some(revision);
        self.kept_changes.as_ref().filter(|_| is_kept)
    }

    /// Returns the last revision that the index has completely.
    pub(super) fn readable_revision(&self) -> u64 {
        self.versions.unsettled_revision().map_or(u64::MAX, |next| next - 1).min(self.head.revision())
    }

    /// Computes what readers see of the state as a whole.
    pub(super) fn end_round(&mut self, sessions: &Sessions) -> io::Result<()> {
        self.head.rows_hash = self.machine_hash.wrapping_add(sessions.hash());
        let StateHead { last_applied: log_id, time_ms, session_lifetime_ms: lifetime_ms, .. } = self.head;
        let revision = self.readable_revision();
        self.applied = match self.versions.unsettled_revision() {
            // The last entry counts as applied only when readers see its revision.
            Some(_) => Applied { revision, ..self.applied },
            None => Applied { log_id, revision, time_ms, state_hash: hash::hash(&self.head.to_bytes()?) },
        };
        let expiry_ms = sessions.oldest_use_ms().map(|used_ms| used_ms.saturating_add(lifetime_ms));
        let (sessions, records) = (sessions.session_count(), sessions.record_count());
        self.sessions = SessionsSummary { sessions, records, expiry_ms, lifetime_ms };
        self.history.add(mem::take(&mut self.row_changes), revision);
        self.is_torn = false;
        Ok(())
    }

    /// Sets or removes a row by its key in the tree.
    pub(super) fn set(&mut self, key: &[u8], after: Option<(Origin, &Bytes)>) -> io::Result<()> {
        let before = self.tree.get(key)?.map(|item| Row::decode(key, item)).transpose();
        let before = before.map_err(|error| self.tree.suspect(key, error))?;
        if let Some(row) = &before {
            self.machine_hash = self.machine_hash.wrapping_sub(row.hash(key));
            row.piece_keys().for_each(|piece| self.tree.change(&piece, true, None));
        }
        match after.map(|(origin, value)| (Row::of(key, origin, value), value)) {
            Some((row, value)) => {
                self.machine_hash = self.machine_hash.wrapping_add(row.hash(key));
                self.tree.insert(key, before.is_some(), row, value);
            }
            None => self.tree.change(key, before.is_some(), None),
        }
        Ok(())
    }

    /// Reads all rows and compares them with the hash in the state head. Returns their number, with that of
    /// sessions and records.
    pub(super) fn verify(&self, sessions: &Sessions) -> io::Result<u64> {
        let (mut count, mut sum) = (sessions.session_count() + sessions.record_count(), sessions.hash());
        for item in self.tree.items(&[], &[CLASSES_END], BATCH_ROWS_MAX) {
            let (key, item) = item?;
            if let Some(stand_in) = self.lost.of_row(&key) {
                // A large value has lost only pieces, which are in no hash.
                let hash = if key[0] == CLASS_VERSION {
                    stand_in.kept.hash
                } else {
                    Row::decode(&key, item)?.hash(&key)
                };
                count += 1;
                sum = sum.wrapping_add(hash);
                continue;
            }
            let (row, value) = self.tree.decode(&key, item)?;
            if !row.0.starts_with(&Row::of(&key, row.origin(), &value).0) {
                return Err(damaged(&key, "its value is not the one that it names"));
            }
            if !key.starts_with(&[CLASS_SESSION]) {
                (count, sum) = (count + 1, sum.wrapping_add(row.hash(&key)));
            }
        }
        match sum == self.head.rows_hash {
            true => Ok(count as u64),
            false => Err(disk::damaged("the rows of the state are not those that its head hashed")),
        }
    }
}
