//! Format of the rows on the disk: two trees per generation of the state, classes of keys, and the layout of
//! the items.
//!
//! ```text
//! tree sm.<generation>
//! 0x00 | the machine's key                   row
//! 0x01 | session id u64 [| sequence u64]     row (value: session.rs)
//! 0x02                                       version u8 = 3 + format level | crc32c u32 of the rest | state head (CBOR)
//! 0x04 | revision u64 | the machine's key    row (value: versions.rs), since format level 1
//! 0x05 | revision u64 | the machine's key    row: large value of such a version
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

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::disk::{CutPoint, KEY_SIZE_MAX, LogSource, PIECE_SIZE_MAX, Store, StoreChange};
use crate::machine::{ROW_KEY_SIZE_MAX, ROW_VALUE_SIZE_MAX, RowVisitor};
use crate::plant;
use crate::state::hash;
use crate::state::head::{LARGE_LEVEL, LEVEL, PACKED_LEVEL, StateHead};

/// Rows of the state machine.
pub(super) const CLASS_USER: u8 = 0x00;
/// Sessions and their records.
pub(super) const CLASS_SESSION: u8 = 0x01;
/// State head.
pub(super) const CLASS_HEAD: u8 = 0x02;
/// Pieces of large values.
pub(super) const CLASS_PIECE: u8 = 0x03;
/// Versions of the machine's versioned rows.
pub(super) const CLASS_VERSION: u8 = 0x04;
/// Large values of these versions.
pub(super) const CLASS_VERSION_VALUE: u8 = 0x05;
/// Maximum size in bytes of a value in one item of the store, which also contains a header. Larger values are
/// split into pieces of this size.
pub(super) const VALUE_PIECE_SIZE: usize = PIECE_SIZE_MAX - HEADER_SIZE;

// The class byte precedes the machine's key, and the revision if there is one.
const _: () = assert!(ROW_KEY_SIZE_MAX + 9 <= KEY_SIZE_MAX);

const VERSION: u8 = 1;
/// Version of a state head of format level 0. Each level has the next one, which earlier programs refuse.
/// Version 1 also contained the effects of a save, and version 2 a different hash of the sessions.
const HEAD_VERSION: u8 = 3;
const KIND_INLINE: u8 = 0;
const KIND_PIECES: u8 = 1;
/// Number of rows that a scan requests from the store at once: it doubles with each request, from the first
/// number to the second.
const BATCH_ROWS_FIRST: usize = 8;
const BATCH_ROWS: usize = 128;
/// Size of the fields before the value in a row item: version, kind, checksum, log index and n.
const HEADER_SIZE: usize = 1 + 1 + 4 + 8 + 4;
/// Position of the log index in a row item.
const ORIGIN_AT: usize = 1 + 1 + 4;
/// Size of the fields after the header if the value is stored in pieces: length and hash.
const PIECES_HEAD_SIZE: usize = 4 + 16;

/// Keys with their new items; `None` removes the key.
pub(super) type Items = Vec<(Bytes, Option<Bytes>)>;

/// Returns the key and item of a state head.
pub(super) fn head_item(head: &StateHead) -> io::Result<(Bytes, Option<Bytes>)> {
    let version = HEAD_VERSION + head.level();
    let head = head.to_bytes().map_err(io::Error::other)?;
    let mut item = BytesMut::with_capacity(5 + head.len());
    item.put_u8(version);
    item.put_u32(crc32c::crc32c(&head));
    item.put_slice(&head);
    Ok((Bytes::from_static(&[CLASS_HEAD]), Some(item.freeze())))
}

/// Valid item of a row. It is encoded once, when the row is set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row(Bytes);

/// Write that created a row: the n-th change of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin {
    pub(super) index: u64,
    pub(super) n: u32,
}

impl Row {
    /// Creates the row for a value, which is stored inline if it fits into an item. The pieces of a larger
    /// value must be written separately.
    pub(super) fn of(key: &[u8], origin: Origin, value: &[u8]) -> Self {
        if value.len() <= VALUE_PIECE_SIZE {
            return Self::inline(key, origin, [value, &[]]);
        }
        // ROW_VALUE_SIZE_MAX was checked when the value was set.
        let (length, hash) = (value.len() as u32, hash::hash(value));
        Self::new(key, KIND_PIECES, origin, [&length.to_be_bytes(), &hash.to_be_bytes()])
    }

