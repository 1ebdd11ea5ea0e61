//! Index of the versioned rows in memory: the kept versions of each row, and the changes in order.
//!
//! The values are in the tree, one row per version, ordered by revision ([`version_key`]). A write therefore
//! reads nothing from the disk and adds rows at the end of the tree. The index is built when the state is
//! opened: from its copy in a file ([`copy`]), or from the rows ([`Loader`]). It also keeps small values, up
//! to a limit.

mod copy;

use std::cell::{RefCell, RefMut};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::hint::black_box;
use std::io;
use std::mem;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use smallvec::SmallVec;

pub(super) use self::copy::CopyOf;
use super::chain::{Chain, Kept, Record};
use super::row::{CLASS_VERSION, CLASS_VERSION_VALUE, Origin, Row, VALUE_PIECE_SIZE, damaged};
use crate::disk::MapKey;
use crate::machine::{HistoryLimits, Version, VersionVisitor, WRITER_SIZE_MAX};

/// All kept versions of all versioned rows.
#[derive(Debug, Default)]
pub(super) struct Versions {
    /// Rows that exist.
    rows: BTreeMap<MapKey, Chain>,
    /// Rows that were removed, but have versions in the history. Reads of the newest state do not visit them.
    removed: BTreeMap<MapKey, Chain>,
    /// Revision of the last removal.
    last_removal: u64,
    /// All changes after the oldest revision, in the order in which they were made.
    changes: VecDeque<ChangedRow>,
    /// Size of the versions that are no longer current, as the limit of the history counts it.
    old_size: u64,
    /// Size of all values in memory.
    values_size: usize,
    /// Size of all keys.
    keys_size: usize,
    /// Number of versions besides the newest ones.
    older_count: usize,
}

/// Change of one row.
#[derive(Clone, Debug)]
pub(super) struct ChangedRow {
    pub(super) revision: u64,
    pub(super) key: MapKey,
    /// Cluster clock at the write.
    clock_ms: u64,
}

/// Row of a version in the tree.
///
/// ```text
/// | kind u8 | created u64 | number u64 | tag u64 | clock u64 | wall clock u64 | size u32 | value |
/// ```
/// Kind 1: the value follows. Kind 2: it is in a row of its own, because the whole would not fit into an
/// item. Kinds 3 and 4 are 1 and 2 with a writer, whose length (u8) and name are before the value. They are
/// used since format level 6, and only for versions with a writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VersionRow {
    pub(super) version: Version,
    pub(super) clock_ms: u64,
    pub(super) wall_ms: u64,
    /// Name of the writer, up to [`WRITER_SIZE_MAX`] bytes; empty if there is none.
    pub(super) writer: Bytes,
}

impl VersionRow {
    /// Returns whether the value is in a row of its own.
    pub(super) fn is_apart(&self) -> bool {
        let writer_size = if self.writer.is_empty() { 0 } else { 1 + self.writer.len() };
        VERSION_HEADER_SIZE + writer_size + self.version.size as usize > VALUE_PIECE_SIZE
    }

    /// Encodes the row with this `key` in the tree, with the value if it is not in a row of its own.
    pub(super) fn encode(&self, key: &[u8], origin: Origin, value: &[u8]) -> Row {
        let Version { created, number, tag, size, .. } = self.version;
        let (kind, inline) = if self.is_apart() { (KIND_APART, &[][..]) } else { (KIND_INLINE, value) };
        let mut head = SmallVec::<[u8; 128]>::new();
        head.push(if self.writer.is_empty() { kind } else { kind + KINDS_WITH_WRITER });
        for number in [created, number, tag, self.clock_ms, self.wall_ms] {
            head.extend_from_slice(&number.to_be_bytes());
        }
        head.extend_from_slice(&size.to_be_bytes());
        if !self.writer.is_empty() {
            head.push(self.writer.len() as u8);
            head.extend_from_slice(&self.writer);
        }
        Row::inline(key, origin, [&head, inline])
    }

