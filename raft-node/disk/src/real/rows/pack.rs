//! Format of a pack: a row of the database with several items.
//!
//! ```text
//! items, ascending  | key size u16 | size u16 | key | value |                     big-endian
//! a value of `size` bytes, or, if the highest bit of `size` is set, the places of the value in the journal:
//!                   | file u32 | offset u32 | length u32 |, as often as the other bits say
//! ```

use bytes::{Buf, BufMut, Bytes};

use crate::damaged;
use crate::real::journal::journal_files::{Extent, Extents};

/// Item of a pack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) key: Bytes,
    pub(crate) value: Stored,
}

/// Value as the database stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    Here(Bytes),
    InJournal(Extents),
}

/// Highest bit of the size, for values in the journal.
const IN_JOURNAL: u16 = 1 << 15;
const EXTENT_SIZE: usize = 4 + 4 + 4;
/// Size of the two sizes with which an item begins.
const ITEM_HEAD_SIZE: usize = 2 + 2;

impl Item {
    /// Returns the size in bytes that it takes in a pack.
    pub(crate) fn size(&self) -> usize {
        ITEM_HEAD_SIZE + self.key.len() + self.value.size()
    }
}

impl Stored {
    /// Returns the size in bytes that it takes in a pack, besides the sizes.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Here(value) => value.len(),
            Self::InJournal(extents) => extents.len() * EXTENT_SIZE,
        }
    }

    /// Returns the places in the journal to which it refers.
    pub(crate) fn extents(&self) -> &[Extent] {
        match self {
            Self::Here(_) => &[],
            Self::InJournal(extents) => extents,
        }
    }
}

/// Encodes the items of a pack.
pub(crate) fn encode(items: &[Item]) -> Vec<u8> {
    debug_assert!(items.is_sorted_by(|one, next| one.key < next.key), "readers search the keys by halves");
    let mut bytes = Vec::with_capacity(items.iter().map(Item::size).sum());
    for Item { key, value } in items {
        assert!(key.len() <= u16::MAX.into() && value.size() < IN_JOURNAL.into(), "too large for a pack");
        bytes.put_u16(key.len() as u16);
        match value {
            Stored::Here(value) => {
                bytes.put_u16(value.len() as u16);
                bytes.put_slice(key);
                bytes.put_slice(value);
            }
            Stored::InJournal(extents) => {
                bytes.put_u16(IN_JOURNAL | extents.len() as u16);
                bytes.put_slice(key);
                for extent in extents {
                    bytes.put_u32(extent.file);
                    bytes.put_u32(extent.offset);
                    bytes.put_u32(extent.length);
                }
            }
        }
    }
    bytes
}

/// Decodes the items of a pack. They share the memory of one copy.
pub(crate) fn decode(bytes: &[u8]) -> sled::Result<Vec<Item>> {
    let mut remaining = Bytes::copy_from_slice(bytes);
    let mut items = Vec::new();
    while !remaining.is_empty() {
        let item = take_item(&mut remaining);
        items.push(item.ok_or_else(|| damaged("a row with several items cannot be read"))?);
    }
    Ok(items)
}

fn take_item(remaining: &mut Bytes) -> Option<Item> {
    let key_size = usize::from(remaining.try_get_u16().ok()?);
    let size = remaining.try_get_u16().ok()?;
    let key = take(remaining, key_size)?;
    if size & IN_JOURNAL == 0 {
        return Some(Item { key, value: Stored::Here(take(remaining, size.into())?) });
    }
    let mut extents = Extents::new();
    for _ in 0..size & !IN_JOURNAL {
        let mut number = || remaining.try_get_u32().ok();
        extents.push(Extent { file: number()?, offset: number()?, length: number()? });
    }
    Some(Item { key, value: Stored::InJournal(extents) })
}

fn take(remaining: &mut Bytes, size: usize) -> Option<Bytes> {
    (size <= remaining.len()).then(|| remaining.split_to(size))
}
