//! Leases: plain rows with their time, their keys, and the order in which they end.
//!
//! ```text
//! 0x02 | lease u64                     | 1, or 2 if it outlives its keys | time to live u64 | end u64 | rows 0x04 u32 |
//! 0x03 | end u64 | lease u64           empty
//! 0x04 | lease u64 | key               empty
//! 0x06                                 | 1 | number of leases u64 | clock u64 |
//!                                      | 2 | number of leases u64 | clock u64 | greatest id of level 1 u64 |
//! 0x06 | 1                             | lease u64 from which on ticks look for bound leases without keys |
//! ```
//! Times are milliseconds of the cluster clock.
//!
//! **Keys.** The tag of a key's version is its lease, and the index finds the keys of a tag. Before format level 7,
//! each of them also has a row `0x04`. Since then, these rows are not changed until their lease ends.
//!
//! **Ids.** The store gives each id once. It is the number of the log entry that granted the lease, and since
//! format level 2 that number in a range of its own ([`GIVEN`]), so that clients can choose all other ids.
//! That is also true after `restore` and `recover`, which keep the rows and continue the numbers above all earlier
//! ones. Since format level 7, a client may choose any id that no lease has now, as in etcd.

use std::io;
use std::ops::{ControlFlow, Range};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft_node::machine::{Moment, RowSet, RowsRead, VersionedRows, VersionsRead};
use serde::{Deserialize, Serialize};

use super::{CHANGED_KEYS_MAX, CLASS_ATTACHED, CLASS_END, CLASS_LEASE, CLASS_LEASES, FORMAT, note, row_key};
use crate::levels::{LEVEL_BULK, LEVEL_EXPIRY_WRITER, LEVEL_LARGE, LEVEL_TXN_OPTIONS};
use crate::plant;
use crate::record::Record;

/// Lease of a source. Part of the log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceLease {
    /// Id; a negative one of etcd has the same bits.
    #[serde(rename = "i")]
    pub id: u64,
    /// Time to live with which it was granted.
    #[serde(rename = "t")]
    pub ttl_ms: u64,
    /// It does not end with its last key, whatever its id. That is true of all leases of etcd.
    #[serde(rename = "o")]
    pub outlives_keys: bool,
}

/// Writer of the removals at the expiry of a lease. It is not UTF-8, so no user has this name.
pub const EXPIRY_WRITER: &[u8] = b"\xff";

/// Row of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Time to live in milliseconds.
    pub ttl_ms: u64,
    /// Time of the cluster clock at which the lease ends if it is not renewed.
    pub(crate) end_ms: u64,
    /// Number of its rows `0x04`. Before format level 7, that is [`key_count`].
    pub(super) listed: u32,
    /// It does not end with its last key, although its id is in [`BOUND`]. Since format level 7.
    outlives_keys: bool,
}

impl Lease {
    /// Returns the time at which the lease ends in a cluster that was restored at `restored_ms`; 0 if it was
    /// not. Every lease has its full time again then, but its row is changed only when the old time is over.
    pub fn end_since_ms(&self, restored_ms: u64) -> u64 {
        if restored_ms == 0 { self.end_ms } else { self.end_ms.max(restored_ms.saturating_add(self.ttl_ms)) }
    }

    /// Returns what a standby keeps of the lease with this id.
    pub fn for_standby(&self, id: u64) -> SourceLease {
        SourceLease { id, ttl_ms: self.ttl_ms, outlives_keys: self.outlives_keys }
    }

    /// Returns what a backup keeps of the lease with this id.
    pub(super) fn record(&self, id: u64) -> Record {
        Record::Lease { id, ttl_ms: self.ttl_ms, outlives_keys: self.outlives_keys }
    }

    fn encode(self) -> Bytes {
        let mut row = BytesMut::with_capacity(21);
        row.put_u8(if self.outlives_keys { FORMAT_OUTLIVING } else { FORMAT });
        row.put_u64(self.ttl_ms);
        row.put_u64(self.end_ms);
        row.put_u32(self.listed);
        row.freeze()
    }

