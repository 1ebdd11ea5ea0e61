//! One round: its entries are applied to a layer of changes in memory, above the changes of earlier rounds.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use super::chain::Kept;
use super::history::RowChange;
use super::overlay::{Changes, MergedChange, Overlay, ROW_OVERHEAD};
use super::row::{CLASS_USER, Origin, Row, Tree, VALUE_PIECE_SIZE, user_key};
use super::versions::{
    RoundVersions, VersionChanges, Versions, may_be_apart, version_key, version_value_key,
};
use crate::machine::{
    Memo, Moment, ROW_KEY_SIZE_MAX, ROW_VALUE_SIZE_MAX, RowVisitor, Rows, RowsRead, Version,
};
use crate::state::head::{LARGE_LEVEL, Timeline};

/// Changes of the entries applied so far, on top of the overlay, on top of the tree.
pub(super) struct Round<'a> {
    tree: &'a Tree,
    overlay: &'a Overlay,
    changes: BTreeMap<Bytes, ChangedRow>,
    pub(super) versions: RoundVersions<'a>,
    /// Rows of added and forgotten versions, in order.
    version_rows: Changes,
    /// Change of the sum of the row hashes by these rows, modulo 2^128.
    version_hash: u128,
    /// Changes of the machine's plain rows, in order.
    pub(super) row_changes: Vec<RowChange>,
    /// Last row that was read from the tree. A command that reads a row often writes it next.
    last_read: RefCell<Option<(Bytes, Option<Bytes>)>>,
    /// Approximate size in bytes of the changes.
    size: usize,
}

struct ChangedRow {
    /// Item in the tree; `None` if the overlay contains the row.
    stored: Option<Option<Bytes>>,
    after: Option<(Origin, Bytes)>,
}

impl<'a> Round<'a> {
    pub(super) fn new(tree: &'a Tree, overlay: &'a Overlay, known: &'a Versions) -> Self {
        Self {
            tree,
            overlay,
            changes: BTreeMap::new(),
            versions: RoundVersions::new(known),
            version_rows: Changes::new(),
            version_hash: 0,
            row_changes: Vec::new(),
            last_read: RefCell::default(),
            size: 0,
        }
    }

    /// Returns the derived values of the state before this round, until the round changes a plain row.
    pub(super) fn memo(&self) -> Option<&Memo> {
        // No other class of rows is before the plain ones.
        let is_changed =
            self.changes.first_key_value().is_some_and(|(key, _)| key.starts_with(&[CLASS_USER]));
        (!is_changed).then_some(&self.overlay.memo)
    }

    /// Returns whether the round must end here.
    pub(super) fn is_full(&self) -> bool {
        self.size >= SIZE_FULL
    }

    /// Sets or removes a row by its key in the tree.
    pub(super) fn set(&mut self, key: Bytes, after: Option<(Origin, Bytes)>) -> io::Result<()> {
        self.count(&key, after.as_ref().map_or(0, |(_, value)| value.len()));
        if let Some(step) = self.changes.get_mut(&key) {
            step.after = after;
            return Ok(());
        }
        let stored = match self.overlay.get(&key) {
            Some(_) => None,
            None => Some(self.stored(&key)?),
        };
        self.changes.insert(key, ChangedRow { stored, after });
        Ok(())
    }

    /// Adds the row of a version, which is not in the tree yet. Returns its hash.
    pub(super) fn add_version(&mut self, key: Bytes, row: Row) -> u128 {
        self.count(&key, row.item().len());
        let hash = row.hash(&key);
        self.version_hash = self.version_hash.wrapping_add(hash);
        self.version_rows.push((key, MergedChange::small(false, Some(row))));
        hash
    }

    /// Subtracts the hash of a version whose row was replaced.
    pub(super) fn replace_version(&mut self, hash: u128) {
        self.version_hash = self.version_hash.wrapping_sub(hash);
    }

    /// Removes the rows of a version that is no longer kept.
    pub(super) fn forget_version(&mut self, key: &[u8], kept: &Kept) -> io::Result<()> {
        let Version { revision, size, .. } = kept.version;
        self.version_hash = self.version_hash.wrapping_sub(kept.hash);
        // If the row is only in the overlay, its change there takes precedence.
        let change = MergedChange::small(true, None);
        let row_key = version_key(revision, key);
        self.count(&row_key, 0);
        self.version_rows.push((row_key, change));
        if may_be_apart(size) { self.set(version_value_key(revision, key), None) } else { Ok(()) }
    }

    fn count(&mut self, key: &Bytes, value_size: usize) {
        self.size += key.len() + value_size + ROW_OVERHEAD;
    }

    /// Returns the changes for the overlay, the difference in the sum of the row hashes, modulo 2^128, and
    /// the changes of the versions.
    pub(super) fn into_changes(self) -> io::Result<(Changes, u128, VersionChanges)> {
        let mut changes = self.version_rows;
        changes.reserve(self.changes.len());
        let mut hash_change = self.version_hash;
        for (key, ChangedRow { stored, after }) in self.changes {
            let before = stored.flatten().map(|item| Row::decode(&key, item)).transpose()?;
            let known = self.overlay.get(&key).and_then(|change| change.after.as_ref());
            if let Some(row) = known.or(before.as_ref()) {
                hash_change = hash_change.wrapping_sub(row.hash(&key));
            }
            let (after, value) = after.map(|(origin, value)| (Row::of(&key, origin, &value), value)).unzip();
            if let Some(row) = &after {
                hash_change = hash_change.wrapping_add(row.hash(&key));
            }
            let large = value.filter(|value| value.len() > VALUE_PIECE_SIZE).unwrap_or_default();
            let stored_pieces = before.as_ref().and_then(Row::pieces);
            changes.push((key, MergedChange { is_stored: before.is_some(), stored_pieces, after, large }));
        }
        Ok((changes, hash_change, self.versions.into_changes()))
    }

