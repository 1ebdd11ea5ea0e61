//! Format of a pack: a row of the database with several items.
//!
//! ```text
//! items, ascending  | key size u16 | size u16 | key | value |                     big-endian
//! a value of `size` bytes, or, if the highest bit of `size` is set, the places of the value in the journal:
//!                   | file u32 | offset u32 | length u32 |, as often as the other bits say
//! ```

use bytes::{Buf, BufMut, Bytes};

use super::super::damaged;
use super::journal_files::{Extent, Extents};

/// Item of a pack: key and value.
pub(super) type Item = (Bytes, Stored);

/// Value as the database stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stored {
    Here(Bytes),
    InJournal(Extents),
}

/// Highest bit of the size, for values in the journal.
const IN_JOURNAL: u16 = 1 << 15;
const EXTENT_SIZE: usize = 4 + 4 + 4;

impl Stored {
    /// Returns the size in bytes that it takes in a pack, besides the sizes.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Here(value) => value.len(),
            Self::InJournal(extents) => extents.len() * EXTENT_SIZE,
        }
    }

    /// Returns the places in the journal to which it refers.
    pub(super) fn extents(&self) -> &[Extent] {
        match self {
            Self::Here(_) => &[],
            Self::InJournal(extents) => extents,
        }
    }
}

/// Returns the size in bytes that an item takes in a pack.
pub(super) fn size_of((key, value): &Item) -> usize {
    4 + key.len() + value.size()
}

/// Encodes the items of a pack, whose keys have at most 64 KiB - 1 and values at most 32 KiB - 1.
pub(super) fn encode(items: &[Item]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (key, value) in items {
        let (size, here) = match value {
            Stored::Here(value) => (value.len() as u16, &value[..]),
            Stored::InJournal(extents) => (IN_JOURNAL | extents.len() as u16, &[][..]),
        };
        bytes.put_u16(key.len() as u16);
        bytes.put_u16(size);
        bytes.put_slice(key);
        bytes.put_slice(here);
        value
            .extents()
            .iter()
            .flat_map(|it| [it.file, it.offset, it.length])
            .for_each(|it| bytes.put_u32(it));
    }
    bytes
}

/// Decodes the items of a pack. They share the memory of one copy.
pub(super) fn decode(bytes: &[u8]) -> sled::Result<Vec<Item>> {
    let mut remaining = Bytes::copy_from_slice(bytes);
    let mut items = Vec::new();
    while !remaining.is_empty() {
        items.push(
            take_item(&mut remaining).ok_or_else(|| damaged("a row with several items cannot be read"))?,
        );
    }
    Ok(items)
}

fn take_item(remaining: &mut Bytes) -> Option<Item> {
    let (key, size) = (usize::from(remaining.try_get_u16().ok()?), remaining.try_get_u16().ok()?);
    let count = usize::from(size & !IN_JOURNAL);
    let value_size = if size & IN_JOURNAL == 0 { count } else { count * EXTENT_SIZE };
    if remaining.len() < key + value_size {
        return None;
    }
    let (key, mut value) = (remaining.split_to(key), remaining.split_to(value_size));
    if size & IN_JOURNAL == 0 {
        return Some((key, Stored::Here(value)));
    }
    let extent = |_| Extent { file: value.get_u32(), offset: value.get_u32(), length: value.get_u32() };
    Some((key, Stored::InJournal((0..count).map(extent).collect())))
}
