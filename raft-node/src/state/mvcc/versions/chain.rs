//! Versions of a row in memory. The newest has one allocation of its size: a node has one for each key.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::machine::Version;

/// Version with the data that its removal needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kept {
    pub(crate) version: Version,
    /// Hash of its row in the tree; 0 if it has none.
    pub(crate) hash: u128,
}

impl Kept {
    /// Creates a removal that is a part of a bulk removal, and has no row of its own.
    pub(crate) fn without_row(version: Version) -> Self {
        Self { version, hash: 0 }
    }

    /// Returns whether the tree has a row for this version.
    pub(crate) fn has_row(&self) -> bool {
        self.hash != 0
    }
}

/// [`Kept`] version, with its value if that is in memory.
///
/// ```text
/// | hash u128 | revision | revision - created | number | tag | size | value |
/// ```
/// The numbers without a type are variable: seven bits in each byte, the lowest first, and the highest bit if
/// more follow. Most versions need 24 bytes before the value.
///
/// A removal has no value. If its row has exactly one earlier version, the record of that one takes its place,
/// so that removing a million rows takes little memory.
#[derive(Debug, Default)]
pub(crate) struct Record(pub(crate) Box<[u8]>);

/// Kept versions of one row. It takes 16 bytes.
#[derive(Debug)]
pub(crate) enum Chain {
    /// Newest version, if there is no other outside its record and its value is not shared.
    One(Record),
    Many(Box<Many>),
}

#[derive(Debug)]
pub(crate) struct Many {
    newest: Record,
    /// Its value if that shares the memory of a log entry, and else empty.
    shared: Bytes,
    /// Earlier versions, ascending.
    older: VecDeque<Kept>,
}

const _: () = assert!(size_of::<Chain>() == 16);

impl Record {
    /// Creates a record. `value` is empty if it is not kept in memory.
    pub(crate) fn new(Kept { version, hash }: Kept, value: &[u8]) -> Self {
        let Version { revision, created, number, tag, size } = version;
        let mut head = SmallVec::<u8, 64>::from(hash.to_be_bytes());
        for mut number in [revision, revision.wrapping_sub(created), number, tag, size.into()] {
            while number >= 0x80 {
                head.push(number as u8 | 0x80);
                number >>= 7;
            }
            head.push(number as u8);
        }
        Self([&head[..], value].concat().into())
    }

    /// Returns the version, and its value or nothing.
    pub(crate) fn parts(&self) -> (Kept, &[u8]) {
        let (kept, rest) = take_kept(&self.0);
        (kept, if kept.version.is_removal() { &[] } else { rest })
    }

    /// Returns the earlier version that the record of a removal contains, if any.
    fn folded(&self) -> Option<Kept> {
        let (kept, rest) = take_kept(&self.0);
        (kept.version.is_removal() && !rest.is_empty()).then(|| take_kept(rest).0)
    }
}

/// Returns the version at the front of `bytes`, and the bytes after it.
fn take_kept(bytes: &[u8]) -> (Kept, &[u8]) {
    let (hash, mut remaining) = bytes.split_first_chunk().unwrap_or((&[0; 16], &[]));
    let [revision, age, number, tag, size] = std::array::from_fn(|_| take_number(&mut remaining));
    let version = Version { revision, created: revision.wrapping_sub(age), number, tag, size: size as u32 };
    (Kept { version, hash: u128::from_be_bytes(*hash) }, remaining)
}

/// Takes a number from the front of `bytes`.
fn take_number(bytes: &mut &[u8]) -> u64 {
    let (mut number, mut shift) = (0, 0);
    while let Some(byte) = bytes.split_off_first() {
        number |= u64::from(byte & 0x7f) << shift;
        shift += 7;
        if *byte < 0x80 {
            break;
        }
    }
    number
}

