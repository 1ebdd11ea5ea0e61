//! Session table: ensures that every write is applied at most once, and that its outcome can be determined
//! later.
//!
//! It is deterministic and has no I/O: all nodes that apply the same commands have the same table. The rules
//! are in docs/reference/guarantees.md. The table lists the rows that a save must write ([`Sessions::unsaved_rows`]),
//! and is loaded from rows ([`Sessions::load_row`]).
//!
//! A session consists of one row, plus one row per record, so a save writes only the changes. Most records
//! are created and removed between two saves and never become rows. Keys and values, with big-endian numbers:
//! ```text
//! session  key: id u64                  value: nonce u128 | floor u64 | last use u64 (log time, ms)
//! record   key: id u64 | sequence u64   value: verdict u8 (0 applied, 1 rolled back) | revision u64 | detail
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Range;

use bytes::{Buf, Bytes};
use raft_types::Numbering;
use smallvec::SmallVec;

use crate::command::{EXPIRE_ROWS_MAX, Record, Reply, Verdict};
use crate::plant;
use crate::state::hash::hash_all;
use crate::state::levels::STAMPS_LEVEL;

pub(crate) mod lifetime;
mod outcome;
mod rollback;

pub(crate) use self::outcome::Admission;

/// Ids that are drawn at format level 8. They are above all log indexes, and still exact in every JSON parser.
const PLAIN_SESSIONS: Range<u64> = 1 << 52..1 << 53;

/// Memory in bytes that a session is charged, and each of its records with a usual detail.
pub(crate) const SESSION_MEMORY: usize = 464;
pub(crate) const RECORD_MEMORY: usize = 192;

/// All open sessions.
///
/// `by_nonce` and `by_use` have one entry for each session in `table`, and `record_count` is the number of
/// all records in it. `Sessions::check` states it.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    table: BTreeMap<u64, Session>,
    by_nonce: BTreeMap<u128, u64>,
    /// (last use, id) of every session. The first one is the next to expire.
    by_use: BTreeSet<(u64, u64)>,
    record_count: usize,
    /// Sessions that were used since the last save. Some are gone again.
    changed: BTreeSet<u64>,
    /// Rows that were removed since the last save, except for records that were never saved.
    removed: Vec<RowName>,
    /// Sum of the hashes of all rows, modulo 2^128.
    hash: u128,
}

#[derive(Debug, PartialEq, Eq)]
struct Session {
    nonce: u128,
    /// The client has received all answers with a sequence below this one. Never decreases.
    floor: u64,
    /// Log time of the session's last command in milliseconds.
    last_use_ms: u64,
    /// Part of the state hash for the row of this session. Nearly every write replaces it.
    hash: u128,
    /// Records by sequence, all at or above the floor. Boxed, because most sessions have one, and a map has eleven slots.
    records: BTreeMap<u64, Box<HashedRecord>>,
}

/// Record with its part of the state hash, which its removal subtracts again.
#[derive(Debug, PartialEq, Eq)]
struct HashedRecord {
    record: Record,
    hash: u128,
    /// If this is unset, its session is among the changed ones.
    is_saved: bool,
}

/// Identification of a row: a session, or one of its records.
#[derive(Clone, Copy, Debug)]
struct RowName {
    session: u64,
    sequence: Option<u64>,
}

/// Last use of a session, from which its end is determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionUse {
    pub(crate) session: u64,
    /// Nonce with which the session was opened.
    pub(crate) nonce: u128,
    /// Log time of its last command in milliseconds.
    pub(crate) last_use_ms: u64,
    /// Number of answers that the client has not acknowledged.
    pub(crate) records: usize,
}

impl Sessions {
    /// Returns an unused id for the session that the entry at `index` opens.
    ///
    /// The index alone is not enough: after all disks were rolled back, it is given to another entry, and a client of
    /// the lost session would get the outcomes of another client's writes.
    pub(crate) fn draw_id(&self, index: u64, nonce: u128, level: u8) -> u64 {
        let ids = if level >= STAMPS_LEVEL { Numbering::STAMPED_SESSIONS } else { PLAIN_SESSIONS };
        let drawn = hash_all([&index.to_be_bytes(), &nonce.to_be_bytes()]) as u64;
        let mut id = ids.start + drawn % (ids.end - ids.start);
        while self.table.contains_key(&id) {
            id += 1;
        }
        id
    }

    /// Opens a session with this id, or returns the one that `nonce` opened before.
    /// Refuses if the table already has `sessions_max` sessions.
    pub(crate) fn open(&mut self, id: u64, nonce: u128, time_ms: u64, sessions_max: usize) -> Reply {
        if let Some(&session) = self.by_nonce.get(&nonce) {
            self.touch(session, 0, time_ms);
            return Reply::Opened { session };
        }
        if self.table.len() >= sessions_max {
            return Reply::SessionsFull;
        }
        self.insert(id, Session::new(id, nonce, 0, time_ms));
        self.changed.insert(id);
        Reply::Opened { session: id }
    }

