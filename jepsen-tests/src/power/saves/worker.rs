//! Worker whose saves span several segments of sled.
//!
//! Large rows are written once, so soon only sled has them. Small rows between them change in every round.
//! sled rewrites a leaf after a few changes, with its large rows. So a short write to the journal causes a long
//! save, which moves the only copy of old data, and no sync of the journal flushes the disk in the meantime.

use std::io::{self, Write};
use std::path::Path;

use bytes::Bytes;
use futures_util::FutureExt;
use raft_node::disk::{PIECE_SIZE_MAX, Store, StoreChange, real};

/// Text that fills the large rows. A disk recognizes sled's blocks by it.
pub(super) const FILLING: &[u8; 16] = b"only sled has it";
/// Start of the line that reports the round found in the store, after all rows were checked.
pub(super) const FOUND: &str = "found ";
/// Start of the line that reports a durable round.
pub(super) const DURABLE: &str = "durable ";

const TREE: &str = "rows";
/// Number of rows. The large ones fill six segments.
const ROW_COUNT: u32 = 12_288;
/// Distance between two large rows.
const LARGE_PERIOD: u32 = 4;

/// Opens the store in `folder`, fills or checks it, and writes rounds until an operation fails.
///
/// # Errors
/// Fails if the disk fails, or if a row is missing or wrong.
pub fn work(folder: &Path) -> io::Result<()> {
    let disk = real::open(folder).map_err(io::Error::other)?;
    let store = &*disk.store;
    if store.trees()?.is_empty() {
        fill(store)?;
    }
    let found = check(store)?;
    writeln!(io::stdout(), "{FOUND}{found}")?;
    for round in found + 1.. {
        write_round(store, round)?;
        writeln!(io::stdout(), "{DURABLE}{round}")?;
        save(store)?;
    }
    Ok(())
}

/// Writes all rows of round 0, and saves them.
fn fill(store: &dyn Store) -> io::Result<()> {
    for row in 0..ROW_COUNT {
        store.insert(TREE, &row.to_be_bytes(), &value(row, 0))?;
    }
    save(store)
}

/// Checks that all rows are those of one round. Returns that round.
fn check(store: &dyn Store) -> io::Result<u64> {
    let wrong = |row: u32| io::Error::other(format!("row {row} is missing or wrong"));
    let first_small = store.get(TREE, &1u32.to_be_bytes())?.ok_or_else(|| wrong(1))?;
    let round = u64::from_be_bytes(first_small[..].try_into().map_err(|_| wrong(1))?);
    for row in 0..ROW_COUNT {
        if store.get(TREE, &row.to_be_bytes())? != Some(value(row, round)) {
            return Err(wrong(row));
        }
    }
    Ok(round)
}

/// Changes all small rows in one write, and makes it durable.
fn write_round(store: &dyn Store, round: u64) -> io::Result<()> {
    let small = (0..ROW_COUNT).filter(|row| !row.is_multiple_of(LARGE_PERIOD));
    let rows: Vec<_> = small.map(|row| (row.to_be_bytes(), value(row, round))).collect();
    let changes: Vec<_> = rows.iter().map(|(key, value)| (TREE, StoreChange::Insert(key, value))).collect();
    store.write(&changes)?;
    sync(store)
}

/// Saves all changes in sled.
fn save(store: &dyn Store) -> io::Result<()> {
    // Each step begins a save. The second one has nothing to write, but waits for the first.
    for _ in 0..2 {
        store.reclaim();
        sync(store)?;
    }
    Ok(())
}

fn sync(store: &dyn Store) -> io::Result<()> {
    store.sync().now_or_never().expect("the sync of a real disk blocks its thread")
}

fn value(row: u32, round: u64) -> Bytes {
    if !row.is_multiple_of(LARGE_PERIOD) {
        return Bytes::copy_from_slice(&round.to_be_bytes());
    }
    let mut value = FILLING.repeat(PIECE_SIZE_MAX / FILLING.len());
    value[..4].copy_from_slice(&row.to_be_bytes());
    value.into()
}