impl Chain {
    /// Creates a chain of the newest version with its `shared` value, and the earlier ones, ascending.
    pub(crate) fn new(newest: Record, shared: Bytes, older: VecDeque<Kept>) -> Self {
        if older.len() == 1
            && let (removal, _) = newest.parts()
            && removal.version.is_removal()
        {
            return Self::One(Record::new(removal, &Record::new(older[0], &[]).0));
        }
        let is_one = older.is_empty() && shared.is_empty();
        if is_one { Self::One(newest) } else { Self::Many(Box::new(Many { newest, shared, older })) }
    }

    /// Returns the value of the version at `revision`, if it is in memory.
    pub(crate) fn value(&self, revision: u64) -> Option<Bytes> {
        match (self, self.newest().parts()) {
            (_, (kept, _)) if kept.version.revision != revision => None,
            (Self::Many(many), _) if !many.shared.is_empty() => Some(many.shared.clone()),
            (_, (kept, value)) => {
                (value.len() == kept.version.size as usize).then(|| Bytes::copy_from_slice(value))
            }
        }
    }

    /// Returns the size of the value in memory.
    pub(crate) fn value_size(&self) -> usize {
        let shared = if let Self::Many(many) = self { many.shared.len() } else { 0 };
        self.newest().parts().1.len() + shared
    }

    /// Returns the newest version, which may be a removal.
    pub(crate) fn version(&self) -> Version {
        self.newest().parts().0.version
    }

    pub(crate) fn newest(&self) -> &Record {
        match self {
            Self::One(newest) => newest,
            Self::Many(many) => &many.newest,
        }
    }

    fn newest_mut(&mut self) -> &mut Record {
        match self {
            Self::One(newest) => newest,
            Self::Many(many) => &mut many.newest,
        }
    }

    /// Returns the earlier versions, ascending.
    pub(crate) fn older(&self) -> impl Iterator<Item = Kept> {
        self.newest().folded().into_iter().chain(self.listed().iter().copied())
    }

    /// Returns the earlier versions that are not in the record of the newest one, ascending.
    fn listed(&self) -> &VecDeque<Kept> {
        static NONE: VecDeque<Kept> = VecDeque::new();
        if let Self::Many(many) = self { &many.older } else { &NONE }
    }

    /// Takes all versions, ascending. The chain must be replaced afterwards.
    pub(crate) fn take_records(&mut self) -> impl Iterator<Item = Record> {
        self.unfold();
        let newest = mem::take(self.newest_mut());
        self.listed().iter().map(|kept| Record::new(*kept, &[])).chain([newest])
    }

    /// Moves an earlier version out of the record of the newest one.
    fn unfold(&mut self) {
        if let Self::One(record) = self
            && let Some(folded) = record.folded()
        {
            let newest = Record::new(record.parts().0, &[]);
            *self = Self::Many(Box::new(Many { newest, shared: Bytes::new(), older: [folded].into() }));
        }
    }

    /// Changes to the small form if the versions fit into it.
    fn shrink(&mut self) {
        let is_removal = self.version().is_removal();
        if let Self::Many(many) = self
            && many.older.len() <= usize::from(is_removal)
            && many.shared.is_empty()
        {
            *self = Self::new(mem::take(&mut many.newest), Bytes::new(), mem::take(&mut many.older));
        }
    }

    /// Returns the version that was the newest at `revision`, which may be a removal.
    pub(crate) fn at(&self, revision: u64) -> Option<Version> {
        self.kept_at(revision).map(|kept| kept.version)
    }

    /// As [`Chain::at`], with the hash of its row.
    pub(crate) fn kept_at(&self, revision: u64) -> Option<Kept> {
        let (newest, _) = self.newest().parts();
        if newest.version.revision <= revision {
            return Some(newest);
        }
        if let Some(folded) = self.newest().folded() {
            return (folded.version.revision <= revision).then_some(folded);
        }
        let count = self.listed().partition_point(|kept| kept.version.revision <= revision);
        self.listed().get(count.checked_sub(1)?).copied()
    }

