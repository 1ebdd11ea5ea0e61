//! Queue that grows without moving its items.
//!
//! A `VecDeque` doubles. With millions of changes, that holds the lock of the state for longer than an election timeout.

use std::collections::VecDeque;

/// Maximum number of items in a chunk.
const CHUNK_COUNT_MAX: usize = if cfg!(test) { 4 } else { 4_096 };

/// Items in chunks. No chunk is empty, and all but the first and the last one are full.
#[derive(Debug)]
pub(crate) struct Chunked<T> {
    chunks: VecDeque<VecDeque<T>>,
    count: usize,
}

impl<T> Default for Chunked<T> {
    fn default() -> Self {
        Self { chunks: VecDeque::new(), count: 0 }
    }
}

impl<T> Chunked<T> {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(crate) fn front(&self) -> Option<&T> {
        self.chunks.front()?.front()
    }

    pub(crate) fn get(&self, index: usize) -> Option<&T> {
        let (chunk, offset) = self.place_of(index);
        self.chunks.get(chunk)?.get(offset)
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.chunks.iter().flatten()
    }

    /// Returns the items from `index` on, which may be behind the end.
    pub(crate) fn iter_from(&self, index: usize) -> impl Iterator<Item = &T> {
        let (chunk, offset) = self.place_of(index.min(self.count));
        self.chunks.range(chunk.min(self.chunks.len())..).flatten().skip(offset)
    }

    /// Returns the number of items at the front for which `is_before` holds. It must hold for no later one.
    pub(crate) fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let whole_count = self.chunks.partition_point(|chunk| chunk.back().is_some_and(&is_before));
        let Some(chunk) = self.chunks.get(whole_count) else { return self.count };
        let begin = match whole_count {
            0 => 0,
            _ => self.chunks[0].len() + (whole_count - 1) * CHUNK_COUNT_MAX,
        };
        begin + chunk.partition_point(is_before)
    }

    pub(crate) fn push_back(&mut self, item: T) {
        match self.chunks.back_mut() {
            Some(last) if last.len() < CHUNK_COUNT_MAX => last.push_back(item),
            _ => self.chunks.push_back(VecDeque::from([item])),
        }
        self.count += 1;
    }

    pub(crate) fn pop_front(&mut self) -> Option<T> {
        let item = self.chunks.front_mut()?.pop_front();
        self.chunks.pop_front_if(|first| first.is_empty());
        self.count -= 1;
        item
    }

    pub(crate) fn pop_back(&mut self) -> Option<T> {
        let item = self.chunks.back_mut()?.pop_back();
        self.chunks.pop_back_if(|last| last.is_empty());
        self.count -= 1;
        item
    }

    /// Removes and returns the items from `index` on.
    pub(crate) fn split_off(&mut self, index: usize) -> VecDeque<T> {
        let mut later = VecDeque::with_capacity(self.count - index);
        while self.count > index
            && let Some(item) = self.pop_back()
        {
            later.push_front(item);
        }
        later
    }

    /// Removes an item. That moves all later ones.
    pub(crate) fn remove(&mut self, index: usize) {
        let later = self.split_off(index);
        self.extend(later.into_iter().skip(1));
    }

    /// Returns the chunk of an index, and the position in it.
    fn place_of(&self, index: usize) -> (usize, usize) {
        match index.checked_sub(self.chunks.front().map_or(0, VecDeque::len)) {
            None => (0, index),
            Some(rest) => (1 + rest / CHUNK_COUNT_MAX, rest % CHUNK_COUNT_MAX),
        }
    }
}

impl<T> Extend<T> for Chunked<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        for item in items {
            self.push_back(item);
        }
    }
}

impl<T> FromIterator<T> for Chunked<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut all = Self::default();
        all.extend(items);
        all
    }
}

#[cfg(test)]
mod tests {
    use rpc_core::random::SeededRandom;

    use super::*;

    #[test]
    fn it_has_the_items_of_a_plain_queue() {
        let mut random = SeededRandom::new(1);
        let mut chunked = Chunked::default();
        let mut plain = VecDeque::new();
        for number in 0..5_000 {
            let index = random.below(plain.len() as u64 + 1) as usize;
            match random.below(40) {
                0 => assert_eq!(chunked.split_off(index), plain.split_off(index)),
                1..4 => {
                    chunked.remove(index);
                    plain.remove(index);
                }
                4..12 => assert_eq!(chunked.pop_front(), plain.pop_front()),
                _ => {
                    chunked.push_back(number);
                    plain.push_back(number);
                }
            }
            assert_eq!((chunked.len(), chunked.front()), (plain.len(), plain.front()));
            assert_eq!(chunked.get(index), plain.get(index));
            assert!(chunked.iter_from(index).eq(plain.iter().skip(index)));
            let bound = plain.get(index).copied().unwrap_or(number + 1);
            assert_eq!(chunked.partition_point(|item| *item < bound), index.min(plain.len()));
        }
    }
}
