//! Format of the rows on the disk: two trees per generation of the state, classes of keys, and the layout of
//! the items.
//!
//! ```text
//! tree sm.<generation>
//! 0x00 | the machine's key                   row
//! 0x01 | session id u64 [| sequence u64]     row (value: session.rs)
//! 0x02                                       version u8 = 3 + format level | crc32c u32 of the rest | state head (CBOR)
//! 0x04 | revision u64 | the machine's key    row (value: version_row.rs), since format level 1
//! 0x05 | revision u64 | the machine's key    row: large value of such a version
//! 0x06 | ...                                 row (notes.rs), since format level 8
//! 0x07 | revision u64 | the machine's key    row (lost_history.rs)
//!
//! tree sm.<generation>.pieces
//! 0x03 | log index u64 | n u32 | piece u32   crc32c u32 of key and bytes | piece of a large value
//!
//! row item: version u8 = 1 | kind u8 | crc32c u32 of key, kind and the rest | log index u64 | n u32
//!           then, kind 0: the value            kind 1: length u32 | hash of the value u128; stored in pieces
//! ```
//!
//! Numbers are big-endian. (log index, n) identifies the write that created the row: the n-th change of that
//! entry. It is also a part of the keys of the pieces, so these are always new. No item exceeds
//! [`PIECE_SIZE_MAX`], whatever the size of the value, which keeps the leaves of the store small. Pieces are
//! in a separate tree from the rows that every round writes, because sled rewrites a leaf with all of its
//! items after ten changes in it.

use std::io;

use bytes::{Buf, Bytes};
use smallvec::SmallVec;

use crate::command::HUGE_COMMAND_SIZE_MAX;
use crate::disk::{self, FlippedBit, KEY_SIZE_MAX, LogSource, PIECE_SIZE_MAX, TAIL_SIZE_MIN, join};
use crate::machine::ROW_KEY_SIZE_MAX;
use crate::state::hash;
use crate::state::head::StateHead;
use crate::state::levels::LEVEL;
use crate::state::newer_format::NewerFormat;

/// Rows of the state machine.
pub(crate) const CLASS_USER: u8 = 0x00;
/// Sessions and their records.
pub(crate) const CLASS_SESSION: u8 = 0x01;
/// State head.
pub(crate) const CLASS_HEAD: u8 = 0x02;
/// Pieces of large values.
pub(crate) const CLASS_PIECE: u8 = 0x03;
/// Versions of the machine's versioned rows.
pub(crate) const CLASS_VERSION: u8 = 0x04;
/// Large values of these versions.
pub(crate) const CLASS_VERSION_VALUE: u8 = 0x05;
/// First byte after those of all classes of the replicated state.
pub(crate) const CLASSES_END: u8 = 0x06;
/// Notes of this node. They are in no hash and no snapshot.
pub(crate) const CLASS_NOTE: u8 = CLASSES_END;
/// Stand-ins for the versions that this node has lost. They are in no hash and no snapshot either.
pub(crate) const CLASS_STAND_IN: u8 = 0x07;
/// Maximum size in bytes of a value in one item of the store, which also contains a header. Larger values are
/// split into pieces of this size.
pub(crate) const VALUE_PIECE_SIZE: usize = PIECE_SIZE_MAX - HEADER_SIZE;

// The class byte precedes the machine's key, and the revision if there is one.
const _: () = assert!(ROW_KEY_SIZE_MAX + 9 <= KEY_SIZE_MAX);

const VERSION: u8 = 1;
/// Version of a state head of format level 0. Each level has the next one, which earlier programs refuse.
/// Version 1 also contained the effects of a save, and version 2 a different hash of the sessions.
const HEAD_VERSION: u8 = 3;
const KIND_INLINE: u8 = 0;
const KIND_PIECES: u8 = 1;
/// Size of the fields before the value in a row item: version, kind, checksum, log index and n.
const HEADER_SIZE: usize = 1 + 1 + 4 + 8 + 4;
/// Position of the log index in a row item.
const ORIGIN_AT: usize = 1 + 1 + 4;
/// Size of the fields after the header if the value is stored in pieces: length and hash.
const PIECES_HEAD_SIZE: usize = 4 + 16;