    /// Creates the row for a value of two parts, which fits into an item.
    pub(super) fn inline(key: &[u8], origin: Origin, value: [&[u8]; 2]) -> Self {
        Self::new(key, KIND_INLINE, origin, value)
    }

    fn new(key: &[u8], kind: u8, Origin { index, n }: Origin, [first, second]: [&[u8]; 2]) -> Self {
        let mut item =
            [&[VERSION, kind, 0, 0, 0, 0], &index.to_be_bytes()[..], &n.to_be_bytes(), first, second]
                .concat();
        let crc = item_crc(key, &item);
        item[2..ORIGIN_AT].copy_from_slice(&crc.to_be_bytes());
        Self(item.into())
    }

    /// Checks an item. If it is damaged, the error is `InvalidData` and names the key.
    pub(super) fn decode(key: &[u8], item: Bytes) -> io::Result<Self> {
        let what = match item[..] {
            _ if item.len() < HEADER_SIZE => "item too short",
            [version, ..] if version != VERSION => "unknown version",
            _ if item[2..ORIGIN_AT] != item_crc(key, &item).to_be_bytes() => "checksum",
            [_, KIND_INLINE, ..] => return Ok(Self(item)),
            [_, KIND_PIECES, ..] if item.len() == HEADER_SIZE + PIECES_HEAD_SIZE => return Ok(Self(item)),
            _ => "unknown kind",
        };
        Err(damaged(key, what))
    }

    pub(super) fn item(&self) -> &Bytes {
        &self.0
    }

    pub(super) fn origin(&self) -> Origin {
        let mut origin = &self.0[ORIGIN_AT..];
        Origin { index: origin.get_u64(), n: origin.get_u32() }
    }

    /// Returns the value, unless it is stored in pieces.
    pub(super) fn value(&self) -> Option<Bytes> {
        (self.0[1] == KIND_INLINE).then(|| self.0.slice(HEADER_SIZE..))
    }

    /// Returns the hash of this row, which is added to the state hash.
    pub(super) fn hash(&self, key: &[u8]) -> u128 {
        let (length, item) = ((key.len() as u64).to_be_bytes(), &self.0[..]);
        hash::hash_all([&length, key, &item[ORIGIN_AT..HEADER_SIZE], &item[1..2], &item[HEADER_SIZE..]])
    }

    /// Returns the pieces of the value, if it is stored in pieces.
    pub(super) fn pieces(&self) -> Option<PieceSet> {
        let length = || (&self.0[HEADER_SIZE..]).get_u32();
        (self.0[1] == KIND_PIECES).then(|| PieceSet { origin: self.origin(), length: length() })
    }

    /// Returns the pieces of `value` as items, if it is stored in pieces.
    pub(super) fn piece_items(&self, value: &Bytes) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
        let keys = self.pieces().into_iter().flat_map(|set| set.keys());
        keys.zip(value.chunks(VALUE_PIECE_SIZE)).map(|(key, bytes)| {
            let mut item = BytesMut::with_capacity(4 + bytes.len());
            item.put_u32(crc32c::crc32c_append(crc32c::crc32c(&key), bytes));
            item.put_slice(bytes);
            (key, Some(item.freeze()))
        })
    }
}

/// Returns the log entry that has most of the value in an item of the state.
fn entry_of(key: &[u8], item: &[u8]) -> Option<LogSource> {
    let number = |bytes: &[u8]| Some(u64::from_be_bytes(*bytes.first_chunk()?));
    match key.first()? {
        // Other values of the same command may come first, but most commands have one.
        &CLASS_PIECE => {
            let piece = u32::from_be_bytes(*key.last_chunk()?);
            Some(LogSource { index: number(&key[1..])?, piece: Some(piece) })
        }
        &CLASS_VERSION | &CLASS_USER => {
            Some(LogSource { index: number(item.get(ORIGIN_AT..)?)?, piece: None })
        }
        _ => None,
    }
}

/// Returns the checksum of a row item. It covers the key, the kind, and everything after the checksum.
fn item_crc(key: &[u8], item: &[u8]) -> u32 {
    let crc = crc32c::crc32c_append(crc32c::crc32c(key), &item[1..2]);
    crc32c::crc32c_append(crc, &item[ORIGIN_AT..])
}

/// Pieces of one large value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PieceSet {
    pub(super) origin: Origin,
    /// Length of the value in bytes.
    pub(super) length: u32,
}