    /// Removes a session with its records.
    pub(crate) fn close(&mut self, session: u64) -> Reply {
        if self.remove(session) == 0 { Reply::SessionExpired } else { Reply::Closed }
    }

    /// Removes the sessions whose last use was at least `lifetime_ms` before `time_ms`, starting with the one
    /// unused for the longest time. Removes about [`EXPIRE_ROWS_MAX`] rows at most.
    pub(crate) fn expire(&mut self, lifetime_ms: u64, time_ms: u64) -> Reply {
        let (mut count, mut rows) = (0, 0);
        while let Some(&(last_use_ms, session)) = self.by_use.first() {
            if last_use_ms.saturating_add(lifetime_ms) > time_ms || rows >= EXPIRE_ROWS_MAX {
                break;
            }
            rows += self.remove(session);
            count += 1;
        }
        Reply::Expired { count }
    }

    /// Returns whether the outcome of a write is recorded.
    pub(crate) fn has_record(&self, session: u64, sequence: u64) -> bool {
        self.table.get(&session).is_some_and(|session| session.records.contains_key(&sequence))
    }

    /// Returns the number of sessions.
    pub(crate) fn session_count(&self) -> usize {
        self.table.len()
    }

    /// Returns the number of records in all sessions.
    pub(crate) fn record_count(&self) -> usize {
        self.record_count
    }

    /// Returns the last use of the session that has been unused for the longest time, in milliseconds of log
    /// time.
    pub(crate) fn oldest_use_ms(&self) -> Option<u64> {
        self.by_use.first().map(|&(last_use_ms, _)| last_use_ms)
    }

    /// Returns the first of `nonces` with which a session in this table was opened.
    pub(crate) fn find_opener(&self, nonces: impl IntoIterator<Item = u128>) -> Option<u128> {
        nonces.into_iter().find(|nonce| self.by_nonce.contains_key(nonce))
    }

    /// Returns all sessions, starting with the one unused for the longest time.
    pub(crate) fn by_use(&self) -> impl Iterator<Item = SessionUse> {
        self.by_use.iter().filter_map(|(_, session)| self.find(*session))
    }

    /// Returns all sessions in the order of their ids. Faster than [`Sessions::by_use`].
    pub(crate) fn by_id(&self) -> impl Iterator<Item = SessionUse> {
        self.table.iter().map(|(&id, session)| session.to_use(id))
    }

    pub(crate) fn find(&self, session: u64) -> Option<SessionUse> {
        self.table.get(&session).map(|found| found.to_use(session))
    }

    /// Returns the keys of the rows that have changed since the last save, each with the new value, or `None`
    /// if the row is removed. They stay unsaved until [`Sessions::set_saved`] is called.
    pub(crate) fn unsaved_rows(&self) -> Vec<(Bytes, Option<Bytes>)> {
        // A row that was removed and set again has its new value last.
        let mut rows: Vec<_> = self.removed.iter().map(|name| (name.key(), None)).collect();
        for &session in &self.changed {
            let Some(found) = self.table.get(&session) else { continue };
            rows.push((RowName { session, sequence: None }.key(), Some(found.to_row())));
            for (&sequence, unsaved) in found.records.iter().filter(|(_, record)| !record.is_saved) {
                rows.push((
                    RowName { session, sequence: Some(sequence) }.key(),
                    Some(record_to_row(&unsaved.record)),
                ));
            }
        }
        rows
    }

    /// Records that the unsaved rows were saved.
    pub(crate) fn set_saved(&mut self) {
        self.check();
        for id in mem::take(&mut self.changed) {
            let Some(session) = self.table.get_mut(&id) else { continue };
            for record in session.records.values_mut() {
                record.is_saved = true;
            }
        }
        self.removed.clear();
    }

    /// Checks that the orders and the count are those of the table.
    fn check(&self) {
        debug_assert_eq!([self.by_use.len(), self.by_nonce.len()], [self.table.len(); 2]);
        debug_assert_eq!(self.record_count, self.table.values().map(|it| it.records.len()).sum::<usize>());
    }

    /// Returns the sum of the hashes of all rows, modulo 2^128.
    pub(crate) fn hash(&self) -> u128 {
        self.hash
    }

