//! Keys of a range that belong to its answer, and the pages in which they are loaded.

use bytes::{Bytes, BytesMut};
use kv_client_protocol::api::{Item, Wanted};
use kv_server_machine::txn::Range;
use kv_server_machine::walk::Visited;

use super::reading::{Noted, PAGE_SIZE, Reading};
use crate::types::answers::{Reader, Reservation};
use crate::types::txn::{Listing, Rest, TxnError, wire_size};

/// Size in bytes of the keys of an answer that the charge for its request covers.
pub(super) const FREE_SIZE: usize = 4 << 10;
/// Least number of bytes by which the room of a page grows.
const GROWTH_MIN: usize = 16 << 10;
/// Maximum size in bytes of a buffer that the keys of a page share, unless one key is longer.
const KEY_BUFFER_SIZE_MAX: usize = 4 << 10;
/// Memory of a key in a page besides its size on the wire, in bytes.
const ITEM_OVERHEAD: usize = size_of::<Item>();

/// Returns whether a key passes the filters of a range.
pub(super) fn passes(range: &Range, key: Visited<'_>) -> bool {
    range.modified.contains(&key.version.revision.cast_signed())
        && range.created.contains(&key.version.created.cast_signed())
}

/// Returns the size in bytes of a key in the answer to a range.
pub(super) fn size_in(range: &Range, key: Visited<'_>) -> usize {
    let version = key.version;
    let value_size = if range.wanted == Wanted::Values { version.size as usize } else { 0 };
    wire_size(key.key.len(), value_size, [version.created, version.revision, version.number, version.tag])
}

/// Number and sizes of some keys of an answer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extent {
    pub(super) count: u64,
    /// Sum of their sizes on the wire.
    pub(super) size: u64,
    /// Upper bound of the size of each.
    largest: usize,
}

impl Extent {
    pub(super) fn add(&mut self, size: usize) {
        self.count += 1;
        self.size += size as u64;
        self.largest = self.largest.max(size);
    }

    pub(super) fn remove(&mut self, size: usize) {
        self.count -= 1;
        self.size -= size as u64;
    }

    /// Returns the memory in bytes for the next page of these keys.
    pub(super) fn page_size(&self) -> usize {
        let all = self.size.saturating_add(self.count.saturating_mul(ITEM_OVERHEAD as u64));
        all.min(PAGE_SIZE.max(self.largest + ITEM_OVERHEAD) as u64) as usize
    }
}

/// Memory that the first pages of all lists in one answer share.
pub(super) struct Allowance {
    pub(super) reader: Reader,
    /// Size in bytes of those pages so far.
    used: usize,
}

impl Allowance {
    pub(super) fn new(reader: Reader) -> Self {
        Self { reader, used: 0 }
    }

    /// Returns whether further keys may be loaded.
    pub(super) fn is_open(&self) -> bool {
        self.used < PAGE_SIZE
    }

    /// Makes room in a first page for a key of `size` bytes, if that needs no waiting. Returns whether it did.
    pub(super) fn admit(&mut self, page: &mut Page, size: usize) -> bool {
        let size = size + ITEM_OVERHEAD;
        if !self.is_open() {
            return false;
        }
        if self.used + size <= FREE_SIZE {
            page.free += size;
        } else if page.free < size {
            let more = size.max(GROWTH_MIN.min(self.used));
            let has_grown = match &mut page.reservation {
                Some(reservation) => reservation.try_grow(more),
                None => {
                    page.reservation = self.reader.try_reserve(more);
                    page.reservation.is_some()
                }
            };
            if !has_grown {
                self.used = PAGE_SIZE;
                return false;
            }
            page.free += more;
        }
        self.used += size;
        true
    }
}

/// Keys that are being loaded.
#[derive(Default)]
pub(super) struct Page {
    items: Vec<Item>,
    /// The same keys until their values are loaded, if those are wanted.
    unread: Vec<Noted>,
    /// Unused end of the buffer that has the last keys.
    key_buffer: BytesMut,
    reservation: Option<Reservation>,
    /// Number of bytes that further keys may take.
    free: usize,
}

impl Page {
    /// Creates a page that may fill a room.
    pub(super) fn in_reservation(reservation: Reservation) -> Self {
        Self { free: reservation.size(), reservation: Some(reservation), ..Self::default() }
    }

    /// Returns whether a key of `size` bytes fits.
    pub(super) fn fits(&self, size: usize) -> bool {
        size + ITEM_OVERHEAD <= self.free
    }

    /// Adds a key that fits, without its value.
    pub(super) fn add(&mut self, range: &Range, key: Visited<'_>) {
        self.free -= size_in(range, key) + ITEM_OVERHEAD;
        let version = key.version;
        let name = self.copy_key(key.key);
        if range.wanted == Wanted::Values {
            self.unread.push(Noted::named(name.clone(), key));
        }
        self.items.push(Item {
            key: name,
            value: None,
            created: version.created,
            modified: version.revision,
            version: version.number,
            lease: (version.tag != 0).then_some(version.tag),
        });
    }

    /// Copies a key into a buffer that it shares with others. An allocation for each would slow a list down.
    fn copy_key(&mut self, key: &[u8]) -> Bytes {
        if self.key_buffer.capacity() < key.len() {
            let size = (key.len() * self.items.len()).min(KEY_BUFFER_SIZE_MAX).max(key.len());
            self.key_buffer = BytesMut::with_capacity(size);
        }
        self.key_buffer.extend_from_slice(key);
        self.key_buffer.split().freeze()
    }

    /// Loads the values of all keys, which were visited at `revision`.
    pub(super) async fn load(&mut self, reading: &Reading, revision: u64) -> Result<(), TxnError> {
        if self.unread.is_empty() {
            return Ok(());
        }
        let values = reading.values(revision, &std::mem::take(&mut self.unread)).await?;
        assert_eq!(values.len(), self.items.len(), "a page is loaded once");
        for (item, value) in self.items.iter_mut().zip(values) {
            item.value = Some(value);
        }
        Ok(())
    }

    /// Returns the list that begins with this page.
    pub(super) fn before(self, rest: Option<Rest>) -> Listing {
        Listing { items: self.items, reservation: self.reservation, rest }
    }
}
