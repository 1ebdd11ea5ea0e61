//! Index of the existing rows by their tags. It is derived from the rows, and never stored.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::RowKey;

/// Tag and key of each row that exists and whose tag is not 0.
#[derive(Debug, Default)]
pub(super) struct Tags(BTreeSet<(u64, RowKey)>);

impl Tags {
    /// Creates the index of these keys with their tags.
    pub(super) fn of<'a>(rows: impl Iterator<Item = (&'a RowKey, u64)>) -> Self {
        Self(rows.filter(|(_, tag)| *tag != 0).map(|(key, tag)| (tag, key.clone())).collect())
    }

    /// Notes that the tag of a row has changed. A row that does not exist has the tag 0.
    pub(super) fn change(&mut self, key: &RowKey, before: u64, after: u64) {
        if before == after {
            return;
        }
        if before != 0 {
            self.0.remove(&(before, key.clone()));
        }
        if after != 0 {
            self.0.insert((after, key.clone()));
        }
    }

    /// Returns the keys with a tag and `from <= key` and, if given, `key < to`, ascending.
    pub(super) fn keys<'a>(
        &'a self,
        tag: u64,
        from: &[u8],
        to: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = &'a RowKey> + use<'a> {
        let end = match (to, tag.checked_add(1)) {
            (Some(to), _) => Bound::Excluded((tag, RowKey::from(to.max(from)))),
            (None, Some(next)) => Bound::Excluded((next, RowKey::from(&[][..]))),
            (None, None) => Bound::Unbounded,
        };
        self.0.range((Bound::Included((tag, RowKey::from(from))), end)).map(|(_, key)| key)
    }
}