/// Key in the tree. Most need no allocation.
pub(crate) type Key = SmallVec<u8, 128>;

/// Returns the key of a class that consists of these parts.
pub(crate) fn key_of(class: u8, parts: &[&[u8]]) -> Key {
    let mut key = Key::from([class]);
    parts.iter().for_each(|part| key.extend_from_slice_copy(part));
    key
}

/// Returns the item of a state head.
pub(crate) fn encode_head(head: &StateHead) -> io::Result<Bytes> {
    let bytes = head.to_bytes()?;
    Ok([&[HEAD_VERSION + head.level()], &crc32c::crc32c(&bytes).to_be_bytes()[..], &bytes].concat().into())
}

/// Decodes the item of a state head.
pub(crate) fn decode_head(item: &[u8]) -> io::Result<StateHead> {
    let damaged = |what: &str| damaged(&[CLASS_HEAD], what);
    let (&[version, ref crc @ ..], head) =
        item.split_first_chunk::<5>().ok_or_else(|| damaged("it is too short"))?;
    if *crc != crc32c::crc32c(head).to_be_bytes() {
        return Err(damaged("checksum"));
    }
    if !(HEAD_VERSION..=HEAD_VERSION + LEVEL).contains(&version) {
        NewerFormat::check("the data", StateHead::level_in(head))?;
        return Err(damaged(&format!("its format {version} is unknown")));
    }
    StateHead::from_bytes(head).map_err(|error| damaged(&error))
}

/// Item in two parts: what the state has encoded, and then a value that shares the memory of its log entry.
pub(crate) type Parts = (Bytes, Bytes);

/// Valid item of a row. It is encoded once, when the row is set. Only then it has a second part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row(pub(crate) Bytes, pub(crate) Bytes);

/// Write that created a row: the n-th change of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct Origin {
    pub(crate) index: u64,
    pub(crate) n: u32,
}

impl Row {
    /// Creates the row for a value, which is stored inline if it fits into an item. The pieces of a larger
    /// value must be written separately.
    pub(crate) fn of(key: &[u8], origin: Origin, value: &Bytes) -> Self {
        if value.len() <= VALUE_PIECE_SIZE {
            return Self::inline(key, origin, &[], value.clone());
        }
        // The size was checked when the value was set.
        let head = [&(value.len() as u32).to_be_bytes()[..], &hash::hash(value).to_be_bytes()].concat();
        Self::new(key, KIND_PIECES, origin, &head, Bytes::new())
    }

    /// Creates the row for a value of two parts, which fits into an item.
    pub(crate) fn inline(key: &[u8], origin: Origin, head: &[u8], tail: Bytes) -> Self {
        Self::new(key, KIND_INLINE, origin, head, tail)
    }

    fn new(key: &[u8], kind: u8, Origin { index, n }: Origin, head: &[u8], tail: Bytes) -> Self {
        let (small, tail) =
            if tail.len() < TAIL_SIZE_MIN { (tail, Bytes::new()) } else { (Bytes::new(), tail) };
        let mut item = Vec::with_capacity(HEADER_SIZE + head.len() + small.len());
        item.extend_from_slice(&[VERSION, kind, 0, 0, 0, 0]);
        item.extend_from_slice(&index.to_be_bytes());
        item.extend_from_slice(&n.to_be_bytes());
        item.extend_from_slice(head);
        item.extend_from_slice(&small);
        let crc = crc32c::crc32c_append(item_crc(key, &item), &tail);
        item[2..ORIGIN_AT].copy_from_slice(&crc.to_be_bytes());
        Self(item.into(), tail)
    }

