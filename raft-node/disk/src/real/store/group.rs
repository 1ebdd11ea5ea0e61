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

use bytes::{Buf, BufMut, Bytes};

use crate::real::journal::journal_files::{Extent, Extents, JournalFiles, Position, Reader};
use crate::real::journal::{GROUP_HEAD_SIZE, UnsavedGroup};
use crate::real::rows::memory::{Memory, Value};
use crate::{damaged, has_checksums};

const INSERT: u8 = 0;
const REMOVE: u8 = 1;
const REMOVE_RANGE: u8 = 2;
const INSERT_FROM_LOG: u8 = 3;
const INSERT_FROM_LOG_IN_FILE: u8 = 4;

/// Number of bytes in which the length of a tree's name, of a key and of a value is written.
const TREE_LENGTH_SIZE: usize = 1;
const KEY_LENGTH_SIZE: usize = 2;
const VALUE_LENGTH_SIZE: usize = 4;

/// Group that is being collected. Its changes were checked, so their lengths fit into their fields.
pub(super) struct Group {
    /// Space for its header and its operations, or nothing if it has none.
    pub(super) bytes: Vec<u8>,
    /// Position at which it will be written.
    pub(super) begin: Position,
}

impl Group {
    /// Appends an insertion of the value that consists of `head` and `tail`. The end of `tail` is already at
    /// the extents `in_log`, which are in one file, and is not written again. Returns the extents of the
    /// whole value.
    pub(super) fn insert(
        &mut self,
        tree: &str,
        key: &[u8],
        head: &[u8],
        tail: &[u8],
        in_log: Extents,
    ) -> Extents {
        let size_in_log: usize = in_log.iter().map(|extent| extent.length as usize).sum();
        assert!(size_in_log <= tail.len(), "the log has {size_in_log} bytes of a tail of {}", tail.len());
        let written_tail = &tail[..tail.len() - size_in_log];
        let written_size = head.len() + written_tail.len();

        self.begin_operation(if in_log.is_empty() { INSERT } else { INSERT_FROM_LOG_IN_FILE }, tree, key);
        self.put_length(written_size, VALUE_LENGTH_SIZE);
        let written = self.begin.extent(self.bytes.len(), written_size);
        self.bytes.put_slice(head);
        self.bytes.put_slice(written_tail);
        if let Some(first) = in_log.first() {
            self.put_length(in_log.len(), 1);
            self.bytes.put_u32(first.file);
            for extent in &in_log {
                assert_eq!(extent.file, first.file, "an operation names only one file");
                self.bytes.put_u32(extent.offset);
                self.bytes.put_u32(extent.length);
            }
        }
        let mut extents = in_log;
        extents.insert(0, written);
        extents
    }

    /// Appends the removal of a key.
    pub(super) fn remove(&mut self, tree: &str, key: &[u8]) {
        self.begin_operation(REMOVE, tree, key);
    }

    /// Appends the removal of a range.
    pub(super) fn remove_range(&mut self, tree: &str, from: &[u8], to: Option<&[u8]>) {
        assert!(to.is_none_or(|to| !to.is_empty()), "an empty end would be read as no end");
        self.begin_operation(REMOVE_RANGE, tree, from);
        self.put_field(to.unwrap_or_default(), KEY_LENGTH_SIZE);
    }

    /// Appends the fields with which every operation begins.
    fn begin_operation(&mut self, kind: u8, tree: &str, key: &[u8]) {
        if self.bytes.is_empty() {
            // The journal fills in the header when it writes the group.
            self.bytes.resize(GROUP_HEAD_SIZE, 0);
        }
        self.bytes.put_u8(kind);
        self.put_field(tree.as_bytes(), TREE_LENGTH_SIZE);
        self.put_field(key, KEY_LENGTH_SIZE);
    }

    fn put_field(&mut self, field: &[u8], length_size: usize) {
        self.put_length(field.len(), length_size);
        self.bytes.put_slice(field);
    }

    fn put_length(&mut self, length: usize, length_size: usize) {
        let length = length as u64;
        assert!(
            length < 1 << (8 * length_size),
            "a length of {length} does not fit into {length_size} bytes"
        );
        self.bytes.put_uint(length, length_size);
    }
}

/// Returns the combined changes of `groups`.
pub(super) fn load(groups: &[UnsavedGroup], files: &JournalFiles) -> io::Result<Memory> {
    let mut memory = Memory::default();
    let mut reader = Reader::new(files);
    for group in groups {
        replay(group, &mut memory, &mut reader)?;
    }
    Ok(memory)
}

