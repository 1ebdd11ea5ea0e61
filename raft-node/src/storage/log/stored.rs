//! Log entries on the disk, as the scrubber and the repair see them. All methods may wait for the disk.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::alias::{EntryOf, VoteOf};

use super::record::{self, decode_meta, encode_meta};
use super::{LogStore, count};
use crate::disk::{Disk, LOG_PIECES_TREE, LOG_TREE, Store, log_piece_key};
use crate::state::damage::{Scanned, Suspect};
use crate::types::{LogId, TypeConfig};

/// Maximum number of entries in one step, and their size in bytes at which it ends.
const STEP_ENTRIES: usize = 128;
const STEP_SIZE: usize = 1 << 20;

/// Log on one disk. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StoredLog {
    store: Arc<dyn Store>,
    /// `None` if the log is not open, so that nothing else changes it.
    open: Option<LogStore>,
}

/// Entry that cannot be read.
#[derive(Clone)]
pub(crate) struct DamagedEntry {
    pub(crate) index: u64,
    /// Its item, which is intact if the damage is in a piece.
    pub(crate) item: Bytes,
    /// The same entry, if it is still in memory.
    pub(crate) cached: Option<EntryOf<TypeConfig>>,
}

impl StoredLog {
    pub(crate) fn of(log: &LogStore) -> Self {
        Self { store: Arc::clone(&log.shared.disk.store), open: Some(log.clone()) }
    }

    /// Returns a log that is not open.
    pub(crate) fn on(disk: &Disk) -> Self {
        Self { store: Arc::clone(&disk.store), open: None }
    }

    /// Checks the records beside the entries, which no other member has.
    pub(crate) fn check_records(&self) -> io::Result<()> {
        decode_meta::<VoteOf<TypeConfig>>(&*self.store, record::VOTE)?;
        decode_meta::<Option<LogId>>(&*self.store, record::COMMITTED).map(drop)
    }

    /// Removes these records. Only a log that never takes part in its cluster again can do without them.
    pub(crate) fn remove_records(&self) -> io::Result<()> {
        self.store.remove(record::META, record::VOTE.as_bytes())?;
        self.store.remove(record::META, record::COMMITTED.as_bytes())
    }

    /// Returns the item of an entry or of one of its pieces, without checking it.
    pub(crate) fn item(&self, index: u64, piece: Option<u32>) -> io::Result<Option<Bytes>> {
        match piece {
            Some(piece) => self.store.get(LOG_PIECES_TREE, &log_piece_key(index, piece)),
            None => self.store.get(LOG_TREE, &index.to_be_bytes()),
        }
    }

    /// Reads some entries from the index `from` on. Holds no lock meanwhile.
    pub(crate) fn scan(&self, from: u64) -> io::Result<Scanned<u64>> {
        let first = from.max(count(decode_meta(&*self.store, record::PURGED)?));
        let mut scanned = Scanned { suspects: Vec::new(), next: None };
        let mut size = 0;
        for (key, item) in self.store.range(LOG_TREE, &first.to_be_bytes(), None, STEP_ENTRIES)? {
            let index = record::index_of(&key)?;
            scanned.next = Some(index + 1);
            match record::decode(&*self.store, index, &item) {
                Ok((_, payload_size)) => size += payload_size,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    scanned.suspects.push(Suspect::Entry(index))
                }
                Err(error) => return Err(error),
            }
            if size >= STEP_SIZE {
                break;
            }
        }
        Ok(scanned)
    }

    /// Returns the damage of an entry, or `None` if it is intact or gone.
    pub(crate) fn examine(&self, index: u64) -> io::Result<Option<DamagedEntry>> {
        let log = self.open.as_ref().map(LogStore::log);
        let Some(item) = self.item(index, None)? else {
            let is_needed = log.is_some_and(|log| (count(log.purged)..count(log.last)).contains(&index));
            return if is_needed { Err(record::damaged(index, "it is missing")) } else { Ok(None) };
        };
        match record::decode(&*self.store, index, &item) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let mut tail = log.iter().flat_map(|log| &log.tail).map(|(entry, _)| entry);
                Ok(Some(DamagedEntry {
                    index,
                    item,
                    cached: tail.find(|it| it.log_id.index == index).cloned(),
                }))
            }
            decoded => decoded.map(|_| None),
        }
    }

    /// Writes an entry again. Returns false if it was removed or replaced since it was examined.
    pub(crate) fn restore(&self, damaged: &DamagedEntry, mut entry: EntryOf<TypeConfig>) -> io::Result<bool> {
        let _unchanged = self.open.as_ref().map(LogStore::log);
        if self.item(damaged.index, None)?.as_ref() != Some(&damaged.item) {
            return Ok(false);
        }
        record::write(&*self.store, &mut entry)?;
        Ok(true)
    }

    /// Removes the entries up to `saved`, whose effects the state on the disk has.
    pub(crate) fn purge(&self, saved: LogId) -> io::Result<()> {
        assert!(self.open.is_none(), "openraft purges an open log");
        encode_meta(&*self.store, record::PURGED, &saved)?;
        record::remove_below(&*self.store, saved.index + 1)
    }
}
