//! Format of the row of a version.
//!
//! ```text
//! | kind u8 | created u64 | number u64 | tag u64 | clock u64 | wall clock u64 | size u32 | value |
//! ```
//! Kind 1: the value follows. Kind 2: it is in a row of its own, because the whole would not fit into an
//! item. Kinds 3 and 4 are 1 and 2 with a writer, whose length (u8) and name are before the value. They are
//! used since format level 6, and only for versions with a writer.
//!
//! Since format level 7, the highest bit of the kind marks the last key of a bulk removal. In place of a value,
//! it has `| tag u64, or 0 for any | first key |`.

use std::{io, mem};

use bytes::{Buf, Bytes};
use smallvec::SmallVec;

use super::row::{CLASS_VERSION, CLASS_VERSION_VALUE, Key, Origin, Row, VALUE_PIECE_SIZE, damaged, key_of};
use crate::machine::{Version, WRITER_SIZE_MAX};

/// Row of a version, without its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VersionRow {
    pub(crate) version: Version,
    pub(crate) clock_ms: u64,
    pub(crate) wall_ms: u64,
    /// Name of the writer, up to [`WRITER_SIZE_MAX`] bytes; empty if there is none.
    pub(crate) writer: Bytes,
    /// Other rows that this removal removes.
    pub(crate) bulk: Option<Bulk>,
}

/// Rows that are removed together with the key of a [`VersionRow`]: those from `first` up to that key that
/// have no version of their own at its revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bulk {
    pub(crate) first: Bytes,
    /// Tag of the rows; `None` for any.
    pub(crate) tag: Option<u64>,
}

impl VersionRow {
    /// Returns whether the value is in a row of its own.
    pub(crate) fn is_apart(&self) -> bool {
        let writer_size = if self.writer.is_empty() { 0 } else { 1 + self.writer.len() };
        VERSION_HEADER_SIZE + writer_size + self.version.size as usize > VALUE_PIECE_SIZE
    }

    /// Encodes the row with this `key` in the tree, with the value if it is not in a row of its own.
    pub(crate) fn encode(&self, key: &[u8], origin: Origin, value: &Bytes) -> Row {
        let Version { created, number, tag, size, .. } = self.version;
        let (kind, inline) =
            if self.is_apart() { (KIND_APART, Bytes::new()) } else { (KIND_INLINE, value.clone()) };
        let mut head = SmallVec::<u8, 128>::new();
        head.push(if self.writer.is_empty() { kind } else { kind + KINDS_WITH_WRITER });
        for number in [created, number, tag, self.clock_ms, self.wall_ms] {
            head.extend_from_slice_copy(&number.to_be_bytes());
        }
        head.extend_from_slice_copy(&size.to_be_bytes());
        if !self.writer.is_empty() {
            head.push(self.writer.len() as u8);
            head.extend_from_slice_copy(&self.writer);
        }
        if let Some(Bulk { first, tag }) = &self.bulk {
            head[0] |= BULK_BIT;
            head.extend_from_slice_copy(&tag.unwrap_or(0).to_be_bytes());
            head.extend_from_slice_copy(first);
        }
        Row::inline(key, origin, &head, inline)
    }

    /// Decodes the row with this `key` in the tree. Also returns the value, if it is not in a row of its own.
    pub(crate) fn decode(key: &[u8], row: &Bytes) -> io::Result<(Self, Option<Bytes>)> {
        let damaged = |what: &str| damaged(key, what);
        let (revision, _) = parts_of_key(key).ok_or_else(|| damaged("key of a version"))?;
        if row.len() < VERSION_HEADER_SIZE {
            return Err(damaged("version too short"));
        }
        let mut remaining = row.clone();
        let is_bulk = row[0] & BULK_BIT != 0;
        let mut kind = remaining.get_u8() & !BULK_BIT;
        let [created, number, tag, clock_ms, wall_ms] = std::array::from_fn(|_| remaining.get_u64());
        let size = remaining.get_u32();
        let version = Version { revision, created, number, tag, size };
        let mut writer = Bytes::new();
        if kind > KINDS_WITH_WRITER {
            kind -= KINDS_WITH_WRITER;
            let length = remaining.try_get_u8().map_or(0, usize::from);
            if length == 0 || length > remaining.len() {
                return Err(damaged("writer of a version"));
            }
            writer = remaining.split_to(length);
        }
        let mut bulk = None;
        if is_bulk {
            let tag = remaining.try_get_u64().map_err(|_| damaged("bulk removal too short"))?;
            bulk = Some(Bulk { first: mem::take(&mut remaining), tag: (tag != 0).then_some(tag) });
        }
        let decoded = Self { version, clock_ms, wall_ms, writer, bulk };
        match kind {
            KIND_INLINE if remaining.len() == size as usize => Ok((decoded, Some(remaining))),
            KIND_APART if remaining.is_empty() && decoded.is_apart() => Ok((decoded, None)),
            _ => Err(damaged("unknown kind of version")),
        }
    }
}