    /// Decodes the row with this `key` in the tree. Also returns the value, if it is not in a row of its own.
    pub(super) fn decode(key: &[u8], row: &Bytes) -> io::Result<(Self, Option<Bytes>)> {
        let damaged = |what: &str| damaged(key, what);
        let (revision, _) = parts_of_key(key).ok_or_else(|| damaged("key of a version"))?;
        if row.len() < VERSION_HEADER_SIZE {
            return Err(damaged("version too short"));
        }
        let mut remaining = row.clone();
        let mut kind = remaining.get_u8();
        let [created, number, tag, clock_ms, wall_ms] = std::array::from_fn(|_| remaining.get_u64());
        let size = remaining.get_u32();
        let version = Version { revision, created, number, tag, size };
        let mut writer = Bytes::new();
        if kind > KINDS_WITH_WRITER {
            kind -= KINDS_WITH_WRITER;
            let length = remaining.try_get_u8().map_or(0, usize::from);
            if length == 0 || length > remaining.len() {
                return Err(damaged("writer of a version"));
            }
            writer = remaining.split_to(length);
        }
        let decoded = Self { version, clock_ms, wall_ms, writer };
        match kind {
            KIND_INLINE if remaining.len() == size as usize => Ok((decoded, Some(remaining))),
            KIND_APART if remaining.is_empty() && decoded.is_apart() => Ok((decoded, None)),
            _ => Err(damaged("unknown kind of version")),
        }
    }
}

/// Returns whether a value of this size can be in a row of its own. The longest writer decides, because the
/// index has none.
pub(super) fn may_be_apart(size: u32) -> bool {
    VERSION_HEADER_SIZE + 1 + WRITER_SIZE_MAX + size as usize > VALUE_PIECE_SIZE
}

/// Returns the key in the tree of a version of the machine's row `key`.
pub(super) fn version_key(revision: u64, key: &[u8]) -> Bytes {
    tree_key(CLASS_VERSION, revision, key)
}

/// Returns the key in the tree of a value that is in a row of its own.
pub(super) fn version_value_key(revision: u64, key: &[u8]) -> Bytes {
    tree_key(CLASS_VERSION_VALUE, revision, key)
}

fn tree_key(class: u8, revision: u64, key: &[u8]) -> Bytes {
    [&[class], &revision.to_be_bytes()[..], key].concat().into()
}

/// Returns the revision and the machine's key of a key in the tree.
fn parts_of_key(key: &[u8]) -> Option<(u64, &[u8])> {
    let (revision, key) = key.get(1..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*revision), key))
}

/// Bounds of a range of keys.
type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// Returns the bounds of a range of keys, or `None` if it is empty.
fn bounds<'a>(from: &'a [u8], to: Option<&'a [u8]>) -> Option<Bounds<'a>> {
    let end = to.map_or(Bound::Unbounded, Bound::Excluded);
    to.is_none_or(|to| from < to).then_some((Bound::Included(from), end))
}

impl Versions {
    /// Returns the kept versions of a row, with its key.
    fn find(&self, key: &[u8]) -> Option<(&MapKey, &Chain)> {
        MapKey::find(&self.rows, key).or_else(|| MapKey::find(&self.removed, key))
    }

    /// Returns the version that was the newest at `revision`, which may be a removal.
    pub(super) fn at(&self, key: &[u8], revision: u64) -> Option<Kept> {
        self.find(key)?.1.at(revision).map(Record::kept)
    }

    /// Returns the value of that version, if it is in memory.
    pub(super) fn value(&self, key: &[u8], revision: u64) -> Option<Bytes> {
        self.find(key)?.1.at(revision)?.value()
    }

    /// Returns the first version of a row after `revision`.
    pub(super) fn after(&self, key: &[u8], revision: u64) -> Option<Kept> {
        self.find(key)?.1.after(revision).map(Record::kept)
    }