    /// Adds a row that was saved. Rows must be added in the order of their keys. Returns an error that
    /// describes an invalid row.
    pub(crate) fn load_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), &'static str> {
        let name = RowName::from_key(key).ok_or("a session key is 8 or 16 bytes long")?;
        let Some(sequence) = name.sequence else {
            let session = Session::from_row(name.session, value).ok_or("a session row is 32 bytes long")?;
            self.insert(name.session, session);
            return Ok(());
        };
        let record = record_from_row(value).ok_or("a record begins with 0 or 1 and a revision")?;
        let hash = record_hash(&record, name.session, sequence);
        self.hash = self.hash.wrapping_add(hash);
        let session = self.table.get_mut(&name.session).ok_or("a record stands behind its session")?;
        if record.verdict == Verdict::RolledBack && plant::SNAPSHOT_WITHOUT_TOMBSTONES.is_planted() {
            return Ok(());
        }
        session.records.insert(sequence, Box::new(HashedRecord { record, hash, is_saved: true }));
        self.record_count += 1;
        Ok(())
    }

    /// Updates the last use and the floor of a session, and returns it. Each of its commands starts here.
    fn touch(&mut self, session: u64, floor: u64, time_ms: u64) -> Option<&Session> {
        let found = self.table.get_mut(&session)?;
        self.changed.insert(session);
        // Writes that are sent together mostly have the same floor and time.
        if time_ms > found.last_use_ms || floor > found.floor {
            let before = found.hash;
            if time_ms > found.last_use_ms {
                self.by_use.remove(&(found.last_use_ms, session));
                self.by_use.insert((time_ms, session));
            }
            (found.last_use_ms, found.floor) = (found.last_use_ms.max(time_ms), found.floor.max(floor));
            found.rehash(session);
            self.hash = self.hash.wrapping_sub(before).wrapping_add(found.hash);

            let mut passed = SmallVec::<_, 2>::new();
            while let Some(oldest) = found.records.first_entry().filter(|oldest| *oldest.key() < floor) {
                passed.push(oldest.remove_entry());
            }
            self.forget(session, passed);
        }
        self.table.get(&session)
    }

    /// Counts records of a session as removed.
    fn forget(&mut self, session: u64, records: impl IntoIterator<Item = (u64, Box<HashedRecord>)>) {
        for (sequence, record) in records {
            let HashedRecord { hash, is_saved, .. } = *record;
            self.record_count -= 1;
            self.hash = self.hash.wrapping_sub(hash);
            if is_saved {
                self.removed.push(RowName { session, sequence: Some(sequence) });
            }
        }
    }

    fn insert(&mut self, id: u64, session: Session) {
        self.hash = self.hash.wrapping_add(session.hash);
        self.by_nonce.insert(session.nonce, id);
        self.by_use.insert((session.last_use_ms, id));
        self.table.insert(id, session);
    }

    /// Removes a session. Returns the number of removed rows.
    fn remove(&mut self, session: u64) -> usize {
        let Some(removed) = self.table.remove(&session) else { return 0 };
        self.by_nonce.remove(&removed.nonce);
        self.by_use.remove(&(removed.last_use_ms, session));
        self.removed.push(RowName { session, sequence: None });
        self.hash = self.hash.wrapping_sub(removed.hash);
        let count = 1 + removed.records.len();
        self.forget(session, removed.records);
        count
    }
}

impl Session {
    fn new(id: u64, nonce: u128, floor: u64, last_use_ms: u64) -> Self {
        let mut session = Self { nonce, floor, last_use_ms, hash: 0, records: BTreeMap::new() };
        session.rehash(id);
        session
    }

    fn to_use(&self, session: u64) -> SessionUse {
        let Self { nonce, last_use_ms, ref records, .. } = *self;
        SessionUse { session, nonce, last_use_ms, records: records.len() }
    }

    /// Brings the hash up to date.
    fn rehash(&mut self, id: u64) {
        let id = id.to_be_bytes();
        let times = [self.floor, self.last_use_ms].map(u64::to_be_bytes);
        // No hashed record ends with this byte.
        self.hash = hash_all([&id, &self.nonce.to_be_bytes(), times.as_flattened(), &[2]]);
    }

    fn to_row(&self) -> Bytes {
        [&self.nonce.to_be_bytes()[..], &self.floor.to_be_bytes(), &self.last_use_ms.to_be_bytes()]
            .concat()
            .into()
    }

    fn from_row(id: u64, mut row: &[u8]) -> Option<Self> {
        let (nonce, floor, last_use_ms) =
            (row.len() == 32).then(|| (row.get_u128(), row.get_u64(), row.get_u64()))?;
        Some(Self::new(id, nonce, floor, last_use_ms))
    }
}

impl RowName {
    fn key(self) -> Bytes {
        [self.session].into_iter().chain(self.sequence).flat_map(u64::to_be_bytes).collect()
    }

    fn from_key(mut key: &[u8]) -> Option<Self> {
        matches!(key.len(), 8 | 16).then(|| Self { session: key.get_u64(), sequence: key.try_get_u64().ok() })
    }
}

/// Returns the part of the state hash for the row of a record.
fn record_hash(record: &Record, session: u64, sequence: u64) -> u128 {
    let numbers = [session, sequence, record.revision].map(u64::to_be_bytes);
    let verdict = [u8::from(record.verdict == Verdict::Applied)];
    hash_all([numbers.as_flattened(), &record.detail, &verdict])
}

fn record_to_row(record: &Record) -> Bytes {
    let verdict = [u8::from(record.verdict == Verdict::RolledBack)];
    [&verdict[..], &record.revision.to_be_bytes(), &record.detail].concat().into()
}

fn record_from_row(mut row: &[u8]) -> Option<Record> {
    let verdict = *[Verdict::Applied, Verdict::RolledBack].get(usize::from(row.try_get_u8().ok()?))?;
    Some(Record { verdict, revision: row.try_get_u64().ok()?, detail: Bytes::copy_from_slice(row) })
}

#[cfg(test)]
mod tests;