    pub(super) fn decode(mut row: Bytes) -> io::Result<Self> {
        if row.len() != 21 || !matches!(row[0], FORMAT | FORMAT_OUTLIVING) {
            return Err(damaged("the row of a lease has an unknown format"));
        }
        let outlives_keys = row.get_u8() == FORMAT_OUTLIVING;
        Ok(Self { ttl_ms: row.get_u64(), end_ms: row.get_u64(), listed: row.get_u32(), outlives_keys })
    }
}

/// Row about all leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Summary {
    /// Number of leases.
    count: u64,
    /// Time at which ticks have ended everything that was due. Searches begin here: the store steps over each
    /// removed row, and every lease that ended or was renewed has left one.
    checked_ms: u64,
    /// Greatest id that the store may have given at format level 1, once a lease was granted at a later one.
    given_max: Option<u64>,
}

impl Summary {
    fn read(rows: &(impl RowsRead + ?Sized)) -> io::Result<Self> {
        let Some(mut row) = rows.get(&[CLASS_LEASES])? else { return Ok(Self::default()) };
        let has_given = match (row.len(), row.first()) {
            (17, Some(&FORMAT)) => false,
            (25, Some(&FORMAT_GIVEN)) => true,
            _ => return Err(damaged("the row about all leases has an unknown format")),
        };
        row.advance(1);
        let (count, checked_ms) = (row.get_u64(), row.get_u64());
        Ok(Self { count, checked_ms, given_max: has_given.then(|| row.get_u64()) })
    }

    fn write(self, rows: &mut dyn VersionedRows) -> io::Result<()> {
        let mut row = BytesMut::with_capacity(25);
        row.put_u8(if self.given_max.is_none() { FORMAT } else { FORMAT_GIVEN });
        row.put_u64(self.count);
        row.put_u64(self.checked_ms);
        self.given_max.into_iter().for_each(|given_max| row.put_u64(given_max));
        rows.put(&[CLASS_LEASES], row.freeze())
    }
}

/// Returns the number of leases.
pub fn count(rows: &dyn VersionsRead) -> io::Result<u64> {
    Ok(Summary::read(rows)?.count)
}

/// Returns a lease, if it has not ended.
///
/// # Errors
/// Fails if the disk fails or the row is damaged.
pub fn find(rows: &(impl RowsRead + ?Sized), lease: u64) -> io::Result<Option<Lease>> {
    rows.get(&numbered(CLASS_LEASE, &[lease]))?.map(Lease::decode).transpose()
}

/// Returns up to `limit` leases from the id `from` on.
///
/// # Errors
/// As [`find`].
pub fn list(rows: &dyn VersionsRead, from: u64, limit: usize) -> io::Result<Vec<(u64, Lease)>> {
    let found = rows.range(&numbered(CLASS_LEASE, &[from]), Some(&[CLASS_LEASE + 1]), limit)?;
    found.into_iter().map(|(key, row)| Ok((number(&key, 1)?, Lease::decode(row)?))).collect()
}

/// Returns the rows of the keys of a lease, from the key `from` on.
pub(super) fn key_set(lease: u64, from: &[u8]) -> RowSet {
    RowSet { from: row_key(from), to: None, tag: Some(lease) }
}

/// Returns the number of keys of a lease.
pub fn key_count(rows: &dyn VersionsRead, lease: u64) -> u64 {
    rows.count_in(&key_set(lease, b""))
}

/// Calls `each` with the keys of a lease from `from` on, ascending, until it breaks.
pub fn each_key(
    rows: &dyn VersionsRead,
    lease: u64,
    from: &[u8],
    mut each: impl FnMut(&[u8]) -> ControlFlow<()>,
) {
    rows.each_key_in(&key_set(lease, from), &mut |row_key| each(&row_key[1..]));
}

/// Returns the first key of a lease from `from` on.
pub(super) fn first_key(rows: &dyn VersionsRead, lease: u64, from: &[u8]) -> Option<Bytes> {
    let mut first = None;
    each_key(rows, lease, from, |key| {
        first = Some(Bytes::copy_from_slice(key));
        ControlFlow::Break(())
    });
    first
}