impl PieceSet {
    fn key(self, piece: u32) -> [u8; 17] {
        let mut key = [CLASS_PIECE; 17];
        key[1..9].copy_from_slice(&self.origin.index.to_be_bytes());
        key[9..13].copy_from_slice(&self.origin.n.to_be_bytes());
        key[13..].copy_from_slice(&piece.to_be_bytes());
        key
    }

    fn count(self) -> u32 {
        self.length.div_ceil(VALUE_PIECE_SIZE as u32)
    }

    /// Returns the keys of all pieces.
    pub(super) fn keys(&self) -> impl Iterator<Item = Bytes> + use<> {
        let set = *self;
        (0..set.count()).map(move |piece| Bytes::copy_from_slice(&set.key(piece)))
    }
}

/// One generation of the state in the store.
#[derive(Clone)]
pub(super) struct Tree {
    store: Arc<dyn Store>,
    name: Arc<str>,
    pieces_name: Arc<str>,
    pub(super) generation: u64,
}

impl Tree {
    pub(super) fn new(store: Arc<dyn Store>, generation: u64) -> Self {
        let name = format!("{TREE_PREFIX}{generation}");
        let pieces_name = format!("{name}.pieces").into();
        Self { store, name: name.into(), pieces_name, generation }
    }

    /// Returns whether a tree of the store belongs to this generation.
    pub(super) fn owns(&self, name: &str) -> bool {
        *self.name == *name || *self.pieces_name == *name
    }

    /// Returns the state head of the last save, if there was one.
    pub(super) fn head(&self) -> io::Result<Option<StateHead>> {
        let damaged = |what: &str| damaged(&[CLASS_HEAD], what);
        let Some(item) = self.get(&[CLASS_HEAD])? else { return Ok(None) };
        let (&version, item) = item.split_first().ok_or_else(|| damaged("it is empty"))?;
        if !(HEAD_VERSION..=HEAD_VERSION + LEVEL).contains(&version) {
            let what = "a newer version of this program wrote it, or it is damaged";
            return Err(damaged(&format!("its format {version} is unknown: {what}")));
        }
        let (crc, head) = item.split_first_chunk().ok_or_else(|| damaged("it is too short"))?;
        if u32::from_be_bytes(*crc) != crc32c::crc32c(head) {
            return Err(damaged("checksum"));
        }
        StateHead::from_bytes(head).map(Some).map_err(|error| damaged(&error))
    }

    /// Lets the versions share rows of the database, and their values stay in the journal, if all members can
    /// read that at format level `level`.
    pub(super) fn pack(&self, level: u8) {
        if level >= LARGE_LEVEL {
            self.store.keep_values(&self.name, CLASS_VERSION);
            self.store.keep_values(&self.pieces_name, CLASS_PIECE);
        } else if level >= PACKED_LEVEL {
            self.store.pack(&self.name, CLASS_VERSION);
        }
    }

    /// Removes both trees.
    pub(super) fn remove_all(&self) -> io::Result<()> {
        self.store.remove_range(&self.name, &[], None)?;
        self.store.remove_range(&self.pieces_name, &[], None)
    }

    /// Returns the name of the store's tree that contains `key`.
    fn name_of(&self, key: &[u8]) -> &str {
        match key {
            [CLASS_PIECE, ..] => &self.pieces_name,
            _ => &self.name,
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.store.get(self.name_of(key), key)
    }

    /// Sets and removes items atomically: `rows`, and then `items`.
    pub(super) fn write<'a>(
        &self,
        items: &'a Items,
        rows: impl IntoIterator<Item = (&'a Bytes, Option<&'a Row>)>,
    ) -> io::Result<()> {
        let rows = rows.into_iter().map(|(key, row)| (key, row.map(Row::item)));
        let (changes, entries): (Vec<_>, Vec<_>) = rows
            .chain(items.iter().map(|(key, item)| (key, item.as_ref())))
            .map(|(key, item)| match item {
                Some(item) => ((self.name_of(key), StoreChange::Insert(key, item)), entry_of(key, item)),
                None => ((self.name_of(key), StoreChange::Remove(key)), None),
            })
            .unzip();
        if changes.iter().any(|(_, change)| matches!(change, StoreChange::Insert(..))) {
            self.store.reach(CutPoint::Apply)?;
        }
        if plant::APPLIED_AGAIN_AFTER_CRASH.is_planted() {
            return changes.iter().try_for_each(|change| self.store.write(&[*change]));
        }
        self.store.write_from_log(&changes, &entries)
    }