    /// Returns all kept versions of a row, newest first.
    pub(super) fn of(&self, key: &[u8]) -> Vec<Version> {
        self.find(key).into_iter().flat_map(|(_, chain)| chain.all()).collect()
    }

    /// Returns the rows of a range that may have existed at `revision`, ascending.
    fn range<'a>(
        &'a self,
        from: &[u8],
        to: Option<&[u8]>,
        revision: u64,
    ) -> impl Iterator<Item = (&'a MapKey, &'a Chain)> + use<'a> {
        let bounds = bounds(from, to);
        let removed = bounds.filter(|_| revision < self.last_removal);
        let rows = bounds.map(|bounds| self.rows.range::<[u8], _>(bounds)).into_iter().flatten();
        let removed = removed.map(|bounds| self.removed.range::<[u8], _>(bounds)).into_iter().flatten();
        let (mut rows, mut removed) = (rows.peekable(), removed.peekable());
        // No row is in both.
        std::iter::from_fn(move || match (rows.peek(), removed.peek()) {
            (Some((row, _)), Some((removed_row, _))) if removed_row < row => removed.next(),
            (None, _) => removed.next(),
            _ => rows.next(),
        })
    }

    /// Calls `each` with the rows of a range that existed at `revision`, ascending, until it breaks.
    pub(super) fn each_row(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        revision: u64,
        each: &mut VersionVisitor<'_>,
    ) {
        if to.and_then(|to| to.strip_prefix(from)) == Some(&[0]) {
            // A search for one key takes half as long as one for both ends of a range.
            let version = self.at(from, revision).map(|kept| kept.version).filter(|it| !it.is_removal());
            let _ = version.map(|version| each(from, &version));
            return;
        }
        let mut rows = self.range(from, to, revision);
        loop {
            let batch: SmallVec<[_; ROWS_FETCHED]> = rows.by_ref().take(ROWS_FETCHED).collect();
            if batch.is_empty() {
                return;
            }
            // The records are spread over the memory. Without work in between, the processor fetches many at
            // once.
            black_box(batch.iter().fold(0, |sum, (_, chain)| sum ^ chain.newest().first_byte()));
            for (key, chain) in batch {
                let version = chain.at(revision).map(|it| it.kept().version).filter(|it| !it.is_removal());
                if version.is_some_and(|version| each(key, &version).is_break()) {
                    return;
                }
            }
        }
    }

    /// Returns the changes after `revision`, in order.
    pub(super) fn changes_after(&self, revision: u64) -> impl Iterator<Item = &ChangedRow> {
        let first = self.changes.partition_point(|change| change.revision <= revision);
        self.changes.range(first..)
    }

    /// Returns the revisions of the last change up to `revision`, and of the first one after it.
    pub(super) fn changes_around(&self, revision: u64) -> (Option<u64>, Option<u64>) {
        let first = self.changes.partition_point(|change| change.revision <= revision);
        let at = |index: usize| self.changes.get(index).map(|change| change.revision);
        (first.checked_sub(1).and_then(at), at(first))
    }

    /// Exchanges the changes with those of another state, for a planted bug.
    pub(super) fn swap_changes(&mut self, other: &mut Self) {
        mem::swap(&mut self.changes, &mut other.changes);
    }

    /// Returns the approximate memory use of the index in bytes.
    pub(super) fn memory_size(&self) -> usize {
        let rows = self.rows.len() + self.removed.len();
        self.keys_size
            + self.values_size
            + rows * ROW_MEMORY
            + self.older_count * OLDER_MEMORY
            + self.changes.len() * mem::size_of::<ChangedRow>()
    }

    /// Lets the changes of a row share the memory of its long key.
    fn share_keys(&mut self) {
        let Self { rows, removed, changes, .. } = self;
        for ChangedRow { key, .. } in changes {
            // The first version of a row shares it already.
            if let MapKey::Long(bytes) = key
                && Arc::strong_count(bytes) == 1
                && let Some((known, _)) = rows.get_key_value(&**key).or_else(|| removed.get_key_value(&**key))
            {
                *key = known.clone();
            }
        }
    }

    /// Adds the changes of a round. Values are kept in memory up to `values_size_max` bytes.
    pub(super) fn merge(&mut self, round: VersionChanges, values_size_max: usize) {
        let VersionChanges { added, changes, forgotten, forgotten_changes } = round;
        for (key, versions) in added {
            for (kept, value) in versions {
                self.add(key.clone(), kept, &value, values_size_max);
            }
        }
        self.changes.extend(changes);
        self.changes.drain(..forgotten_changes);
        for (key, revision) in forgotten {
            self.remove(&key, revision);
        }
    }

    fn add(&mut self, key: MapKey, kept: Kept, value: &[u8], values_size_max: usize) {
        let fits = value.len() <= VALUE_SIZE_KEPT && self.values_size + value.len() <= values_size_max;
        let value = if fits { value } else { &[] };
        self.values_size += value.len();
        let record = Record::new(kept, value);
        let is_removal = self.count_removal(&key, &kept.version);
        let (side, other) = match is_removal {
            true => (&mut self.removed, &mut self.rows),
            false => (&mut self.rows, &mut self.removed),
        };
        let place = side.entry(key);
        let key = place.key().clone();
        let replaced = match place {
            Entry::Occupied(mut known) => Some(known.get_mut().push(record)),
            // The row is new, or comes from the other side.
            Entry::Vacant(place) => match other.remove(&key) {
                Some(mut chain) => {
                    let replaced = chain.push(record);
                    place.insert(chain);
                    Some(replaced)
                }
                None => {
                    self.keys_size += key.len();
                    place.insert(Chain::One(record));
                    None
                }
            },
        };
        if let Some(replaced) = replaced {
            self.count_replaced(&key, replaced);
        }
    }

    /// Counts a version if it is a removal, and returns whether it is one.
    fn count_removal(&mut self, key: &[u8], version: &Version) -> bool {
        if version.is_removal() {
            self.old_size += size_of(key, version);
            self.last_removal = self.last_removal.max(version.revision);
        }
        version.is_removal()
    }

    /// Counts a version that is no longer the newest one, and whose value of `value_size` bytes was in
    /// memory.
    fn count_replaced(&mut self, key: &[u8], (version, value_size): (Version, usize)) {
        self.values_size -= value_size;
        self.older_count += 1;
        if !version.is_removal() {
            self.old_size += size_of(key, &version);
        }
    }

    /// Removes a version that is no longer kept. If it is the newest one, it is the removal of the row.
    fn remove(&mut self, key: &MapKey, revision: u64) {
        let chain = self.rows.get_mut(key).or_else(|| self.removed.get_mut(key));
        let version = match chain.and_then(|chain| chain.take_older(revision)) {
            Some(version) => {
                self.older_count -= 1;
                version
            }
            None => {
                let Some(chain) = self.removed.remove(key) else { return };
                self.keys_size -= key.len();
                chain.newest().kept().version
            }
        };
        self.old_size -= size_of(key, &version);
    }
}

