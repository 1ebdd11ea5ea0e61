//! Finds a value in the log entry from which it came, so that the journal need not write it again.
//!
//! A decoder that returns a value as a slice of its entry has thereby given its offset, and nothing is
//! compared. Only a value that its decoder copied, as serde does for transactions, has to be searched for.

use crate::TAIL_SIZE_MIN;
use crate::real::journal::journal_files::{Extent, Extents};

/// Number of bytes at the end of a copied value that are searched for.
const PROBE_SIZE: usize = 16;

/// Log entry, or one piece of it, and its place in the journal.
#[derive(Clone, Copy)]
pub(super) struct LogItem<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) extent: Extent,
}

/// Returns the extents at which `items` contain the end of `value`, all in one file. The items are a log
/// entry, or adjacent pieces of one in their order. Returns none if they do not contain much of the value.
pub(super) fn find(value: &[u8], items: &[LogItem<'_>]) -> Extents {
    if value.len() < TAIL_SIZE_MIN {
        return Extents::new();
    }
    let mut extents = find_slice(value, items);
    if extents.is_empty() {
        extents = find_copy(value, items);
    }
    // The pieces of an entry can be in two files. The part in the earlier one is written again.
    if let Some(last) = extents.last().copied() {
        let first = extents.iter().rposition(|extent| extent.file != last.file).map_or(0, |other| other + 1);
        extents.drain(..first);
    }
    let size: usize = extents.iter().map(|extent| extent.length as usize).sum();
    assert!(size <= value.len(), "{size} bytes were found of a value of {}", value.len());
    if size >= TAIL_SIZE_MIN { extents } else { Extents::new() }
}

/// Returns the extents of the end of `value`, as far as it is the same memory as `items`.
fn find_slice(value: &[u8], items: &[LogItem<'_>]) -> Extents {
    let mut extents = Extents::new();
    // Addresses of the part of the value that was not found yet.
    let begin = value.as_ptr().addr();
    let mut end = begin + value.len();
    for item in items.iter().rev() {
        let item_begin = item.bytes.as_ptr().addr();
        let has_end = item_begin < end && end <= item_begin + item.bytes.len();
        if has_end && begin < end {
            let found_begin = begin.max(item_begin);
            extents.insert(0, item.part(found_begin - item_begin, end - found_begin));
            end = found_begin;
        }
    }
    extents
}

/// Returns the extents at which `items` have the same bytes as the end of `value`.
fn find_copy(value: &[u8], items: &[LogItem<'_>]) -> Extents {
    let mut extents = Extents::new();
    let mut missing = value;
    for item in items.iter().rev() {
        // Once the end of the value is found, the bytes before it are at the end of the piece before.
        let end = if extents.is_empty() { search_end(item.bytes, missing) } else { Some(item.bytes.len()) };
        let Some(end) = end else { continue };
        let length = common_end(missing, &item.bytes[..end]);
        if length == 0 {
            break;
        }
        extents.insert(0, item.part(end - length, length));
        missing = &missing[..missing.len() - length];
    }
    extents
}

/// Returns the index in `item` at which `value` probably ends.
fn search_end(item: &[u8], value: &[u8]) -> Option<usize> {
    let (_, probe) = value.split_last_chunk::<PROBE_SIZE>()?;
    if let Some(begin) = item.windows(PROBE_SIZE).rposition(|bytes| bytes == probe) {
        return Some(begin + PROBE_SIZE);
    }
    // Only the last few bytes may be in this piece of the entry.
    (1..PROBE_SIZE.min(item.len())).rev().find(|size| probe.ends_with(&item[..*size]))
}

/// Returns the number of equal bytes at the end of both.
fn common_end(one: &[u8], other: &[u8]) -> usize {
    // Whole blocks are compared much faster than single bytes.
    const BLOCK: usize = 64;
    let blocks = one.rchunks_exact(BLOCK).zip(other.rchunks_exact(BLOCK));
    let equal = BLOCK * blocks.take_while(|(one, other)| one == other).count();
    let bytes = one[..one.len() - equal].iter().rev().zip(other[..other.len() - equal].iter().rev());
    equal + bytes.take_while(|(one, other)| one == other).count()
}

impl LogItem<'_> {
    /// Returns the extent of `length` of its bytes, from `offset` on.
    fn part(&self, offset: usize, length: usize) -> Extent {
        assert!(offset + length <= self.extent.length as usize, "the part ends after {:?}", self.extent);
        Extent { file: self.extent.file, offset: self.extent.offset + offset as u32, length: length as u32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns offset and length of each extent of `value` in an entry whose second piece begins at its byte
    /// 800. The pieces are at 5,000 in `first_file` and at 9,000 in file 3.
    fn found(value: &[u8], entry: &[u8], first_file: u32) -> Vec<(u32, u32)> {
        let pieces =
            [(&entry[..800], first_file, 5_000), (&entry[800..], 3, 9_000)].map(|(bytes, file, offset)| {
                LogItem { bytes, extent: Extent { file, offset, length: bytes.len() as u32 } }
            });
        find(value, &pieces).iter().map(|extent| (extent.offset, extent.length)).collect()
    }

    /// A search would find these bytes anywhere.
    #[test]
    fn a_slice_of_a_log_entry_is_found_at_its_own_offset() {
        let entry = [7; 1_200];
        assert_eq!(found(&entry[100..300], &entry, 3), [(5_100, 200)]);
        assert_eq!(found(&entry[100..900], &entry, 3), [(5_100, 700), (9_000, 100)]);
        assert_eq!(found(&entry[100..900], &entry, 2), [(9_000, 100)], "the first piece is in another file");
    }

    #[test]
    fn a_copied_value_continues_with_what_its_log_entry_has() {
        let entry: Vec<u8> = (0..300u32).flat_map(u32::to_be_bytes).collect();
        let copied = |part: &[u8]| found(&[b"head", part].concat(), &entry, 3);
        assert_eq!(copied(&entry[100..1_100]), [(5_100, 700), (9_000, 300)]);
        assert_eq!(
            copied(&entry[100..805]),
            [(5_100, 700), (9_000, 5)],
            "the last piece has a few bytes of it"
        );
        assert_eq!(copied(&entry[100..162]), [], "an entry with little of the value is of no use");
    }
}
