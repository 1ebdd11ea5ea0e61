//! Operations in a group of the journal.
//!
//! ```text
//! kind u8 | tree length u8 | tree |                                                big-endian
//!   0 insert: | key length u16 | key | value length u32 | value |
//!   1 remove: | key length u16 | key |
//!   2 remove range: | first key length u16 | first key | end length u16 | end |       no end: length 0
//!   3 insert:       | key length u16 | key | head length u32 | head | parts u8 | offset u32 | length u32 | ..
//!   4 insert:       | as 3, up to the number of parts | file u32 | offset u32 | length u32 | ..
//! ```
//!
//! A value of kind 4 continues after its head with parts of log entries in the journal file with that number. Those
//! of kind 3, which is only read, are in the same file.

use std::io;

use bytes::{Buf, BufMut};

use super::super::{StoreChange, damaged};
use super::journal::{GROUP_HEAD_SIZE, UnsavedGroup};
use super::journal_files::{Extent, Extents, Position, Reader};
use super::memory::Memory;

const INSERT: u8 = 0;
const REMOVE: u8 = 1;
const REMOVE_RANGE: u8 = 2;
const INSERT_FROM_LOG: u8 = 3;
const INSERT_FROM_LOG_IN_FILE: u8 = 4;

/// Group that is being collected.
pub(super) struct Group {
    /// Space for its header and its operations, or nothing if it has none.
    pub(super) bytes: Vec<u8>,
    /// Position at which it will be written.
    pub(super) begin: Position,
}

impl Group {
    /// Appends a change, which was checked. The end of its value is at `tail`, in one file, and is not written again.
    /// Returns the places of the whole value.
    pub(super) fn add(&mut self, tree: &str, change: StoreChange<'_>, mut tail: Extents) -> Extents {
        let (kind, key) = match change {
            StoreChange::Insert(key, _) => {
                (if tail.is_empty() { INSERT } else { INSERT_FROM_LOG_IN_FILE }, key)
            }
            StoreChange::Remove(key) => (REMOVE, key),
            StoreChange::RemoveRange(from, _) => (REMOVE_RANGE, from),
        };
        let bytes = &mut self.bytes;
        bytes.resize(bytes.len().max(GROUP_HEAD_SIZE), 0);
        bytes.put_u8(kind);
        put::<1>(bytes, tree.as_bytes());
        put::<2>(bytes, key);
        match change {
            StoreChange::Insert(_, value) => {
                let length = tail.iter().fold(value.len(), |length, part| length - part.length as usize);
                put::<4>(bytes, &value[..length]);
                let head = self.begin.extent(bytes.len() - length, length);
                if let Some(Extent { file, .. }) = tail.first() {
                    bytes.put_u8(tail.len() as u8);
                    bytes.put_u32(*file);
                    tail.iter().flat_map(|part| [part.offset, part.length]).for_each(|it| bytes.put_u32(it));
                }
                tail.insert(0, head);
            }
            StoreChange::Remove(_) => {}
            StoreChange::RemoveRange(_, to) => put::<2>(bytes, to.unwrap_or_default()),
        }
        tail
    }
}

/// Applies the changes of a group to `memory`. Values that are in the group as a whole share its memory.
pub(super) fn replay(group: &UnsavedGroup, memory: &mut Memory, reader: &mut Reader<'_>) -> io::Result<()> {
    let UnsavedGroup { begin, operations, .. } = group;
    let mut remaining = &operations[..];
    while !remaining.is_empty() {
        let (kind, tree, [key, last], mut places) = decode(&mut remaining, begin.file)
            .ok_or_else(|| damaged("a group of the journal holds no changes"))?;
        match kind {
            REMOVE => memory.apply(tree, StoreChange::Remove(key), places),
            REMOVE_RANGE => {
                memory.apply(
                    tree,
                    StoreChange::RemoveRange(key, Some(last).filter(|to| !to.is_empty())),
                    places,
                );
            }
            _ => {
                let value =
                    if kind == INSERT { operations.slice_ref(last) } else { reader.read(last, &places)? };
                let distance = GROUP_HEAD_SIZE + last.as_ptr().addr() - operations.as_ptr().addr();
                places.insert(0, begin.extent(distance, last.len()));
                memory.apply(tree, StoreChange::Insert(key, &value), places);
            }
        }
    }
    Ok(())
}

/// Kind of an operation, its tree, its key and the head of its value or the end of its range, and the tail of its value.
type Operation<'a> = (u8, &'a str, [&'a [u8]; 2], Extents);

/// Takes an operation from the front of `bytes`, which are in the journal file `file`.
fn decode<'a>(bytes: &mut &'a [u8], file: u32) -> Option<Operation<'a>> {
    let kind = bytes.try_get_u8().ok().filter(|kind| *kind <= INSERT_FROM_LOG_IN_FILE)?;
    let (tree, key) = (str::from_utf8(take::<1>(bytes)?).ok()?, take::<2>(bytes)?);
    let last = match kind {
        REMOVE => &[],
        REMOVE_RANGE => take::<2>(bytes)?,
        _ => take::<4>(bytes)?,
    };
    let count = if kind >= INSERT_FROM_LOG { bytes.try_get_u8().ok()? } else { 0 };
    let mut number = || bytes.try_get_u32().ok();
    let file = if kind == INSERT_FROM_LOG_IN_FILE { number()? } else { file };
    let tail = (0..count).map(|_| Some(Extent { file, offset: number()?, length: number()? }));
    Some((kind, tree, [key, last], tail.collect::<Option<_>>()?))
}

/// Appends `part` after its length, which has `SIZE` bytes.
fn put<const SIZE: usize>(bytes: &mut Vec<u8>, part: &[u8]) {
    bytes.extend_from_slice(&(part.len() as u64).to_be_bytes()[8 - SIZE..]);
    bytes.extend_from_slice(part);
}

/// Takes what [`put`] has appended.
fn take<'a, const SIZE: usize>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = bytes.try_get_uint(SIZE).ok()?;
    bytes.split_off(..length as usize)
}