/// Index of saved rows, which is built at once: that takes less time than to add each version to the maps,
/// and leaves no free space in their nodes.
pub(super) struct Loader {
    /// Changes of the last revision that was added, each with its place in the log entry.
    last: Vec<(u32, ChangedRow)>,
    /// Versions in the order of their keys in the tree, each with the key of its row.
    found: Vec<(MapKey, Chain)>,
    /// Number of versions, beginning with the first, whose values were removed from memory.
    valueless: usize,
    versions: Versions,
    oldest: u64,
    values_size_max: usize,
}

impl Loader {
    /// Changes up to the revision `oldest` are not a part of the history. Values are kept in memory up to
    /// `values_size_max` bytes.
    pub(super) fn new(oldest: u64, values_size_max: usize) -> Self {
        let (last, found, versions) = (Vec::new(), Vec::new(), Versions::default());
        Self { last, found, valueless: 0, versions, oldest, values_size_max }
    }

    /// Adds a version that was saved, with its row in the tree, whose value is `value`. Versions must be added
    /// in the order of their keys in the tree.
    pub(super) fn add(&mut self, key: &[u8], value: &Bytes, row: &Row) -> io::Result<()> {
        let hash = row.hash(key);
        let (VersionRow { version, clock_ms, .. }, value) = VersionRow::decode(key, value)?;
        let (revision, key) = parts_of_key(key).ok_or_else(|| damaged(key, "key of a version"))?;
        let key = MapKey::from(key);
        if revision > self.oldest {
            if self.last.first().is_some_and(|(_, last)| last.revision != revision) {
                self.end_revision();
            }
            self.last.push((row.origin().n, ChangedRow { revision, key: key.clone(), clock_ms }));
        }
        let versions = &mut self.versions;
        versions.count_removal(&key, &version);
        let value = value.filter(|value| value.len() <= VALUE_SIZE_KEPT).unwrap_or_default();
        versions.values_size += value.len();
        self.found.push((key, Chain::One(Record::new(Kept { version, hash }, &value))));
        // The newest values stay, because old ones may have been replaced.
        while versions.values_size > self.values_size_max
            && let Some((_, chain)) = self.found.get_mut(self.valueless)
        {
            versions.values_size -= chain.newest_mut().drop_value();
            self.valueless += 1;
        }
        Ok(())
    }

