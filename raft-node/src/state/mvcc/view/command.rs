//! Command that is being applied, as the source of its values.
//!
//! The store writes a value only once if it can find it in its log entry. In a large entry, it finds only slices.

use bytes::Bytes;
use memchr::memmem;

use crate::disk::{PIECE_SIZE_MAX, TAIL_SIZE_MIN};

/// Number of values that are not found, after which none is looked for. Each costs a search of the whole command.
const MISSES_MAX: u32 = 4;
/// Number of places with the same beginning at which a value is compared.
const CANDIDATES_MAX: usize = 8;

/// Bytes of a command. They are empty for a reader or a tick.
#[derive(Default)]
pub(super) struct CommandBytes {
    bytes: Bytes,
    /// End of the last value that was found. Values are set in the order in which the command has them.
    searched: usize,
    miss_count: u32,
}

impl CommandBytes {
    pub(super) fn new(bytes: Bytes) -> Self {
        Self { bytes, searched: 0, miss_count: 0 }
    }

    /// Returns whether the command has less than `margin` bytes besides `value`.
    pub(super) fn is_mostly(&self, value: &Bytes, margin: usize) -> bool {
        !self.bytes.is_empty() && self.bytes.len() < value.len() + margin
    }

    /// Returns the slice of a large command that equals `value`, if its decoder has copied it.
    pub(super) fn slice_for(&mut self, value: &Bytes) -> Option<Bytes> {
        let is_copy = !self.bytes.as_ptr_range().contains(&value.as_ptr());
        let is_large = self.bytes.len() > PIECE_SIZE_MAX / 2;
        if !is_copy || !is_large || self.miss_count == MISSES_MAX {
            return None;
        }

        let rest = &self.bytes[self.searched..];
        let mut candidates = memmem::find_iter(rest, value.get(..TAIL_SIZE_MIN)?).take(CANDIDATES_MAX);
        let Some(offset) = candidates.find(|offset| rest[*offset..].starts_with(value)) else {
            self.miss_count += 1;
            return None;
        };
        let begin = self.searched + offset;
        self.searched = begin + value.len();
        Some(self.bytes.slice(begin..self.searched))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_values_are_found_in_their_order_even_if_they_begin_alike() {
        let value = |last: u8| Bytes::from([&b"{ same beginning }".repeat(4)[..], &[last; 4_000]].concat());
        let bytes = Bytes::from([value(1), value(2), value(3), value(2)].concat());
        let size = bytes.len() / 4;
        let mut command = CommandBytes::new(bytes.clone());
        let mut offset_of =
            |last| Some(command.slice_for(&value(last))?.as_ptr().addr() - bytes.as_ptr().addr());
        assert_eq!([2, 9, 2].map(&mut offset_of), [Some(size), None, Some(3 * size)]);
    }
}
