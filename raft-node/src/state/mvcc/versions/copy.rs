//! Copy of the index in a file. A clean stop writes it, so that the next start need not read all versions.
//!
//! ```text
//! file index.tmp: blocks of whole items; all integers are big-endian
//! block   | crc32c u32 of that of the block before and everything behind | length u32 | items |
//! head    | format u64 = 1 | limit of the values in memory u64 | 8 numbers u64 | state head as in the tree |
//! row     | key length u16 | key | number of older versions u32 | newest version | older versions |
//! version | length u16 | record (chain.rs) |
//! change  | revision u64 | clock u64 | key length u16 | key |
//! ```
//!
//! The state head contains the hash of all rows. Therefore a copy with the same head belongs to the same
//! rows, however old it is. The file is never synced: a copy that a crash has torn is not used.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::iter;
use std::mem;

use bytes::{Buf, Bytes};
use itertools::Itertools;

use super::chain::{Chain, Record};
use super::{ChangedRow, RowKey, Versions, charges};
use crate::disk::{self, Files};
use crate::machine::Version;

/// Name of the file. It ends like those of unfinished files, which each start removes.
const FILE: &str = "index.tmp";
/// Format of the file. Increase it when the bytes of a [`Record`] change.
const FORMAT: usize = 1;
/// Size in bytes at which a block ends. The item that reaches it is the last one.
const BLOCK_SIZE: usize = 1024 * 1024;
/// Size of the checksum and the length before the items of a block.
const BLOCK_HEAD_SIZE: usize = 4 + 4;

impl Versions {
    /// Writes a copy to `files`, for the state whose `head` is this item, unless `is_late` returns true
    /// before it is complete.
    pub(in super::super) fn write_copy(
        &self,
        files: &dyn Files,
        head: &[u8],
        is_late: &dyn Fn() -> bool,
    ) -> io::Result<()> {
        files.create(FILE)?;
        // An incomplete copy may have taken the last space.
        self.write_blocks(files, head, is_late).or_else(|error| files.remove(FILE).and(Err(error)))
    }

    fn write_blocks(&self, files: &dyn Files, head: &[u8], is_late: &dyn Fn() -> bool) -> io::Result<()> {
        let Self { rows, removed, changes, .. } = self;
        let mut copy = Output { files, is_late, offset: 0, crc: 0, block: vec![0; BLOCK_HEAD_SIZE] };
        let counts = [FORMAT, self.values_size_max, rows.len(), removed.len(), changes.len()];
        let keys_size = rows.keys().chain(removed.keys()).map(|key| key.len()).sum();
        let sizes = [self.values_size, keys_size, self.older_count];
        let numbers = counts.into_iter().chain(sizes).map(|number| number as u64);
        copy.block.extend(numbers.chain([self.last_removal, self.old_size]).flat_map(u64::to_be_bytes));
        copy.block.extend(head);
        copy.end_block()?;
        for (key, chain) in rows.iter().chain(removed) {
            copy.put(key);
            copy.block.extend((chain.older().count() as u32).to_be_bytes());
            let (newest, _) = chain.newest().parts();
            copy.put(&Record::new(newest, &chain.value(newest.version.revision).unwrap_or_default()).0);
            chain.older().for_each(|kept| copy.put(&Record::new(kept, &[]).0));
            copy.end_item()?;
        }
        for ChangedRow { revision, key, clock_ms } in changes.iter() {
            copy.block.extend([*revision, *clock_ms].into_iter().flat_map(u64::to_be_bytes));
            copy.put(key);
            copy.end_item()?;
        }
        copy.end_block()
    }

    /// Reads the copy in `files`. Returns `None` if it belongs to another state or limit, or may need more than
    /// `index_size_max` bytes. The error is `NotFound` if there is no copy, and `InvalidData` if it is damaged.
    pub(in super::super) fn read_copy(
        files: &dyn Files,
        head: &[u8],
        values_size_max: usize,
        index_size_max: usize,
    ) -> io::Result<Option<Self>> {
        let mut copy = Input { files, offset: 0, crc: 0, block: Bytes::new() };
        let numbers = copy.item(|remaining| iter::from_fn(|| remaining.try_get_u64().ok()).next_array())?;
        let [
            format,
            size_max,
            rows,
            removed,
            changes,
            values_size,
            keys_size,
            older_count,
            last_removal,
            old_size,
        ] = numbers;
        if (format, size_max, &mem::take(&mut copy.block)[..])
            != (FORMAT as u64, values_size_max as u64, head)
        {
            return Ok(None);
        }
        let rows_size = charges::index_size_of((rows + removed) as usize, keys_size as usize);
        if rows_size + older_count as usize * charges::VERSION > index_size_max {
            return Ok(None);
        }

        let mut versions = Self {
            rows: copy.rows(rows)?,
            removed: copy.rows(removed)?,
            last_removal,
            old_size,
            removal_keys_size: 0,
            values_size: values_size as usize,
            values_size_max,
            older_count: older_count as usize,
            ..Self::default()
        };
        for _ in 0..changes {
            let change = copy.item(take_change)?;
            versions.changes.push_back(ChangedRow { key: versions.shared(change.key), ..change });
        }

        // The copy has the format of earlier programs, which did not count these.
        for (key, chain) in versions.rows.iter().chain(&versions.removed) {
            versions.keys_memory += charges::of_key(key.len());
            versions.removal_keys_size +=
                (key.len() * chain.since(0).filter(Version::is_removal).count()) as u64;
        }
        versions.current_size =
            versions.rows.iter().map(|(key, chain)| super::content_size(key, &chain.version())).sum();
        versions.current_keys_memory = versions.rows.keys().map(|key| charges::of_key(key.len())).sum();
        versions.index_tags();
        Ok(Some(versions))
    }