    /// Adds the changes of the last revision in the order in which they were made.
    fn end_revision(&mut self) {
        self.last.sort_unstable_by_key(|(place, _)| *place);
        self.versions.changes.extend(self.last.drain(..).map(|(_, change)| change));
    }

    /// Returns the complete index.
    pub(super) fn finish(mut self) -> Versions {
        self.end_revision();
        let Self { mut found, mut versions, .. } = self;
        // The versions of a row stay in their order.
        found.sort_by(|(one, _), (other, _)| one.cmp(other));
        found.dedup_by(|(key, later), (known, chain)| {
            let is_same = key == known;
            if is_same {
                versions.count_replaced(known, chain.push(mem::take(later.newest_mut())));
            }
            is_same
        });
        versions.keys_size = found.iter().map(|(key, _)| key.len()).sum();
        let is_removed = |(_, chain): &mut (MapKey, Chain)| chain.newest().kept().version.is_removal();
        versions.removed = found.extract_if(.., is_removed).collect();
        versions.rows = found.into_iter().collect();
        versions.share_keys();
        versions
    }
}

/// Versioned rows as seen by the entries of a round: the index, and the changes of the round.
pub(super) struct RoundVersions<'a> {
    base: &'a Versions,
    changes: VersionChanges,
    old_size: u64,
    known: RefCell<KnownRows<'a>>,
}

/// Rows that a round has looked up. A command looks up the same row several times, and each search in a large index
/// waits for memory.
#[derive(Default)]
struct KnownRows<'a> {
    rows: Vec<KnownRow<'a>>,
    /// Position of each key in `rows`.
    places: BTreeMap<MapKey, usize>,
    /// Position of the row that was looked up last.
    last: usize,
}

impl<'a> KnownRows<'a> {
    /// Returns a row, which is looked up in `base` the first time.
    fn row(&mut self, base: &'a Versions, key: &[u8]) -> &mut KnownRow<'a> {
        let Self { rows, places, last } = self;
        if rows.get(*last).is_none_or(|row| *row.key != *key) {
            *last = MapKey::find(places, key).map(|(_, place)| *place).unwrap_or_else(|| {
                let (known, before) = base.find(key).unzip();
                let key = known.cloned().unwrap_or_else(|| key.into());
                places.insert(key.clone(), rows.len());
                rows.push(KnownRow { key, before, added: Added::new() });
                rows.len() - 1
            });
        }
        &mut rows[*last]
    }
}

struct KnownRow<'a> {
    key: MapKey,
    /// Versions before the round.
    before: Option<&'a Chain>,
    added: Added,
}