/// Returns whether a value of this size can be in a row of its own. The longest writer decides, because the
/// index has none.
pub(crate) fn may_be_apart(size: u32) -> bool {
    VERSION_HEADER_SIZE + 1 + WRITER_SIZE_MAX + size as usize > VALUE_PIECE_SIZE
}

/// Returns the key in the tree of a version of the machine's row `key`, or of its value, by its `class`.
pub(crate) fn version_key(class: u8, revision: u64, key: &[u8]) -> Key {
    key_of(class, &[&revision.to_be_bytes(), key])
}

/// Returns the revision and the machine's key of a key in the tree.
pub(crate) fn parts_of_key(key: &[u8]) -> Option<(u64, &[u8])> {
    let (revision, key) = key.get(1..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*revision), key))
}

/// As [`parts_of_key`], but `None` unless the key is that of a version or of its value.
pub(crate) fn version_of_row(key: &[u8]) -> Option<(u64, &[u8])> {
    parts_of_key(key).filter(|_| matches!(key[0], CLASS_VERSION | CLASS_VERSION_VALUE))
}

const KIND_INLINE: u8 = 1;
const KIND_APART: u8 = 2;
/// Number that is added to the kind of a version with a writer.
const KINDS_WITH_WRITER: u8 = 2;
/// Bit of the kind that marks a bulk removal.
const BULK_BIT: u8 = 0x80;
/// Size in bytes of the fields before the value.
pub(crate) const VERSION_HEADER_SIZE: usize = 1 + 5 * 8 + 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_stored_with_its_writer() {
        let key = version_key(CLASS_VERSION, 7, b"k");
        let long = Bytes::from(vec![b'w'; WRITER_SIZE_MAX]);
        for (writer, size, header) in [("", 3, 0), ("alice", 3, 6), ("alice", 16_500, 6)] {
            let version = Version { revision: 7, created: 5, number: 2, tag: 1, size };
            let row = VersionRow { version, clock_ms: 8, wall_ms: 9, writer: writer.into(), bulk: None };
            let value = Bytes::from(vec![1; size as usize]);
            let encoded =
                row.encode(&key, Origin { index: 1, n: 0 }, &value).value(&key, |_| Ok(None)).unwrap();
            let inline = if row.is_apart() { 0 } else { value.len() };
            assert_eq!(encoded.len(), VERSION_HEADER_SIZE + header + inline);
            assert_eq!(VersionRow::decode(&key, &encoded).unwrap(), (row, (inline > 0).then_some(value)));
            assert!(VersionRow::decode(&key, &encoded.slice(..VERSION_HEADER_SIZE + header / 2)).is_err());
        }
        // A long writer moves a value into a row of its own that fits without it.
        let size = (VALUE_PIECE_SIZE - VERSION_HEADER_SIZE) as u32;
        let version = Version { revision: 7, created: 7, number: 1, tag: 0, size };
        let row = |writer| VersionRow { version, clock_ms: 0, wall_ms: 0, writer, bulk: None };
        assert_eq!([Bytes::new(), long].map(|writer| row(writer).is_apart()), [false, true]);
        assert!(may_be_apart(size) && !may_be_apart(1_000));
    }
}
