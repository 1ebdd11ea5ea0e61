//! Keys of the store as versioned rows, and the plain rows in which earlier versions kept them.
//!
//! A cluster that was founded by an earlier version has its keys in plain rows until ticks have moved all of
//! them (`adopt_some`). The mark of the state says when that is done. Until then, a command moves each key
//! before it uses it, and reads look at both kinds of rows.

pub(super) mod plain_row;

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use raft_node::machine::{RowSet, RowsRead, Version, VersionedRows, VersionsRead};
use raft_node::mvcc::Amount;

use super::{CLASS_FIRST_PLAIN, CLASS_KEY, KEY_SIZE_MAX, Row, lease, row_key, rows_of};

/// Key that a read found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Key, without the first byte of its row.
    pub key: Bytes,
    /// Its `tag` is the lease of the key, or 0.
    pub version: Version,
    /// Value of a key in a plain row. Others are read with [`Found::value`].
    plain: Option<Bytes>,
}

impl Found {
    /// Returns the value of the key.
    ///
    /// # Errors
    /// Fails if the disk fails or the row is damaged.
    pub fn value(&self, rows: &dyn VersionsRead) -> io::Result<Bytes> {
        match &self.plain {
            Some(value) => Ok(value.clone()),
            None => rows.version_value(&row_key(&self.key), &self.version),
        }
    }

    /// Returns the value of a key in a plain row.
    pub(crate) fn plain_value(&self) -> Option<Bytes> {
        self.plain.clone()
    }

    /// Creates the key for one of its versions.
    pub fn versioned(key: Bytes, version: Version) -> Self {
        Self { key, version, plain: None }
    }

    pub(super) fn of_row(key: Bytes, row: Row) -> Self {
        let Row { create_revision: created, mod_revision: revision, value } = row;
        // Earlier versions did not count the writes.
        let number = if created == revision { 1 } else { 2 };
        let version = Version { revision, created, number, tag: 0, size: value.len() as u32 };
        Self { key, version, plain: Some(value) }
    }
}

/// Returns a key as it was at `revision`.
///
/// # Errors
/// Fails if the disk fails or the row is damaged.
pub fn find(rows: &dyn VersionsRead, key: &[u8], revision: u64) -> io::Result<Option<Found>> {
    let (key, row_key) = (Bytes::copy_from_slice(key), row_key(key));
    if let Some(version) = rows.version(&row_key, revision) {
        return Ok(Some(Found { key, version, plain: None }));
    }
    Ok(plain(rows, &row_key)?.map(|row| Found::of_row(key, row)))
}

/// Returns up to `limit` keys with `from <= key` and, if given, `key < to`, ascending, as they were at
/// `revision`, and the first key after them. While there are plain rows, it returns fewer keys once it has
/// read `size_max` bytes of them.
///
/// # Errors
/// Fails if the disk fails or a row is damaged.
pub fn range(
    rows: &dyn VersionsRead,
    from: &[u8],
    to: Option<&[u8]>,
    revision: u64,
    limit: usize,
    size_max: usize,
) -> io::Result<(Vec<Found>, Option<Bytes>)> {
    let (mut found, mut next, bounds) = (Vec::new(), None, rows_of(from, to));
    rows.each_row(&bounds.from, bounds.to.as_deref(), revision, &mut |key, version| {
        let key = Bytes::copy_from_slice(&key[1..]);
        if found.len() == limit {
            next = Some(key);
            return ControlFlow::Break(());
        }
        found.push(Found::versioned(key, *version));
        ControlFlow::Continue(())
    });
    if are_adopted(rows) {
        return Ok((found, next));
    }
    let (mut count, mut size, from) = (0, 0, first_plain(rows, bounds.from)?);
    rows.scan(&from, bounds.to.as_deref(), &mut |key, row| {
        let key = key.slice(1..);
        if count == limit || size >= size_max {
            // From this key on, the others are not complete.
            next = next.take().into_iter().chain([key]).min();
            return Ok(ControlFlow::Break(()));
        }
        (count, size) = (count + 1, size + row.len());
        found.push(Found::of_row(key, Row::decode(&row)?));
        Ok(ControlFlow::Continue(()))
    })?;
    found.retain(|found| next.as_ref().is_none_or(|next| found.key < *next));
    found.sort_unstable_by(|one, other| one.key.cmp(&other.key));
    if found.len() > limit {
        next = found.drain(limit..).next().map(|found| found.key);
    }
    Ok((found, next))
}

/// Returns the number of keys in a range, up to `limit`, and the first key after them, if there are more.
///
/// # Errors
/// Fails if the disk fails or a row is damaged.
pub fn count(
    rows: &dyn VersionsRead,
    from: &[u8],
    to: Option<&[u8]>,
    revision: u64,
    limit: usize,
) -> io::Result<(usize, Option<Bytes>)> {
    if !are_adopted(rows) {
        let limit = limit.min(PLAIN_COUNT_MAX);
        let (found, next) = range(rows, from, to, revision, limit, PLAIN_SIZE_FULL)?;
        return Ok((found.len(), next));
    }
    let (mut count, mut next, bounds) = (0, None, rows_of(from, to));
    rows.each_row(&bounds.from, bounds.to.as_deref(), revision, &mut |key, _| {
        if count == limit {
            next = Some(Bytes::copy_from_slice(&key[1..]));
            return ControlFlow::Break(());
        }
        count += 1;
        ControlFlow::Continue(())
    });
    Ok((count, next))
}

/// Returns the present version of a key for a command. Moves the key first if it is in a plain row.
pub(super) fn current(rows: &mut dyn VersionedRows, key: &[u8]) -> io::Result<Option<Version>> {
    current_row(rows, &row_key(key))
}