/// New versions of a row with their values, oldest first.
type Added = SmallVec<[(Kept, Bytes); 1]>;

impl KnownRow<'_> {
    /// Returns the version that was the newest at `revision`, which may be a removal.
    fn at(&self, revision: u64) -> Option<Kept> {
        self.own(revision).map(|(kept, _)| *kept).or_else(|| self.before?.at(revision).map(Record::kept))
    }

    /// Returns that version if this round has added it.
    fn own(&self, revision: u64) -> Option<&(Kept, Bytes)> {
        self.added.iter().rfind(|(kept, _)| kept.version.revision <= revision)
    }
}

/// Changes of the versioned rows in a round.
#[derive(Default)]
pub(super) struct VersionChanges {
    added: Vec<(MapKey, Added)>,
    changes: Vec<ChangedRow>,
    /// Versions that are no longer kept.
    forgotten: Vec<(MapKey, u64)>,
    /// Number of changes, beginning with the oldest, that are no longer kept.
    forgotten_changes: usize,
}

impl<'a> RoundVersions<'a> {
    pub(super) fn new(base: &'a Versions) -> Self {
        let (changes, known) = (VersionChanges::default(), RefCell::default());
        Self { base, changes, old_size: base.old_size, known }
    }

    /// Returns the changes of the round.
    pub(super) fn into_changes(self) -> VersionChanges {
        let added = self.known.into_inner().rows.into_iter().map(|row| (row.key, row.added)).collect();
        VersionChanges { added, ..self.changes }
    }

    fn row(&self, key: &[u8]) -> RefMut<'_, KnownRow<'a>> {
        RefMut::map(self.known.borrow_mut(), |known| known.row(self.base, key))
    }

    /// Returns the version that was the newest at `revision`, which may be a removal.
    pub(super) fn at(&self, key: &[u8], revision: u64) -> Option<Kept> {
        self.row(key).at(revision)
    }

    /// Returns the value of that version, if it is in memory.
    pub(super) fn value(&self, key: &[u8], revision: u64) -> Option<Bytes> {
        let row = self.row(key);
        row.own(revision).map(|(_, value)| value.clone()).or_else(|| row.before?.at(revision)?.value())
    }

    /// Returns all versions of a row, newest first.
    pub(super) fn of(&self, key: &[u8]) -> Vec<Version> {
        let row = self.row(key);
        let own = row.added.iter().rev().map(|(kept, _)| kept.version);
        own.chain(row.before.into_iter().flat_map(Chain::all)).collect()
    }

    /// Calls `each` with the rows of a range that existed at `revision`, ascending, until it breaks.
    pub(super) fn each_row(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        revision: u64,
        each: &mut VersionVisitor<'_>,
    ) {
        let Some(bounds) = bounds(from, to) else { return };
        let mut visit = |key: &[u8], kept: Option<Kept>| {
            let version = kept.map(|kept| kept.version).filter(|version| !version.is_removal());
            version.map_or(ControlFlow::Continue(()), |version| each(key, &version))
        };
        // Collected, because `each` may look up rows.
        let own: Vec<_> = {
            let KnownRows { rows, places, .. } = &*self.known.borrow();
            let known = places.range::<[u8], _>(bounds).map(|(_, place)| &rows[*place]);
            known.map(|row| (row.key.clone(), row.at(revision))).collect()
        };
        let mut own = own.into_iter().peekable();
        for (key, chain) in self.base.range(from, to, revision) {
            while let Some((before, kept)) = own.next_if(|(own, _)| own < key) {
                if visit(&before, kept).is_break() {
                    return;
                }
            }
            let known = own.next_if(|(own, _)| own == key);
            if visit(key, known.map_or_else(|| chain.at(revision).map(Record::kept), |(_, kept)| kept))
                .is_break()
            {
                return;
            }
        }
        own.any(|(key, kept)| visit(&key, kept).is_break());
    }