    /// Returns an equal key that shares the memory of its row.
    fn shared(&self, key: RowKey) -> RowKey {
        if matches!(key, RowKey::Short { .. }) {
            return key;
        }
        let row = self.rows.get_key_value(&key).or_else(|| self.removed.get_key_value(&key));
        row.map_or(key, |(known, _)| known.clone())
    }
}

fn take_row(remaining: &mut &[u8]) -> Option<(RowKey, Chain)> {
    let (key, count) = (RowKey::from(take(remaining)?), remaining.try_get_u32().ok()?);
    let mut record = || Some(Record(take(remaining)?.into()));
    let (newest, mut older) = (record()?, VecDeque::with_capacity(count as usize));
    (0..count).try_for_each(|_| record().map(|record| older.push_back(record.parts().0)))?;
    Some((key, Chain::new(newest, Bytes::new(), older)))
}

fn take_change(remaining: &mut &[u8]) -> Option<ChangedRow> {
    let (revision, clock_ms) = (remaining.try_get_u64().ok()?, remaining.try_get_u64().ok()?);
    Some(ChangedRow { revision, key: take(remaining)?.into(), clock_ms })
}

/// Takes bytes with their length from the front of `remaining`.
fn take<'a>(remaining: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = remaining.try_get_u16().ok()?;
    remaining.split_off(..length.into())
}

/// Copy that is being written.
struct Output<'a> {
    files: &'a dyn Files,
    is_late: &'a dyn Fn() -> bool,
    /// Size of the blocks in the file.
    offset: u64,
    /// Checksum of the last of them.
    crc: u32,
    /// Next block, which begins with space for its checksum and length.
    block: Vec<u8>,
}

impl Output<'_> {
    /// Appends `bytes` with their length. Keys and records have less than 64 KiB.
    fn put(&mut self, bytes: &[u8]) {
        self.block.extend((bytes.len() as u16).to_be_bytes());
        self.block.extend(bytes);
    }

    fn end_item(&mut self) -> io::Result<()> {
        if self.block.len() >= BLOCK_SIZE { self.end_block() } else { Ok(()) }
    }

    fn end_block(&mut self) -> io::Result<()> {
        if (self.is_late)() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let length = (self.block.len() - BLOCK_HEAD_SIZE) as u32;
        self.block[4..BLOCK_HEAD_SIZE].copy_from_slice(&length.to_be_bytes());
        self.crc = crc32c::crc32c_append(self.crc, &self.block[4..]);
        self.block[..4].copy_from_slice(&self.crc.to_be_bytes());
        self.files.write(FILE, self.offset, &self.block)?;
        self.offset += self.block.len() as u64;
        self.block.truncate(BLOCK_HEAD_SIZE);
        Ok(())
    }
}

/// Copy that is being read.
struct Input<'a> {
    files: &'a dyn Files,
    /// Position of the next block in the file.
    offset: u64,
    /// Checksum of the block before.
    crc: u32,
    /// Items that were not taken yet.
    block: Bytes,
}

impl Input<'_> {
    /// Takes the next `count` rows.
    fn rows(&mut self, count: u64) -> io::Result<BTreeMap<RowKey, Chain>> {
        // A list that grows would need its memory twice.
        let mut rows = Vec::with_capacity(count as usize);
        for _ in 0..count {
            rows.push(self.item(take_row)?);
        }
        Ok(rows.into_iter().collect())
    }

    /// Takes the next item.
    fn item<T>(&mut self, take: impl FnOnce(&mut &[u8]) -> Option<T>) -> io::Result<T> {
        if self.block.is_empty() {
            self.next_block()?;
        }
        let mut remaining = &self.block[..];
        let item = take(&mut remaining).ok_or_else(damaged)?;
        self.block.advance(self.block.len() - remaining.len());
        Ok(item)
    }

    fn next_block(&mut self) -> io::Result<()> {
        let head = self.files.read(FILE, self.offset, BLOCK_HEAD_SIZE)?;
        let (crc, length) = head.split_first_chunk().ok_or_else(damaged)?;
        let size = u32::from_be_bytes(length.try_into().map_err(|_| damaged())?);
        self.block = self.files.read(FILE, self.offset + BLOCK_HEAD_SIZE as u64, size as usize)?;
        self.crc = crc32c::crc32c_append(crc32c::crc32c_append(self.crc, length), &self.block);
        self.offset += BLOCK_HEAD_SIZE as u64 + u64::from(size);
        if self.crc.to_be_bytes() == *crc { Ok(()) } else { Err(damaged()) }
    }
}

fn damaged() -> io::Error {
    disk::damaged("the copy of the index is damaged")
}