/// Returns the keys that have a row `0x04` of a lease.
pub(super) fn listed_keys(rows: &(impl RowsRead + ?Sized), lease: u64) -> io::Result<Vec<Bytes>> {
    let from = numbered(CLASS_ATTACHED, &[lease]);
    let to = lease
        .checked_add(1)
        .map_or_else(|| vec![CLASS_ATTACHED + 1], |next| numbered(CLASS_ATTACHED, &[next]));
    let mut keys = Vec::new();
    rows.scan(&from, Some(&to), &mut |key, _| {
        keys.push(key.slice(9..));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(keys)
}

/// Returns the id that the store gives to a lease of this entry.
pub(super) fn given_id(moment: &Moment) -> u64 {
    if moment.level < LEVEL_TXN_OPTIONS { moment.entry } else { GIVEN.start.saturating_add(moment.entry) }
}

/// Returns [`given_id`], or another id that belongs to this entry alone if a client has chosen that one.
pub(super) fn free_given_id(rows: &dyn VersionedRows, moment: &Moment) -> io::Result<u64> {
    let mut lease = given_id(moment);
    while moment.level >= LEVEL_BULK && find(rows, lease)?.is_some() {
        lease = lease.wrapping_add(GIVEN_STEP);
    }
    Ok(lease)
}

/// Returns whether a client may choose an id: no lease has it, and, before format level 7, the store never gives it.
pub(super) fn is_free(rows: &dyn VersionedRows, moment: &Moment, lease: u64) -> io::Result<bool> {
    if moment.level >= LEVEL_BULK {
        return Ok(lease != 0 && find(rows, lease)?.is_none());
    }
    Ok(lease > given_max(rows, moment)? && can_be_chosen(lease) && find(rows, lease)?.is_none())
}

/// Returns whether the store gives this id to no lease, and clients of etcd can name it.
pub(super) fn can_be_chosen(lease: u64) -> bool {
    (1..=ID_MAX).contains(&lease) && !GIVEN.contains(&lease)
}

/// Returns the greatest id that the store may have given at format level 1.
fn given_max(rows: &dyn VersionedRows, moment: &Moment) -> io::Result<u64> {
    match rows.get(&[CLASS_LEASES])? {
        None => Ok(0),
        Some(_) => Ok(Summary::read(rows)?.given_max.unwrap_or(moment.entry)),
    }
}

/// Grants a lease with an id that is free. Returns the id.
pub(super) fn grant(
    rows: &mut dyn VersionedRows,
    moment: &Moment,
    lease: u64,
    ttl_ms: u64,
) -> io::Result<u64> {
    let end_ms = moment.clock_ms.saturating_add(ttl_ms);
    let granted = Lease { ttl_ms, end_ms, listed: 0, outlives_keys: false };
    set_end(rows, lease, None, granted)?;
    note(rows, &granted.record(lease));
    let given_max = if moment.level < LEVEL_TXN_OPTIONS { None } else { Some(given_max(rows, moment)?) };
    let Summary { count, checked_ms, .. } = Summary::read(rows)?;
    // Without leases, ticks check nothing.
    let checked_ms = if count == 0 { moment.clock_ms } else { checked_ms };
    Summary { count: count + 1, checked_ms, given_max }.write(rows)?;
    Ok(lease)
}

/// Makes a lease as the source of this cluster has it.
pub(super) fn copy(rows: &mut dyn VersionedRows, moment: &Moment, wanted: SourceLease) -> io::Result<()> {
    let SourceLease { id, ttl_ms, outlives_keys } = wanted;
    if find(rows, id)?.is_none() {
        grant(rows, moment, id, ttl_ms)?;
    }
    let Some(found) = find(rows, id)?.filter(|found| found.for_standby(id) != wanted) else { return Ok(()) };
    let corrected = Lease { ttl_ms, end_ms: moment.clock_ms.saturating_add(ttl_ms), outlives_keys, ..found };
    // A restore takes the time to live only from the first record of a lease.
    note(rows, &Record::LeaseEnded(id));
    note(rows, &corrected.record(id));
    set_end(rows, id, Some(found.end_ms), corrected)
}

/// Ends a lease that has no keys. That takes no revision.
pub(super) fn end_if_empty(rows: &mut dyn VersionedRows, lease: u64) -> io::Result<()> {
    if first_key(rows, lease, b"").is_none() { end(rows, lease).map(drop) } else { Ok(()) }
}

/// Gives a lease its full time from now on. Returns whether it exists.
pub(super) fn renew(rows: &mut dyn VersionedRows, moment: &Moment, lease: u64) -> io::Result<bool> {
    let Some(found) = find(rows, lease)? else { return Ok(false) };
    let end_ms = moment.clock_ms.saturating_add(found.ttl_ms);
    if end_ms != found.end_ms {
        set_end(rows, lease, Some(found.end_ms), Lease { end_ms, ..found })?;
    }
    Ok(true)
}

/// Ends a lease and removes its keys. Returns their number, or `None` if there is no such lease.
pub(super) fn end(rows: &mut dyn VersionedRows, lease: u64) -> io::Result<Option<u64>> {
    let Some(found) = find(rows, lease)? else { return Ok(None) };
    let is_bulk = rows.level() >= LEVEL_BULK;
    let left = plant::LEASE_LEAVES_KEY.is_planted().then(|| first_key(rows, lease, b"")).flatten();
    let from = left.map_or_else(Vec::new, |key| [&key[..], &[0]].concat());
    let count = if is_bulk { rows.remove_all(&key_set(lease, &from))?.count } else { found.listed.into() };
    if found.listed > 0 {
        for key in listed_keys(rows, lease)? {
            if !is_bulk {
                rows.remove(&row_key(&key))?;
            }
            rows.delete(&attached(lease, &key))?;
        }
    }
    remove(rows, lease, found)?;
    Ok(Some(count))
}

/// Removes the rows of a lease, but not its keys.
pub(super) fn remove(rows: &mut dyn VersionedRows, lease: u64, found: Lease) -> io::Result<()> {
    rows.delete(&numbered(CLASS_END, &[found.end_ms, lease]))?;
    rows.delete(&numbered(CLASS_LEASE, &[lease]))?;
    note(rows, &Record::LeaseEnded(lease));
    let summary = Summary::read(rows)?;
    Summary { count: summary.count.saturating_sub(1), ..summary }.write(rows)
}

/// Ends a lease that belongs to one key, if it has lost it. Does nothing with other leases, and before format
/// level 4.
pub(super) fn end_lost(rows: &mut dyn VersionedRows, level: u8, lease: u64) -> io::Result<()> {
    let is_lost = level >= LEVEL_LARGE
        && BOUND.contains(&lease)
        && first_key(rows, lease, b"").is_none()
        && find(rows, lease)?.is_some_and(|found| !found.outlives_keys);
    if is_lost { end(rows, lease).map(drop) } else { Ok(()) }
}

/// Keeps a new lease without keys from ever ending with a key. A client has chosen its id in [`BOUND`] by chance.
pub(super) fn unbind_empty(rows: &mut dyn VersionedRows, lease: u64) -> io::Result<()> {
    if rows.level() >= LEVEL_BULK && BOUND.contains(&lease) && first_key(rows, lease, b"").is_none() {
        unbind(rows, lease)?;
    }
    Ok(())
}

/// Keeps a lease from ending with its last key.
pub(super) fn unbind(rows: &mut dyn VersionedRows, lease: u64) -> io::Result<()> {
    let Some(found) = find(rows, lease)? else { return Ok(()) };
    let unbound = Lease { outlives_keys: true, ..found };
    note(rows, &unbound.record(lease));
    put(rows, lease, unbound)
}

/// Lets the next ticks look for bound leases without keys. A command has removed too many keys to do that itself.
pub(super) fn note_emptied(rows: &mut dyn VersionedRows) -> io::Result<()> {
    rows.put(EMPTIED_KEY, Bytes::copy_from_slice(&BOUND.start.to_be_bytes()))
}

/// Returns whether [`end_emptied`] has work.
pub(super) fn may_be_emptied(rows: &dyn VersionsRead) -> io::Result<bool> {
    Ok(rows.get(EMPTIED_KEY)?.is_some())
}

/// Looks at the next bound leases after [`note_emptied`], and ends those without keys. Returns how many it saw.
pub(super) fn end_emptied(rows: &mut dyn VersionedRows, level: u8) -> io::Result<u64> {
    let Some(first) = rows.get(EMPTIED_KEY)? else { return Ok(0) };
    let (from, to) = (numbered(CLASS_LEASE, &[number(&first, 0)?]), numbered(CLASS_LEASE, &[BOUND.end]));
    let found = rows.range(&from, Some(&to), ENDED_LEASES_MAX)?;
    for (key, _) in &found {
        end_lost(rows, level, number(key, 1)?)?;
    }
    match found.get(ENDED_LEASES_MAX - 1) {
        Some((last, _)) => {
            rows.put(EMPTIED_KEY, Bytes::copy_from_slice(&(number(last, 1)? + 1).to_be_bytes()))?
        }
        None => rows.delete(EMPTIED_KEY)?,
    }
    Ok(found.len() as u64)
}

/// Ends the leases whose time is over, each at a revision of its own, as long as they have at most
/// [`CHANGED_KEYS_MAX`] keys together. A larger one has a tick to itself. Returns the number of leases that it ended or extended.
pub(super) fn end_due(rows: &mut dyn VersionedRows, moment: &Moment) -> io::Result<u64> {
    let Summary { count, checked_ms, .. } = Summary::read(rows)?;
    if count == 0 {
        return Ok(0);
    }
    let mut due = Vec::new();
    let until = numbered(CLASS_END, &[moment.clock_ms.saturating_add(1)]);
    rows.scan(&numbered(CLASS_END, &[checked_ms]), Some(&until), &mut |key, _| {
        due.push((number(&key, 1)?, number(&key, 9)?));
        Ok(if due.len() < ENDED_LEASES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    let (mut done, mut removed) = (0, 0);
    for &(end_ms, lease) in &due {
        let Some(found) = find(rows, lease)? else {
            rows.delete(&numbered(CLASS_END, &[end_ms, lease]))?;
            continue;
        };
        let restored_end_ms = found.end_since_ms(moment.restored_ms);
        if restored_end_ms > moment.clock_ms {
            set_end(rows, lease, Some(end_ms), Lease { end_ms: restored_end_ms, ..found })?;
        } else {
            removed += key_count(rows, lease).max(found.listed.into()) as usize;
            if done > 0 && removed > CHANGED_KEYS_MAX {
                return Ok(done);
            }
            if moment.level >= LEVEL_EXPIRY_WRITER {
                rows.set_writer(Bytes::from_static(EXPIRY_WRITER));
            }
            end(rows, lease)?;
            rows.end_revision();
        }
        done += 1;
    }
    if due.len() < ENDED_LEASES_MAX {
        Summary { checked_ms: moment.clock_ms, ..Summary::read(rows)? }.write(rows)?;
    }
    Ok(done)
}

/// Returns the time at which the next lease ends, or [`FORESEEN_MS`] from now if that is earlier. Returns
/// `None` if there are no leases.
pub(super) fn next_end(rows: &dyn VersionsRead) -> io::Result<Option<u64>> {
    let Summary { count, checked_ms, .. } = Summary::read(rows)?;
    if count == 0 {
        return Ok(None);
    }
    let mut next_ms = rows.clock_ms().saturating_add(FORESEEN_MS);
    let until = numbered(CLASS_END, &[next_ms]);
    rows.scan(&numbered(CLASS_END, &[checked_ms]), Some(&until), &mut |key, _| {
        next_ms = number(&key, 1)?;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(Some(next_ms))
}

/// Adds the row of a key to a lease. Does nothing if `lease` is 0, and since format level 7.
pub(super) fn attach(rows: &mut dyn VersionedRows, lease: u64, key: &[u8]) -> io::Result<()> {
    if let Some(found) = find_listing(rows, lease)? {
        rows.put(&attached(lease, key), Bytes::new())?;
        put(rows, lease, Lease { listed: found.listed + 1, ..found })?;
    }
    Ok(())
}

/// Removes the row of a key from a lease. Does nothing if `lease` is 0, and since format level 7.
pub(super) fn detach(rows: &mut dyn VersionedRows, lease: u64, key: &[u8]) -> io::Result<()> {
    if let Some(found) = find_listing(rows, lease)? {
        rows.delete(&attached(lease, key))?;
        put(rows, lease, Lease { listed: found.listed.saturating_sub(1), ..found })?;
    }
    Ok(())
}

/// Returns a lease if it lists its keys in rows.
fn find_listing(rows: &dyn VersionedRows, lease: u64) -> io::Result<Option<Lease>> {
    if lease == 0 || rows.level() >= LEVEL_BULK { Ok(None) } else { find(rows, lease) }
}

fn set_end(rows: &mut dyn VersionedRows, lease: u64, before_ms: Option<u64>, row: Lease) -> io::Result<()> {
    if let Some(before_ms) = before_ms {
        rows.delete(&numbered(CLASS_END, &[before_ms, lease]))?;
    }
    rows.put(&numbered(CLASS_END, &[row.end_ms, lease]), Bytes::new())?;
    put(rows, lease, row)
}

fn put(rows: &mut dyn VersionedRows, lease: u64, row: Lease) -> io::Result<()> {
    rows.put(&numbered(CLASS_LEASE, &[lease]), row.encode())
}

fn numbered(class: u8, numbers: &[u64]) -> Vec<u8> {
    let mut key = vec![class];
    numbers.iter().for_each(|number| key.put_u64(*number));
    key
}

fn attached(lease: u64, key: &[u8]) -> Vec<u8> {
    [&numbered(CLASS_ATTACHED, &[lease]), key].concat()
}

pub(super) fn number(key: &[u8], at: usize) -> io::Result<u64> {
    let field = key.get(at..at + 8).and_then(|field| field.try_into().ok());
    field.map(u64::from_be_bytes).ok_or_else(|| damaged("the key of a lease is too short"))
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Format of the row about all leases with the greatest id of level 1.
const FORMAT_GIVEN: u8 = 2;
/// Format of the row of a lease with [`Lease::outlives_keys`].
const FORMAT_OUTLIVING: u8 = 2;
/// Key of the row of [`note_emptied`].
const EMPTIED_KEY: &[u8] = &[CLASS_LEASES, 1];
/// Distance between the ids that the store tries for one entry. It leads past [`GIVEN`] and [`BOUND`].
const GIVEN_STEP: u64 = 1 << 51;
/// Ids that the store gives since format level 2. Few people choose one of them, and ids of 63 random bits
/// are hardly ever among them. There is room for a thousand times `restore`, which adds 10^12 or more to the
/// numbers of the entries.
pub const GIVEN: Range<u64> = 1 << 62..(1 << 62) + (1 << 50);
/// Ids of leases that belong to one key. A node chooses them, and since format level 4 such a lease ends with the
/// command that takes its last key. Clients that choose random ids of 63 bits hardly ever hit one.
pub const BOUND: Range<u64> = GIVEN.end..GIVEN.end + (1 << 40);
/// Greatest id that is positive for clients of etcd, which have signed numbers. Since format level 7, they may choose
/// negative ones too, but only their own transactions can give keys to such a lease.
pub(super) const ID_MAX: u64 = i64::MAX as u64;
/// Maximum number of leases that one tick ends.
const ENDED_LEASES_MAX: usize = 1_024;
/// Maximum time for which the end of a lease is foreseen, in milliseconds. Ticks are at least as frequent
/// while there are leases.
const FORESEEN_MS: u64 = 1_000;
