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
    let copy = Bytes::copy_from_slice(bytes);
    let mut remaining = &copy[..];
    let mut items = Vec::new();
    while !remaining.is_empty() {
        let item = Encoded::take(&mut remaining).ok_or_else(unreadable)?;
        items.push(Item { key: copy.slice_ref(item.key), value: item.stored(|value| copy.slice_ref(value)) });
    }
    Ok(items)
}

/// Returns the value of one item, without decoding the others.
pub(crate) fn find(mut bytes: &[u8], key: &[u8]) -> sled::Result<Option<Stored>> {
    let mut found = None;
    // Only a pack that can be read to its end is trusted.
    while !bytes.is_empty() {
        let item = Encoded::take(&mut bytes).ok_or_else(unreadable)?;
        if item.key == key {
            found = Some(item.stored(Bytes::copy_from_slice));
        }
    }
    Ok(found)
}

/// Item within the bytes of its pack.
struct Encoded<'a> {
    key: &'a [u8],
    /// The value, or its places in the journal.
    value: &'a [u8],
    is_in_journal: bool,
}

impl<'a> Encoded<'a> {
    fn take(remaining: &mut &'a [u8]) -> Option<Self> {
        let key_size = usize::from(remaining.try_get_u16().ok()?);
        let size = remaining.try_get_u16().ok()?;
        let is_in_journal = size & IN_JOURNAL != 0;
        let value_size = usize::from(size & !IN_JOURNAL) * if is_in_journal { EXTENT_SIZE } else { 1 };

        let key = remaining.split_off(..key_size)?;
        let value = remaining.split_off(..value_size)?;
        Some(Self { key, value, is_in_journal })
    }

    /// Decodes the value. `own` makes one that is in the pack outlive the pack's bytes.
    fn stored(&self, own: impl FnOnce(&[u8]) -> Bytes) -> Stored {
        if !self.is_in_journal {
            return Stored::Here(own(self.value));
        }
        let extent = |mut place: &[u8]| Extent {
            file: place.get_u32(),
            offset: place.get_u32(),
            length: place.get_u32(),
        };
        let (places, _) = self.value.as_chunks::<EXTENT_SIZE>();
        Stored::InJournal(places.iter().map(|place| extent(place)).collect())
    }
}

fn unreadable() -> sled::Error {
    damaged("a row with several items cannot be read").into()
}