/// Applies the changes of a group to `memory`. Their values share its memory.
///
/// A flipped bit must be within a value that has its own checksum. Then only that item is damaged, and can be repaired.
fn replay(group: &UnsavedGroup, memory: &mut Memory, reader: &mut Reader<'_>) -> io::Result<()> {
    let operations = group.read(reader)?;
    let mut decoder = Decoder { begin: group.begin, operations: &operations, remaining: &operations };
    let mut unexplained = group.damaged_at.map(|at| group.begin.extent(GROUP_HEAD_SIZE + at, 1).offset);
    while !decoder.remaining.is_empty() {
        let Some((tree, operation)) = decoder.operation() else {
            return Err(damaged("a group of the journal holds no changes"));
        };
        match operation {
            Operation::Insert { key, head, written, in_log } => {
                let value = written.offset..written.offset + written.length;
                unexplained.take_if(|offset| value.contains(offset) && has_checksums(tree));
                let tail = reader.read(&in_log)?;
                let mut extents = in_log;
                extents.insert(0, written);
                memory.insert(tree, key, Value { head, tail, extents });
            }
            Operation::Remove { key } => memory.remove(tree, key),
            Operation::RemoveRange { from, to } => memory.remove_range(tree, from, to),
        }
    }
    if unexplained.is_some() {
        return Err(damaged(format!("group {} of the journal has a wrong checksum", group.number)));
    }
    Ok(())
}

/// Decoded change of a tree.
enum Operation<'a> {
    Insert {
        key: &'a [u8],
        /// Part of the value that is in the group itself, and its extent.
        head: Bytes,
        written: Extent,
        /// Parts of log entries with which the value continues.
        in_log: Extents,
    },
    Remove {
        key: &'a [u8],
    },
    RemoveRange {
        from: &'a [u8],
        to: Option<&'a [u8]>,
    },
}

/// Reads the operations of a group. Its methods return `None` if the bytes do not have the format.
struct Decoder<'a> {
    /// Position of the group.
    begin: Position,
    operations: &'a Bytes,
    remaining: &'a [u8],
}

impl<'a> Decoder<'a> {
    /// Takes the next operation, with the name of its tree.
    fn operation(&mut self) -> Option<(&'a str, Operation<'a>)> {
        let kind = self.remaining.try_get_u8().ok()?;
        let tree = str::from_utf8(self.field(TREE_LENGTH_SIZE)?).ok()?;
        let key = self.field(KEY_LENGTH_SIZE)?;
        let operation = match kind {
            REMOVE => Operation::Remove { key },
            REMOVE_RANGE => {
                let end = self.field(KEY_LENGTH_SIZE)?;
                Operation::RemoveRange { from: key, to: (!end.is_empty()).then_some(end) }
            }
            INSERT | INSERT_FROM_LOG | INSERT_FROM_LOG_IN_FILE => {
                let offset = self.offset() + VALUE_LENGTH_SIZE;
                let head = self.operations.slice_ref(self.field(VALUE_LENGTH_SIZE)?);
                let written = self.begin.extent(offset, head.len());
                let in_log = if kind == INSERT { Extents::new() } else { self.extents(kind)? };
                Operation::Insert { key, head, written, in_log }
            }
            _ => return None,
        };
        Some((tree, operation))
    }

    /// Takes the extents in the log that follow the head of a value.
    fn extents(&mut self, kind: u8) -> Option<Extents> {
        let count = self.remaining.try_get_u8().ok()?;
        let file = if kind == INSERT_FROM_LOG_IN_FILE { self.number()? } else { self.begin.file };
        let mut extents = Extents::new();
        for _ in 0..count {
            extents.push(Extent { file, offset: self.number()?, length: self.number()? });
        }
        Some(extents)
    }

    fn field(&mut self, length_size: usize) -> Option<&'a [u8]> {
        let length = self.remaining.try_get_uint(length_size).ok()?;
        self.remaining.split_off(..length as usize)
    }

    fn number(&mut self) -> Option<u32> {
        self.remaining.try_get_u32().ok()
    }

    /// Returns the distance of the next byte from the beginning of the group's header.
    fn offset(&self) -> usize {
        GROUP_HEAD_SIZE + self.operations.len() - self.remaining.len()
    }
}
