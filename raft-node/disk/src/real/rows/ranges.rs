//! Ranges of keys.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

/// First key of a range and, if it is bounded, its exclusive end.
pub(crate) type Range<'a> = (&'a [u8], Option<&'a [u8]>);

/// Set of keys, as ranges that do not touch each other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ranges {
    /// Exclusive end of each range by its first key, or `None` if the range is unbounded.
    ends: BTreeMap<Bytes, Option<Bytes>>,
}

impl Ranges {
    /// Adds the keys with `from <= key` and, if given, `key < to`.
    pub(crate) fn add(&mut self, from: &[u8], to: Option<&[u8]>) {
        if to.is_some_and(|to| to <= from) {
            return;
        }
        let (mut from, mut to) = (Bytes::copy_from_slice(from), to.map(Bytes::copy_from_slice));
        // Merges the ranges that touch the new one: the last one that begins before it, and all that begin
        // within it.
        if let Some((before, end)) = self.ends.range(..=from.clone()).next_back()
            && end.as_ref().is_none_or(|end| *end >= from)
        {
            from = before.clone();
        }
        while let Some((begin, _)) = self.ends.range(from.clone()..).next()
            && to.as_ref().is_none_or(|to| begin <= to)
        {
            let begin = begin.clone();
            let end = self.ends.remove(&begin).flatten();
            to = to.zip(end).map(|(to, end)| to.max(end));
        }
        self.ends.insert(from, to);
    }

    /// Returns whether the set contains `key`.
    pub(crate) fn holds(&self, key: &[u8]) -> bool {
        let before = self.ends.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        before.is_some_and(|(_, end)| end.as_ref().is_none_or(|end| key < end))
    }

    /// Returns the parts of a range that are not in the set, ascending.
    pub(crate) fn gaps<'a>(
        &'a self,
        from: &'a [u8],
        to: Option<&'a [u8]>,
    ) -> impl Iterator<Item = Range<'a>> {
        let begins = [from].into_iter().chain(self.iter().filter_map(|(_, end)| end));
        let ends = self.iter().map(|(begin, _)| Some(begin)).chain([None]);
        let gaps =
            begins.zip(ends).map(move |(begin, end)| (begin.max(from), end.into_iter().chain(to).min()));
        gaps.filter(|(from, to)| to.is_none_or(|to| *from < to))
    }

    /// Returns whether the set contains every key.
    pub(crate) fn is_all(&self) -> bool {
        self.ends.get(&[][..]).is_some_and(Option::is_none)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Range<'_>> {
        self.ends.iter().map(|(from, to)| (&from[..], to.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use rpc_core::random::SeededRandom;

    use super::*;

    #[test]
    fn ranges_hold_what_was_added_and_never_touch() {
        let mut random = SeededRandom::new(1);
        for _ in 0..2_000 {
            let (mut ranges, mut model) = (Ranges::default(), [false; 20]);
            for _ in 0..random.between(1, 6) {
                let (from, to) = (random.below(20) as u8, random.below(20) as u8);
                let to = random.chance(800_000).then_some([to]);
                ranges.add(&[from], to.as_ref().map(<[u8; 1]>::as_slice));
                let end = to.map_or(20, |[to]| usize::from(to));
                model.iter_mut().take(end).skip(usize::from(from)).for_each(|held| *held = true);
            }
            let held: Vec<bool> = (0..20).map(|key| ranges.holds(&[key])).collect();
            assert_eq!(held, model, "{ranges:?}");
            assert!(!ranges.is_all() || held.iter().all(|held| *held), "{ranges:?}");
            let is_gap = |key| {
                ranges.gaps(&[3], Some(&[17])).any(|(from, to)| from <= &[key][..] && Some(&[key][..]) < to)
            };
            assert!(
                (0..20).all(|key| is_gap(key) == ((3..17).contains(&key) && !held[key as usize])),
                "{ranges:?}"
            );
            let mut end = None;
            for (from, to) in ranges.iter() {
                assert!(end < Some(from) && to.is_none_or(|to| from < to), "{ranges:?}");
                end = Some(to.unwrap_or(&[255]));
            }
        }
    }
}
