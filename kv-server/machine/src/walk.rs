//! Visits the keys of a range without collecting them, and limits the work that is done at once.

use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use raft_node::machine::{Version, VersionsRead};

use super::keys::{self, PLAIN_SIZE_FULL};
use super::{row_key, rows_of};

/// Key that is being visited.
#[derive(Clone, Copy, Debug)]
pub struct Visited<'a> {
    /// Key, without the first byte of its row.
    pub key: &'a [u8],
    /// Its `tag` is the lease of the key, or 0.
    pub version: &'a Version,
    /// Value, if it is not in a versioned row.
    pub value: Option<&'a Bytes>,
}

impl Visited<'_> {
    /// Returns the value of the key.
    ///
    /// # Errors
    /// Fails if the disk fails or the row is damaged.
    pub fn read(&self, rows: &dyn VersionsRead, effort: &mut Effort) -> io::Result<Bytes> {
        effort.spend(VALUE_COST + self.version.size as usize / BYTES_PER_UNIT);
        match self.value {
            Some(value) => Ok(value.clone()),
            None => rows.version_value(&row_key(self.key), self.version),
        }
    }
}

/// Function that receives a key. If it breaks, the key counts as not visited.
pub type Visitor<'a> = dyn FnMut(Visited<'_>, &mut Effort) -> io::Result<ControlFlow<()>> + 'a;

/// Work that may still be done before the node must attend to other things. A unit takes a few nanoseconds. The
/// costs are part of the log format, because they decide whether a transaction is refused.
#[derive(Clone, Copy, Debug)]
pub struct Effort(usize);

impl Effort {
    /// Work of a reader before it pauses: 8,192 keys, or 1 MiB of values.
    pub const TURN: Self = Self(1 << 16);
    /// Work for the comparisons of one log entry: 32,768 keys, or 4 MiB of values. Part of the log format.
    pub const ENTRY: Self = Self(1 << 18);
    /// Effort for work that is bounded in another way.
    pub const UNLIMITED: Self = Self(usize::MAX);

    /// Counts work that was done.
    pub fn spend(&mut self, units: usize) {
        self.0 = self.0.saturating_sub(units);
    }

    /// Returns whether no further work may begin.
    pub fn is_spent(self) -> bool {
        self.0 == 0
    }
}

/// End of a walk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Walked {
    /// All keys were visited.
    All,
    /// The visitor broke at this key.
    Broke(Bytes),
    /// The effort is spent. This key is the first one that was not visited.
    Paused(Bytes),
}

/// Visits the keys with `from <= key` and, if given, `key < to`, ascending, as they were at `revision`.
///
/// # Errors
/// Fails if the disk fails, a row is damaged, or `visit` fails.
pub fn walk(
    rows: &dyn VersionsRead,
    from: &[u8],
    to: Option<&[u8]>,
    revision: u64,
    effort: &mut Effort,
    visit: &mut Visitor<'_>,
) -> io::Result<Walked> {
    if !keys::are_adopted(rows) {
        return walk_with_plain(rows, from, to, revision, effort, visit);
    }
    let bounds = rows_of(from, to);
    let mut walked = Ok(Walked::All);
    rows.each_row(&bounds.from, bounds.to.as_deref(), revision, &mut |row_key, version| {
        walked = step(Visited { key: &row_key[1..], version, value: None }, effort, visit);
        if matches!(walked, Ok(Walked::All)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    walked
}

/// As [`walk`], while some keys are in plain rows.
fn walk_with_plain(
    rows: &dyn VersionsRead,
    from: &[u8],
    to: Option<&[u8]>,
    revision: u64,
    effort: &mut Effort,
    visit: &mut Visitor<'_>,
) -> io::Result<Walked> {
    let mut next = Some(Bytes::copy_from_slice(from));
    while let Some(from) = next {
        let (found, later) = keys::range(rows, &from, to, revision, PLAIN_KEYS_PER_READ, PLAIN_SIZE_FULL)?;
        for found in found {
            let value = found.plain_value();
            let visited = Visited { key: &found.key, version: &found.version, value: value.as_ref() };
            match step(visited, effort, visit)? {
                Walked::All => {}
                end => return Ok(end),
            }
            // A plain row is read with its value.
            effort.spend(value.map_or(0, |value| VALUE_COST + value.len() / BYTES_PER_UNIT));
        }
        next = later;
    }
    Ok(Walked::All)
}

/// Visits one key, unless the effort is spent.
pub fn step(visited: Visited<'_>, effort: &mut Effort, visit: &mut Visitor<'_>) -> io::Result<Walked> {
    if effort.is_spent() {
        return Ok(Walked::Paused(Bytes::copy_from_slice(visited.key)));
    }
    effort.spend(KEY_COST);
    Ok(match visit(visited, effort)? {
        ControlFlow::Continue(()) => Walked::All,
        ControlFlow::Break(()) => Walked::Broke(Bytes::copy_from_slice(visited.key)),
    })
}

/// Cost of a key in the index.
const KEY_COST: usize = 8;
/// Cost of a search for a key or for its value.
pub const VALUE_COST: usize = 128;
/// Number of bytes of a value that cost one unit.
const BYTES_PER_UNIT: usize = 16;
/// Number of keys that are read at once while there are plain rows.
const PLAIN_KEYS_PER_READ: usize = 64;