    /// Checks an item. If it is damaged, the error is `InvalidData` and names the key.
    pub(crate) fn decode(key: &[u8], item: Bytes) -> io::Result<Self> {
        let what = match item[..] {
            _ if item.len() < HEADER_SIZE => "item too short",
            [version, ..] if version != VERSION => "unknown version",
            _ if item[2..ORIGIN_AT] != item_crc(key, &item).to_be_bytes() => "checksum",
            [_, KIND_INLINE, ..] => return Ok(Self(item, Bytes::new())),
            [_, KIND_PIECES, ..] if item.len() == HEADER_SIZE + PIECES_HEAD_SIZE => {
                return Ok(Self(item, Bytes::new()));
            }
            _ => "unknown kind",
        };
        Err(damaged(key, what))
    }

    pub(crate) fn origin(&self) -> Origin {
        let mut origin = &self.0[ORIGIN_AT..];
        Origin { index: origin.get_u64(), n: origin.get_u32() }
    }

    /// Returns the hash of this row, which is added to the state hash.
    pub(crate) fn hash(&self, key: &[u8]) -> u128 {
        let (length, item) = ((key.len() as u64).to_be_bytes(), &self.0[..]);
        hash::hash_all([
            &length,
            key,
            &item[ORIGIN_AT..HEADER_SIZE],
            &item[1..2],
            &item[HEADER_SIZE..],
            &self.1,
        ])
    }

    /// Returns the length of the value in bytes, if it is stored in pieces.
    fn large_size(&self) -> Option<usize> {
        (self.0[1] == KIND_PIECES).then(|| (&self.0[HEADER_SIZE..]).get_u32() as usize)
    }

    /// Returns the keys of the pieces of the value, if it is stored in pieces.
    pub(crate) fn piece_keys(&self) -> impl Iterator<Item = Key> {
        let count = self.large_size().unwrap_or(0).div_ceil(VALUE_PIECE_SIZE) as u32;
        (0..count).map(|piece| key_of(CLASS_PIECE, &[&self.0[ORIGIN_AT..HEADER_SIZE], &piece.to_be_bytes()]))
    }

    /// Returns the pieces of its `value` as items, if it is stored in pieces.
    pub(crate) fn piece_items(&self, value: &Bytes) -> impl Iterator<Item = (Key, Parts)> {
        self.piece_keys().zip(value.chunks(VALUE_PIECE_SIZE)).map(|(key, bytes)| {
            let crc = Bytes::copy_from_slice(&piece_crc(&key, bytes));
            (key, (crc, value.slice_ref(bytes)))
        })
    }

    /// Returns the value of the row with this `key`. `get` returns the item of a piece.
    pub(crate) fn value(
        &self,
        key: &[u8],
        get: impl Fn(&[u8]) -> io::Result<Option<Bytes>>,
    ) -> io::Result<Bytes> {
        let Some(size) = self.large_size() else { return Ok(join(&self.0.slice(HEADER_SIZE..), &self.1)) };
        let mut value = Vec::with_capacity(size.min(HUGE_COMMAND_SIZE_MAX));
        for piece in self.piece_keys() {
            let item = get(&piece)?.ok_or_else(|| damaged(key, "a piece is missing"))?;
            value.extend_from_slice(
                piece_bytes(&piece, &item).ok_or_else(|| damaged(key, "checksum of a piece"))?,
            );
        }
        if value.len() == size { Ok(value.into()) } else { Err(damaged(key, "length of the pieces")) }
    }
}

/// Returns the second part of an item of the machine, with the log entry that has it.
pub(crate) fn source_of(key: &[u8], (head, tail): &Parts) -> LogSource {
    // Other values of the same command may come first, but most commands have one.
    let piece = key.last_chunk().filter(|_| key[0] == CLASS_PIECE).map(|piece| u32::from_be_bytes(*piece));
    let mut origin = if piece.is_some() { &key[1..] } else { &head[ORIGIN_AT..] };
    LogSource { tail: tail.clone(), index: origin.get_u64(), piece }
}