    /// Returns the changes after `revision`, in order.
    pub(super) fn changes_after(&self, revision: u64) -> impl Iterator<Item = &ChangedRow> {
        let own = self.changes.changes.iter().filter(move |change| change.revision > revision);
        self.base.changes_after(revision).chain(own)
    }

    /// As [`Versions::changes_around`].
    pub(super) fn changes_around(&self, revision: u64) -> (Option<u64>, Option<u64>) {
        let (before, next) = self.base.changes_around(revision);
        let own = self.changes.changes.iter().map(|change| change.revision);
        (
            own.clone().rfind(|own| *own <= revision).or(before),
            next.or_else(|| own.clone().find(|own| *own > revision)),
        )
    }

    /// Adds a version. A second version of the same revision replaces the first, whose hash is returned.
    pub(super) fn add(
        &mut self,
        key: &[u8],
        row: &VersionRow,
        hash: u128,
        value: Bytes,
        is_change: bool,
    ) -> Option<u128> {
        let VersionRow { version, clock_ms, .. } = *row;
        let revision = version.revision;
        let key = self.row(key).key.clone();
        if let Some(Kept { version: before, .. }) = self.at(&key, revision) {
            if !before.is_removal() && before.revision < revision {
                self.old_size += size_of(&key, &before);
            }
            if before.is_removal() && before.revision == revision {
                self.old_size -= size_of(&key, &before);
            }
        }
        if version.is_removal() {
            self.old_size += size_of(&key, &version);
        }
        let kept = Kept { version, hash };
        let versions = &mut self.known.get_mut().row(self.base, &key).added;
        if let Some(last) = versions.last_mut().filter(|(last, _)| last.version.revision == revision) {
            let (replaced, _) = mem::replace(last, (kept, value));
            // The last write determines the place of the change, as it does after a restart.
            let changes = &mut self.changes.changes;
            let is_same = |change: &ChangedRow| change.revision == revision && change.key == key;
            if let Some(place) = changes.iter().rposition(is_same) {
                changes[place..].rotate_left(1);
            }
            return Some(replaced.hash);
        }
        versions.push((kept, value));
        if is_change {
            self.changes.changes.push(ChangedRow { revision, key, clock_ms });
        }
        None
    }

    /// Returns whether the oldest revision exceeds a limit at this time of the cluster clock.
    pub(super) fn is_over(&self, limits: &HistoryLimits, clock_ms: u64) -> bool {
        let is_old = |change: &ChangedRow| change.clock_ms.saturating_add(limits.age_ms_max) < clock_ms;
        self.oldest_change().is_some_and(|change| self.old_size > limits.size_max || is_old(change))
    }

    /// Removes the oldest revision from the history. Returns it with the versions that are no longer kept:
    /// the ones that its changes replaced, and its removals.
    pub(super) fn forget_oldest(&mut self) -> Option<(u64, Forgotten)> {
        let revision = self.oldest_change()?.revision;
        let mut forgotten = Vec::new();
        while let Some(change) = self.oldest_change().filter(|change| change.revision == revision) {
            let key = change.key.clone();
            let replaced = revision.checked_sub(1).and_then(|before| self.at(&key, before));
            // An earlier removal was forgotten with its own revision.
            let replaced = replaced.filter(|kept| !kept.version.is_removal());
            let removal = self.at(&key, revision).filter(|kept| kept.version.is_removal());
            forgotten.extend(replaced.into_iter().chain(removal).map(|kept| (key.clone(), kept)));
            self.changes.forgotten_changes += 1;
        }
        for (key, Kept { version, .. }) in &forgotten {
            self.old_size -= size_of(key, version);
            self.changes.forgotten.push((key.clone(), version.revision));
        }
        Some((revision, forgotten))
    }

    fn oldest_change(&self) -> Option<&ChangedRow> {
        let count = self.changes.forgotten_changes;
        let own = || self.changes.changes.get(count - self.base.changes.len());
        self.base.changes.get(count).or_else(own)
    }
}

/// Versions that are no longer kept, with their keys.
pub(super) type Forgotten = Vec<(MapKey, Kept)>;

