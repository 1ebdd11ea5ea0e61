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
//! A value of kind 4 continues after its head with parts of log entries in the journal file with that number.
//! Those of kind 3, which is only read, are in the same file.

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
    /// Appends a change, which was checked. Its value continues with `tail`, whose end is at `places` in one
    /// file, and is not written again. Returns the places of the whole value.
    pub(super) fn add(
        &mut self,
        tree: &str,
        change: StoreChange<'_>,
        tail: &[u8],
        mut places: Extents,
    ) -> Extents {
        let (kind, key) = match change {
            StoreChange::Insert(key, _) => {
                (if places.is_empty() { INSERT } else { INSERT_FROM_LOG_IN_FILE }, key)
            }
            StoreChange::Remove(key) => (REMOVE, key),
            StoreChange::RemoveRange(from, _) => (REMOVE_RANGE, from),
        };
        let bytes = &mut self.bytes;
        bytes.resize(bytes.len().max(GROUP_HEAD_SIZE), 0);
        bytes.put_u8(kind);
        put::<1>(bytes, tree.as_bytes(), &[]);
        put::<2>(bytes, key, &[]);
        match change {
            StoreChange::Insert(_, head) => {
                let new =
                    &tail[..places.iter().fold(tail.len(), |length, part| length - part.length as usize)];
                let own = self.begin.extent(bytes.len() + 4, head.len() + new.len());
                put::<4>(bytes, head, new);
                if let Some(Extent { file, .. }) = places.first() {
                    bytes.put_u8(places.len() as u8);
                    let parts = places.iter().flat_map(|part| [part.offset, part.length]);
                    bytes.extend([*file].into_iter().chain(parts).flat_map(u32::to_be_bytes));
                }
                places.insert(0, own);
            }
            StoreChange::Remove(_) => {}
            StoreChange::RemoveRange(_, to) => put::<2>(bytes, to.unwrap_or_default(), &[]),
        }
        places
    }
}

/// Applies the changes of a group to `memory`. Their values share its memory.
pub(super) fn replay(group: &UnsavedGroup, memory: &mut Memory, reader: &mut Reader<'_>) -> io::Result<()> {
    let UnsavedGroup { begin, operations, .. } = group;
    let mut remaining = &operations[..];
    while !remaining.is_empty() {
        let (kind, tree, [key, last], after, mut places) = decode(&mut remaining, begin.file)
            .ok_or_else(|| damaged("a group of the journal holds no changes"))?;
        let (head, tail) = (operations.slice_ref(last), reader.read(&places)?);
        let change = match kind {
            REMOVE => StoreChange::Remove(key),
            REMOVE_RANGE => StoreChange::RemoveRange(key, Some(last).filter(|to| !to.is_empty())),
            _ => StoreChange::Insert(key, &head),
        };
        places.insert(0, begin.extent(GROUP_HEAD_SIZE + operations.len() - after - last.len(), last.len()));
        memory.apply(tree, change, tail, places);
    }
    Ok(())
}

/// Kind of an operation, its tree, its key, the head of its value or the end of its range, the number of
/// bytes after that, and the places of the value's tail.
type Operation<'a> = (u8, &'a str, [&'a [u8]; 2], usize, Extents);

/// Takes an operation from the front of `bytes`, which are in the journal file `file`.
fn decode<'a>(bytes: &mut &'a [u8], file: u32) -> Option<Operation<'a>> {
    let kind = bytes.try_get_u8().ok().filter(|kind| *kind <= INSERT_FROM_LOG_IN_FILE)?;
    let (tree, key) = (str::from_utf8(take::<1>(bytes)?).ok()?, take::<2>(bytes)?);
    let last = match kind {
        REMOVE => &[],
        REMOVE_RANGE => take::<2>(bytes)?,
        _ => take::<4>(bytes)?,
    };
    let after = bytes.len();
    let count = if kind >= INSERT_FROM_LOG { bytes.try_get_u8().ok()? } else { 0 };
    let mut number = || bytes.try_get_u32().ok();
    let file = if kind == INSERT_FROM_LOG_IN_FILE { number()? } else { file };
    let tail = (0..count).map(|_| Some(Extent { file, offset: number()?, length: number()? }));
    Some((kind, tree, [key, last], after, tail.collect::<Option<_>>()?))
}

/// Appends two parts after their length, which has `SIZE` bytes.
fn put<const SIZE: usize>(bytes: &mut Vec<u8>, first: &[u8], second: &[u8]) {
    let length = ((first.len() + second.len()) as u64).to_be_bytes();
    [&length[8 - SIZE..], first, second].into_iter().for_each(|part| bytes.extend_from_slice(part));
}

/// Takes what [`put`] has appended.
fn take<'a, const SIZE: usize>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = bytes.try_get_uint(SIZE).ok()?;
    bytes.split_off(..length as usize)
}