    /// Returns the rows of a range within one of the two trees.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.store.range(self.name_of(from), from, to, limit)
    }

    /// Returns the value of a row.
    pub(super) fn value(&self, key: &[u8], row: &Row) -> io::Result<Bytes> {
        row.pieces().map_or_else(|| Ok(row.value().unwrap_or_default()), |set| self.read_pieces(key, set))
    }

    /// Returns the value of an item in this tree.
    pub(super) fn item_value(&self, key: &[u8], item: Bytes) -> io::Result<Bytes> {
        self.value(key, &Row::decode(key, item)?)
    }

    fn read_pieces(&self, row_key: &[u8], set: PieceSet) -> io::Result<Bytes> {
        if set.length as usize > ROW_VALUE_SIZE_MAX {
            return Err(damaged(row_key, "value too long"));
        }
        let mut value = BytesMut::with_capacity(set.length as usize);
        for piece in 0..set.count() {
            let key = set.key(piece);
            let item = self.get(&key)?.ok_or_else(|| damaged(row_key, "a piece is missing"))?;
            let Some((crc, bytes)) = item.split_first_chunk() else {
                return Err(damaged(row_key, "a piece is too short"));
            };
            if u32::from_be_bytes(*crc) != crc32c::crc32c_append(crc32c::crc32c(&key), bytes) {
                return Err(damaged(row_key, "checksum of a piece"));
            }
            value.extend_from_slice(bytes);
        }
        if value.len() != set.length as usize {
            return Err(damaged(row_key, "length of the pieces"));
        }
        Ok(value.freeze())
    }

    /// Calls `each` with the rows of this tree, with `layer` on top, in ascending order until it breaks. A
    /// key in `layer` has the value that `value` returns, whatever the tree contains.
    pub(super) fn scan<T>(
        &self,
        layer: &BTreeMap<Bytes, T>,
        value: impl Fn(&T) -> Option<Bytes>,
        from: &[u8],
        to: &[u8],
        each: &mut RowVisitor<'_>,
    ) -> io::Result<()> {
        if from >= to {
            return Ok(());
        }
        let mut over = layer.range(Bytes::copy_from_slice(from)..Bytes::copy_from_slice(to)).peekable();
        let mut next = Bytes::copy_from_slice(from);
        // The number of rows that `each` will accept is unknown, so the first request is small.
        let mut asked = BATCH_ROWS_FIRST;
        loop {
            let batch = self.range(&next, Some(to), asked)?;
            let last = (batch.len() == asked).then(|| batch.last().map(|(key, _)| key.clone())).flatten();
            for (key, item) in batch {
                while let Some((over_key, entry)) = over.next_if(|(over_key, _)| **over_key < key) {
                    if let Some(value) = value(entry)
                        && each(over_key.clone(), value)?.is_break()
                    {
                        return Ok(());
                    }
                }
                if over.peek().is_none_or(|(over_key, _)| **over_key != key) {
                    let value = self.item_value(&key, item)?;
                    if each(key, value)?.is_break() {
                        return Ok(());
                    }
                }
            }
            let Some(last) = last else { break };
            next = successor(&last);
            asked = (2 * asked).min(BATCH_ROWS);
        }
        for (over_key, entry) in over {
            if let Some(value) = value(entry)
                && each(over_key.clone(), value)?.is_break()
            {
                break;
            }
        }
        Ok(())
    }
}

/// Prefix of the names of all state trees. The generation follows.
pub(super) const TREE_PREFIX: &str = "sm.";

/// Returns the next possible key after `key`.
pub(super) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Returns the key in the tree for the machine's key `key`.
pub(super) fn user_key(key: &[u8]) -> Bytes {
    [&[CLASS_USER], key].concat().into()
}

/// Returns the error for a damaged row.
pub(super) fn damaged(key: &[u8], what: &str) -> io::Error {
    let shown = &key[..key.len().min(64)];
    io::Error::new(io::ErrorKind::InvalidData, format!("damaged row {}: {what}", shown.escape_ascii()))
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
            let item = row.item();
            assert_eq!(Row::decode(key, item.clone()).unwrap(), row);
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
        let Row(item) = Row::of(b"k", Origin { index: 1, n: 2 }, b"v");
        assert_eq!(&item[..2], [1, 0]);
        assert_eq!(&item[6..], b"\0\0\0\0\0\0\0\x01\0\0\0\x02v");
    }
}