/// As [`current`], with the key of the row.
fn current_row(rows: &mut dyn VersionedRows, row_key: &[u8]) -> io::Result<Option<Version>> {
    let newest = rows.span().newest;
    if let Some(version) = rows.version(row_key, newest) {
        return Ok(Some(version));
    }
    let Some(row) = plain(rows, row_key)? else { return Ok(None) };
    adopt(rows, row_key, row)?;
    Ok(rows.version(row_key, newest))
}

/// Sets or removes a key, and moves it from its present lease to `lease` (0 for none).
pub(super) fn write(
    rows: &mut dyn VersionedRows,
    key: &[u8],
    value: Option<Bytes>,
    lease: u64,
) -> io::Result<Option<Version>> {
    let row_key = row_key(key);
    let before = current_row(rows, &row_key)?;
    let held = before.map_or(0, |before| before.tag);
    if held != lease {
        lease::detach(rows, held, key)?;
        lease::attach(rows, lease, key)?;
    }
    match value {
        Some(value) => rows.replace(&row_key, before, value, lease)?,
        None => rows.remove(&row_key)?,
    }
    Ok(before)
}

/// Returns the rows of the keys with `from <= key` and, if given, `key < to`.
pub(super) fn set_of(from: &[u8], to: Option<&[u8]>) -> RowSet {
    let bounds = rows_of(from, to);
    RowSet { from: bounds.from, to: bounds.to, tag: None }
}

/// Removes the keys of a set, which may be any number, and returns their number. None of them may be in a plain row
/// ([`has_plain`]). Since format level 7.
///
/// Adds the leases that lose keys to `left_leases`, for [`lease::end_lost`] at the end of the command.
pub(super) fn remove_set(
    rows: &mut dyn VersionedRows,
    set: &RowSet,
    left_leases: &mut Vec<u64>,
) -> io::Result<u64> {
    let removed = rows.remove_all(set)?;
    match removed.tags {
        Some(leases) => left_leases.extend(leases.into_iter().filter(|lease| *lease != 0)),
        None => lease::note_emptied(rows)?,
    }
    Ok(removed.count)
}

/// Returns the size in bytes of the keys and values in some rows, without the class byte that each row's key begins with.
pub fn size_of_rows(rows: Amount) -> u64 {
    rows.size - rows.count
}

/// Returns whether there are no keys in plain rows.
pub fn are_adopted(rows: &(impl VersionsRead + ?Sized)) -> bool {
    rows.mark() & ALL_ADOPTED != 0
}

/// Returns whether a range has keys in plain rows.
///
/// # Errors
/// Fails if the disk fails.
pub fn has_plain(rows: &dyn VersionsRead, from: &[u8], to: Option<&[u8]>) -> io::Result<bool> {
    if are_adopted(rows) {
        return Ok(false);
    }
    let bounds = rows_of(from, to);
    Ok(!rows.range(&first_plain(rows, bounds.from)?, bounds.to.as_deref(), 1)?.is_empty())
}

/// Moves some keys from plain to versioned rows, and sets the mark when none is left. Returns their number.
pub(super) fn adopt_some(rows: &mut dyn VersionedRows) -> io::Result<u64> {
    if are_adopted(rows) {
        return Ok(0);
    }
    let (bounds, mut found, mut size) = (rows_of(b"", None), Vec::new(), 0);
    let from = first_plain(rows, bounds.from)?;
    rows.scan(&from, bounds.to.as_deref(), &mut |key, row| {
        size += row.len();
        found.push((key, Row::decode(&row)?));
        let is_full = found.len() == ADOPTED_COUNT_MAX || size >= PLAIN_SIZE_FULL;
        Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    match found.last() {
        Some((last, _)) => rows.put(&[CLASS_FIRST_PLAIN], [&last[..], &[0]].concat().into())?,
        None => {
            rows.delete(&[CLASS_FIRST_PLAIN])?;
            rows.set_mark(rows.mark() | ALL_ADOPTED);
        }
    }
    let count = found.len() as u64;
    for (row_key, row) in found {
        adopt(rows, &row_key, row)?;
    }
    Ok(count)
}

/// Returns `from`, or the first row that ticks have not moved yet, if that is greater. A scan from there does
/// not step over all the rows that were removed before it.
fn first_plain(rows: &(impl RowsRead + ?Sized), from: Bytes) -> io::Result<Bytes> {
    Ok(rows.get(&[CLASS_FIRST_PLAIN])?.filter(|first| *first > from).unwrap_or(from))
}

fn adopt(rows: &mut dyn VersionedRows, row_key: &[u8], row: Row) -> io::Result<()> {
    let Found { version, plain, .. } = Found::of_row(Bytes::new(), row);
    rows.adopt(row_key, version, plain.unwrap_or_default())
}

/// Returns the plain row with this key, if there can be any.
fn plain(rows: &(impl VersionsRead + ?Sized), row_key: &[u8]) -> io::Result<Option<Row>> {
    if are_adopted(rows) {
        return Ok(None);
    }
    rows.get(row_key)?.map(|row| Row::decode(&row)).transpose()
}

const _: () = assert!(CLASS_KEY == 1 && KEY_SIZE_MAX < raft_node::machine::ROW_KEY_SIZE_MAX);

/// Bit of the mark of a state without keys in plain rows.
pub(crate) const ALL_ADOPTED: u8 = 1;
/// Maximum number of keys that one tick moves.
const ADOPTED_COUNT_MAX: usize = 500;
/// Size in bytes of the plain rows after which a tick moves no more, and a read of many keys ends.
pub const PLAIN_SIZE_FULL: usize = 2 << 20;
/// Maximum number of keys that are counted at once while there are plain rows.
const PLAIN_COUNT_MAX: usize = 1_000;