/// Returns the size of a version, as the limit of the history counts it.
fn size_of(key: &[u8], version: &Version) -> u64 {
    key.len() as u64 + u64::from(version.size) + VERSION_OVERHEAD
}

const KIND_INLINE: u8 = 1;
const KIND_APART: u8 = 2;
/// Number that is added to the kind of a version with a writer.
const KINDS_WITH_WRITER: u8 = 2;
/// Size in bytes of the fields before the value.
const VERSION_HEADER_SIZE: usize = 1 + 5 * 8 + 4;
/// Memory use of a version besides its key and value, in bytes.
const VERSION_OVERHEAD: u64 = 128;
/// Number of rows that a listing fetches from memory at once.
const ROWS_FETCHED: usize = 32;
/// Maximum size in bytes of a value that is kept in memory.
const VALUE_SIZE_KEPT: usize = 4096;
/// Approximate memory use of a row in the index besides its key and value, in bytes.
const ROW_MEMORY: usize = 110;
/// Approximate memory use of an earlier version in bytes.
const OLDER_MEMORY: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_stored_with_its_writer() {
        let key = version_key(7, b"k");
        let long = Bytes::from(vec![b'w'; WRITER_SIZE_MAX]);
        for (writer, size, header) in [("", 3, 0), ("alice", 3, 6), ("alice", 16_500, 6)] {
            let version = Version { revision: 7, created: 5, number: 2, tag: 1, size };
            let row = VersionRow { version, clock_ms: 8, wall_ms: 9, writer: writer.into() };
            let value = Bytes::from(vec![1; size as usize]);
            let encoded = row.encode(&key, Origin { index: 1, n: 0 }, &value).value().unwrap();
            let inline = if row.is_apart() { 0 } else { value.len() };
            assert_eq!(encoded.len(), VERSION_HEADER_SIZE + header + inline);
            assert_eq!(
                VersionRow::decode(&key, &encoded).unwrap(),
                (row, Some(value).filter(|_| inline > 0))
            );
            assert!(VersionRow::decode(&key, &encoded.slice(..VERSION_HEADER_SIZE + header / 2)).is_err());
        }
        // A long writer moves a value into a row of its own that fits without it.
        let size = (VALUE_PIECE_SIZE - VERSION_HEADER_SIZE) as u32;
        let version = Version { revision: 7, created: 7, number: 1, tag: 0, size };
        let row = |writer| VersionRow { version, clock_ms: 0, wall_ms: 0, writer };
        assert_eq!([Bytes::new(), long].map(|writer| row(writer).is_apart()), [false, true]);
        assert!(may_be_apart(size) && !may_be_apart(1_000));
    }

    #[test]
    fn a_loaded_index_has_the_newest_values_that_fit_and_each_long_key_once() {
        let long = [b'b'; 100];
        let rows = [(2, &b"a"[..]), (3, &long), (4, b"c"), (5, &long)];
        let mut loader = Loader::new(0, 250);
        for (revision, key) in rows {
            let version = Version { revision, created: revision, number: 1, tag: 0, size: 100 };
            let row = VersionRow { version, clock_ms: 0, wall_ms: 0, writer: Bytes::new() };
            let key = version_key(revision, key);
            let row = row.encode(&key, Origin { index: revision, n: 0 }, &[revision as u8; 100]);
            loader.add(&key, &row.value().unwrap(), &row).unwrap();
        }
        let versions = loader.finish();
        let first_byte = |(revision, key)| versions.value(key, revision).map(|value| value[0]);
        assert_eq!(rows.map(first_byte), [None, None, Some(4), Some(5)]);
        assert_eq!((versions.values_size, versions.older_count), (200, 1));
        let is_shared = |key: &MapKey| matches!(key, MapKey::Long(key) if Arc::strong_count(key) == 3);
        assert!(is_shared(&versions.changes[1].key) && is_shared(&versions.changes[3].key));
    }
}