    /// Returns the versions from `revision` on, ascending.
    pub(crate) fn since(&self, revision: u64) -> impl DoubleEndedIterator<Item = Version> {
        let last = self.newest().folded().map(|kept| kept.version).into_iter().chain([self.version()]);
        let first = self.listed().partition_point(|kept| kept.version.revision < revision);
        let listed = self.listed().range(first..).map(|kept| kept.version);
        listed.chain(last.filter(move |version| version.revision >= revision))
    }

    /// Adds a version. Returns the one that it replaces as the newest, and the size of that one's value in
    /// memory. It is kept without its value, unless it has the same revision.
    pub(crate) fn push(&mut self, record: Record, shared: Bytes) -> (Kept, usize) {
        self.unfold();
        let revision = record.parts().0.version.revision;
        let replaced = mem::replace(self.newest_mut(), record);
        let (kept, value) = replaced.parts();
        let older = Some(kept).filter(|kept| kept.version.revision != revision);
        let Self::Many(many) = self else {
            *self = Self::new(mem::take(self.newest_mut()), shared, older.as_slice().to_vec().into());
            return (kept, value.len());
        };
        // Most rows have few earlier versions, and a deque would grow to four at once, and then double.
        if older.is_some() && many.older.len() == many.older.capacity() {
            many.older.reserve_exact(1 + many.older.len() / 4);
        }
        many.older.extend(older);
        let value_size = value.len() + mem::replace(&mut many.shared, shared).len();
        self.shrink();
        (kept, value_size)
    }

    /// Returns the chain without its newest version, unless that is the only one. The value of the version before is not in memory.
    pub(crate) fn without_newest(mut self) -> Option<Self> {
        self.unfold();
        let Self::Many(mut many) = self else { return None };
        let before = many.older.pop_back()?;
        Some(Self::new(Record::new(before, &[]), Bytes::new(), many.older))
    }

    /// As [`Chain::push`] for a removal. The usual row has one version, and needs only one allocation here.
    pub(crate) fn push_removal(&mut self, removal: Kept) -> (Kept, usize) {
        if let Self::One(record) = self
            && let (kept, value) = record.parts()
            && !kept.version.is_removal()
            && kept.version.revision != removal.version.revision
        {
            let value_size = value.len();
            *record = Record::new(removal, &record.0[..record.0.len() - value_size]);
            return (kept, value_size);
        }
        self.push(Record::new(removal, &[]), Bytes::new())
    }

    /// Removes the earlier versions that only the change at `revision`, which is the oldest, has needed: the
    /// one that it replaced, and its own if that is a removal. An earlier removal went with its own revision.
    pub(crate) fn forget(&mut self, revision: u64) -> impl Iterator<Item = Kept> + use<> {
        self.unfold();
        let Self::Many(many) = self else { return [None; 2].into_iter().flatten() };
        let own = many.older.iter().take_while(|kept| kept.version.revision < revision).count();
        let taken = [(Some(own), true), (own.checked_sub(1), false)].map(|(at, is_removal)| {
            let at =
                at.filter(|at| many.older.get(*at).is_some_and(|it| it.version.is_removal() == is_removal));
            many.older.remove(at?)
        });
        // Otherwise a row that always has some history would keep the memory of its busiest time.
        let count = many.older.len();
        if many.older.capacity() > count + count / 2 {
            // A new allocation, because the allocator does not move a block that shrinks by less than half.
            many.older = many.older.iter().copied().collect::<Vec<_>>().into();
        }
        self.shrink();
        taken.into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_every_number_and_its_value() {
        let numbers = [0, 1, 0x7f, 0x80, 0x3fff, 0x4000, 1_000_000_000_000, u64::MAX];
        for (revision, created) in numbers.into_iter().flat_map(|one| numbers.map(|other| (one, other))) {
            let version = Version { revision, created, number: created.max(1), tag: revision, size: 3 };
            let kept = Kept { version, hash: u128::MAX - u128::from(created) };
            let chain = Chain::One(Record::new(kept, b"abc"));
            assert_eq!((chain.newest().parts().0, chain.value(revision)), (kept, Some("abc".into())));
            assert_eq!(chain.value(revision ^ 1), None);
        }
    }
}