/// Returns the bytes in the item of a piece, unless it is damaged.
pub(crate) fn piece_bytes<'a>(key: &[u8], item: &'a [u8]) -> Option<&'a [u8]> {
    let (crc, bytes) = item.split_first_chunk()?;
    (*crc == piece_crc(key, bytes)).then_some(bytes)
}

/// Returns whether a damaged item has the checksum of a valid one, or all that follows it.
pub(crate) fn is_same_row(damaged: &[u8], valid: &[u8]) -> bool {
    damaged.len() == valid.len()
        && (damaged[2..ORIGIN_AT] == valid[2..ORIGIN_AT] || damaged[ORIGIN_AT..] == valid[ORIGIN_AT..])
}

/// Returns what a damaged row or piece was if a single bit has flipped. Only a hash can confirm that.
pub(crate) fn guess_original(key: &[u8], item: &[u8]) -> Option<Bytes> {
    let is_piece = key[0] == CLASS_PIECE;
    let crc_at = if is_piece { 0 } else { 2 };
    let mut guess = item.to_vec();
    let (stored, covered) = guess.get_mut(crc_at..)?.split_first_chunk_mut()?;
    let computed = if is_piece { u32::from_be_bytes(piece_crc(key, covered)) } else { item_crc(key, item) };
    let difference = computed ^ u32::from_be_bytes(*stored);
    if difference.is_power_of_two() {
        *stored = computed.to_be_bytes();
    } else {
        let FlippedBit { offset, mask } = FlippedBit::find(covered.len(), difference)?;
        covered[offset] ^= mask;
    }
    Some(guess.into())
}

/// Returns the value in a damaged item, which must not be served.
pub(crate) fn unverified_value(item: &Bytes) -> Bytes {
    item.slice(HEADER_SIZE.min(item.len())..)
}

/// Returns the origin in a damaged item.
pub(crate) fn unverified_origin(item: &[u8]) -> Origin {
    item.get(ORIGIN_AT..HEADER_SIZE)
        .map_or_else(Origin::default, |mut origin| Origin { index: origin.get_u64(), n: origin.get_u32() })
}

/// Returns the checksum of a row item. It covers the key, the kind, and everything after the checksum.
fn item_crc(key: &[u8], item: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(crc32c::crc32c(key), &item[1..2]);
    crc32c::crc32c_append(crc, &item[ORIGIN_AT..])
}

fn piece_crc(key: &[u8], bytes: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(key), bytes).to_be_bytes()
}

/// Returns the next possible key after `key`.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Returns the error for a damaged row.
pub(crate) fn damaged(key: &[u8], what: &str) -> io::Error {
    disk::damaged(format!("damaged row {}: {what}", key[..key.len().min(64)].escape_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_of_a_row_item_is_seen() {
        let key = b"\x00key";
        for value in [Bytes::from_static(b"value"), Bytes::new(), Bytes::from(vec![7; VALUE_PIECE_SIZE + 1])]
        {
            let row = Row::of(key, Origin { index: 9, n: 3 }, &value);
            let item = join(&row.0, &row.1);
            assert_eq!(Row::decode(key, item.clone()).unwrap().hash(key), row.hash(key));
            assert!(Row::decode(b"\x00kez", item.clone()).is_err(), "an item under another key");
            for bit in 0..item.len() * 8 {
                let mut broken = item.to_vec();
                broken[bit / 8] ^= 1 << (bit % 8);
                let error = Row::decode(key, broken.into()).unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::InvalidData);
                assert!(error.to_string().contains("\\x00key"), "{error}");
            }
            for length in 0..item.len() {
                assert!(Row::decode(key, item.slice(..length)).is_err());
            }
        }
    }

    #[test]
    fn a_row_item_is_pinned() {
        let Row(head, tail) = Row::of(b"k", Origin { index: 1, n: 2 }, &"v".into());
        let item = join(&head, &tail);
        assert_eq!(&item[..2], [1, 0]);
        assert_eq!(&item[6..], b"\0\0\0\0\0\0\0\x01\0\0\0\x02v");
    }
}
