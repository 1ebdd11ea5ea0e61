//! Sets of versioned rows, which a command can count and remove as a whole.

use std::collections::BTreeSet;

use bytes::Bytes;

/// Versioned rows with `from <= key` and, if given, `key < to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowSet {
    /// First key.
    pub from: Bytes,
    /// First key after the set; `None` if it is unbounded.
    pub to: Option<Bytes>,
    /// Tag of the newest version of each row, which is not 0; `None` for rows with any tag.
    pub tag: Option<u64>,
}

impl RowSet {
    /// Returns whether the set contains a row with this key and tag.
    pub fn contains(&self, key: &[u8], tag: u64) -> bool {
        self.tag.is_none_or(|own| own == tag && tag != 0)
            && self.from[..] <= *key
            && self.to.as_ref().is_none_or(|to| *key < to[..])
    }

    /// Returns whether a row can be in both sets.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let first = (&self.from).max(&other.from);
        (self.tag.is_none() || other.tag.is_none() || self.tag == other.tag)
            && [&self.to, &other.to].into_iter().flatten().all(|to| first < to)
    }

    /// Returns the parts of this set that are left when `others` are taken out, ascending. Those of another set
    /// with a tag stay, unless this set has the same tag.
    pub fn without<'a>(&self, others: impl IntoIterator<Item = &'a Self>) -> Vec<Self> {
        let mut parts = vec![self.clone()];
        for other in others.into_iter().filter(|other| other.tag.is_none() || other.tag == self.tag) {
            parts = parts.into_iter().flat_map(|part| part.around(other)).collect();
        }
        parts
    }

    /// Returns the parts of this set before and after the keys of `other`.
    fn around(self, other: &Self) -> Vec<Self> {
        if !self.overlaps(other) {
            return vec![self];
        }
        let mut parts = Vec::new();
        if self.from < other.from {
            parts.push(Self { to: Some(other.from.clone()), ..self.clone() });
        }
        if let Some(end) = &other.to
            && self.to.as_ref().is_none_or(|to| end < to)
        {
            parts.push(Self { from: end.clone(), ..self });
        }
        parts
    }
}

/// Result of removing a [`RowSet`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removed {
    /// Number of rows.
    pub count: u64,
    /// Their tags, or `None` if there were more than [`Removed::TAGGED_COUNT_MAX`] rows.
    pub tags: Option<BTreeSet<u64>>,
}

impl Removed {
    /// Maximum number of rows whose tags are reported. Part of the log format.
    pub const TAGGED_COUNT_MAX: u64 = 4_096;

    /// Counts `count` more rows. `tags` is read only while there are few.
    pub(crate) fn add(&mut self, count: u64, tags: impl Iterator<Item = u64>) {
        self.count += count;
        if self.count > Self::TAGGED_COUNT_MAX {
            self.tags = None;
        }
        if let Some(known) = &mut self.tags {
            known.extend(tags);
        }
    }
}

impl Default for Removed {
    fn default() -> Self {
        Self { count: 0, tags: Some(BTreeSet::new()) }
    }
}