    /// Returns the item of a row in the tree.
    fn stored(&self, key: &Bytes) -> io::Result<Option<Bytes>> {
        let mut last_read = self.last_read.borrow_mut();
        if let Some((_, item)) = last_read.as_ref().filter(|(read, _)| read == key) {
            return Ok(item.clone());
        }
        let item = self.tree.get(key)?;
        *last_read = Some((key.clone(), item.clone()));
        Ok(item)
    }

    /// Returns the value of a row by its key in the tree. Versions that were added in this round are not
    /// included.
    pub(super) fn value(&self, key: &Bytes) -> io::Result<Option<Bytes>> {
        if let Some(step) = self.changes.get(key) {
            return Ok(step.after.as_ref().map(|(_, value)| value.clone()));
        }
        if let Some(change) = self.overlay.get(key) {
            return Ok(change.value());
        }
        self.stored(key)?.map(|item| self.tree.item_value(key, item)).transpose()
    }
}

/// Rows of the machine as seen by the command of one entry. The versioned ones are in `versioned_rows.rs`.
pub(super) struct MachineRows<'a, 'b> {
    pub(super) round: &'a mut Round<'b>,
    /// Origin of the next change.
    pub(super) origin: Origin,
    pub(super) timeline: Timeline,
    /// The entry has the revision in `timeline`. Otherwise its first change takes the next one.
    pub(super) has_revision: bool,
    pub(super) moment: Moment,
    /// Writer of the next versions; empty if the command has named none.
    pub(super) writer: Bytes,
}

impl<'a, 'b> MachineRows<'a, 'b> {
    /// Creates the rows for the entry at `index` before format level 1. The entry has a revision.
    pub(super) fn plain(round: &'a mut Round<'b>, index: u64, revision: u64) -> Self {
        let timeline = Timeline { revision, ..Timeline::default() };
        let rows = Self::new(round, index, timeline, Moment::default());
        Self { has_revision: true, ..rows }
    }

    /// Creates the rows for the entry at `index` since format level 1.
    pub(super) fn new(round: &'a mut Round<'b>, index: u64, timeline: Timeline, moment: Moment) -> Self {
        let (origin, writer) = (Origin { index, n: 0 }, Bytes::new());
        Self { round, origin, timeline, has_revision: false, moment, writer }
    }

    /// Checks a row against the limits for machines.
    pub(super) fn check_size(&self, key: &[u8], value: &Bytes) -> io::Result<()> {
        let is_large = self.timeline.level >= LARGE_LEVEL;
        let value_size_max = if is_large { ROW_VALUE_SIZE_MAX } else { SMALL_ROW_VALUE_SIZE_MAX };
        if key.len() > ROW_KEY_SIZE_MAX || value.len() > value_size_max {
            let (key, value) = (key.len(), value.len());
            let what =
                format!("row with a key of {key} bytes and a value of {value} bytes exceeds the limits");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
        }
        Ok(())
    }

    fn change(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<()> {
        let key = user_key(key);
        if self.has_revision {
            let (revision, key) = (self.timeline.revision, key.slice(1..));
            self.round.row_changes.push(RowChange { revision, key, value: value.clone() });
        }
        self.round.set(key, value.map(|value| (self.origin, value)))
    }
}

impl RowsRead for MachineRows<'_, '_> {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.round.value(&user_key(key))
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> io::Result<()> {
        // Within this range, changes of this round take precedence over the overlay.
        let (first, end) = (user_key(from), user_end(to));
        if first >= end {
            return Ok(());
        }
        let range = first..end;
        let known = self.round.overlay.changes().range(range.clone());
        let mut layer: BTreeMap<_, _> = known.map(|(key, change)| (key.clone(), change.value())).collect();
        let own = self.round.changes.range(range);
        layer.extend(
            own.map(|(key, step)| (key.clone(), step.after.as_ref().map(|(_, value)| value.clone()))),
        );
        scan(self.round.tree, &layer, Option::clone, from, to, each)
    }
}

impl Rows for MachineRows<'_, '_> {
    fn put(&mut self, key: &[u8], value: Bytes) -> io::Result<()> {
        self.check_size(key, &value)?;
        self.change(key, Some(value))?;
        self.origin.n += 1;
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> io::Result<()> {
        self.change(key, None)
    }
}

/// Calls `each` with the machine's rows in `tree`, with `layer` on top, and without the class byte in their
/// keys.
pub(super) fn scan<T>(
    tree: &Tree,
    layer: &BTreeMap<Bytes, T>,
    value: impl Fn(&T) -> Option<Bytes>,
    from: &[u8],
    to: Option<&[u8]>,
    each: &mut RowVisitor<'_>,
) -> io::Result<()> {
    tree.scan(layer, value, &user_key(from), &user_end(to), &mut |key, value| each(key.slice(1..), value))
}

/// Returns the end of a range of the machine's rows in the tree.
fn user_end(to: Option<&[u8]>) -> Bytes {
    to.map_or_else(|| Bytes::from_static(&[CLASS_USER + 1]), user_key)
}

/// Maximum size of a row value in bytes before [`LARGE_LEVEL`].
const SMALL_ROW_VALUE_SIZE_MAX: usize = ROW_VALUE_SIZE_MAX - 1024 * 1024;
/// Size in bytes of the changes at which a round ends. The entry that reaches it is the last one.
const SIZE_FULL: usize = 1024 * 1024;
