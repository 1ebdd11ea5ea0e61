//! Changes of a range of keys in the history: their division into pages, and the reading of a page.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::{io, mem};

use bytes::Bytes;
use kv_client_protocol::api::{CHANGED_KEYS_MAX, Change, KeyRange};
use kv_server_machine::keys::Found;
use parking_lot::{Mutex, MutexGuard};
use raft_node::machine::{Version, VersionsRead};
use raft_node::mvcc::RowRange;

use crate::plant;
use crate::service::keys::read::item;
use crate::types::watch::{ITEM_OVERHEAD, PAGE_SIZE_MAX, Page, Position, Selection};

/// Maximum number of changes that one read of the history looks at. No entry is applied meanwhile.
pub(super) const LOOKED_AT_MAX: usize = 1_024;

/// Range of keys that is watched. All its watches share it.
pub(super) struct Feed {
    pub(super) number: u64,
    pub(super) keys: KeyRange,
    pub(super) rows: RowRange,
    /// Last plan that has pages, for each kind of watch. Those that are up to date all need the same one.
    plans: Mutex<Plans>,
}

type Plans = BTreeMap<(Selection, Division), Box<(Wanted, Plan)>>;

/// Positions at which an update may end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Division {
    /// Between revisions. A stream sends any number of pages one after the other.
    #[default]
    Revisions,
    /// Also after [`CHANGED_KEYS_MAX`] changes of one revision, which are one answer over UDP.
    Answers,
}

/// Changes that a watch has yet to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) selection: Selection,
    pub(super) division: Division,
    pub(super) from: Position,
    /// Position after them. The rest of its revision has no change of the keys.
    pub(super) end: Position,
}

/// First of the wanted changes, which are one update.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Empty if none was found before `next`.
    pub(super) pages: Arc<[Page]>,
    /// Position at which the watch continues.
    pub(super) next: Position,
}

impl Feed {
    pub(super) fn new(number: u64, keys: KeyRange, rows: RowRange) -> Self {
        Self { number, keys, rows, plans: Mutex::default() }
    }

    /// Returns the plan that another watch has made for the same changes.
    pub(super) fn shared_plan(&self, wanted: Wanted) -> Option<Plan> {
        let plans = self.plans();
        let (planned, plan) = &**plans.get(&(wanted.selection, wanted.division))?;
        (*planned == wanted).then(|| plan.clone())
    }

    fn plans(&self) -> MutexGuard<'_, Plans> {
        self.plans.lock()
    }

    /// As [`each_change`], but may leave out changes of other keys.
    fn each_candidate(
        &self,
        state: &dyn VersionsRead,
        positions: Range<Position>,
        mut each: impl FnMut(Position, &[u8]) -> ControlFlow<()>,
    ) -> Option<Position> {
        let key = &self.rows.from;
        if self.rows.to.as_ref().and_then(|to| to.strip_suffix(&[0])) != Some(key) {
            return each_change(state, positions, each);
        }
        // Thousands of clients may each watch one key. They must not all look at the changes of the others.
        let mut after = positions.start.revision_before();
        loop {
            after = state.next_version(key, after)?.revision;
            let position = Position { revision: after, offset: 0 };
            if position >= positions.end {
                return None;
            }
            if each(position, key).is_break() {
                return Some(position);
            }
        }
    }

    /// Returns the versions that a watch reports for the change of a row, or `None` if it leaves the change out.
    fn versions(
        &self,
        state: &dyn VersionsRead,
        selection: Selection,
        key: &[u8],
        at: Position,
    ) -> Option<Versions> {
        if !self.rows.contains(key) {
            return None;
        }
        let after =
            state.next_version(key, at.revision_before()).filter(|it| selection.has(it.is_removal()))?;
        let before = if selection.previous { state.version(key, at.revision_before()) } else { None };
        Some(Versions { after, before })
    }
}

/// Versions of a row after a change and, if it is wanted and the row existed, before it.
struct Versions {
    after: Version,
    before: Option<Version>,
}

/// Calls `each` with the position and the row of each change in `positions`, until it breaks. Returns where it did.
pub(super) fn each_change(
    state: &dyn VersionsRead,
    positions: Range<Position>,
    mut each: impl FnMut(Position, &[u8]) -> ControlFlow<()>,
) -> Option<Position> {
    let mut position = positions.start;
    let mut stopped = None;
    state.each_changed_key_from(position.revision, position.offset, &mut |key, revision| {
        if revision != position.revision {
            position = Position { revision, offset: 0 };
        }
        if position >= positions.end {
            return ControlFlow::Break(());
        }
        if each(position, key).is_break() {
            stopped = Some(position);
            return ControlFlow::Break(());
        }
        position = position.next();
        ControlFlow::Continue(())
    });
    stopped
}

/// Search for the next update of a watch. It reads no values.
pub(super) struct Planner {
    wanted: Wanted,
    /// Position of the next change to look at.
    cursor: Position,
    /// Revision of the last change that it has looked at.
    revision: u64,
    /// Pages before the open one. If there are any, all have the same revision.
    full: Vec<Page>,
    open: Option<Page>,
    /// Number of changes since the beginning of the open page, with those of other keys.
    open_length: usize,
    /// Number of changes in the pages.
    count: usize,
}

impl Planner {
    pub(super) fn new(wanted: Wanted) -> Self {
        let cursor = wanted.from;
        Self {
            wanted,
            cursor,
            revision: cursor.revision,
            full: Vec::new(),
            open: None,
            open_length: 0,
            count: 0,
        }
    }

    /// Looks at the next changes. Returns `None` if it must go on within a large revision.
    pub(super) fn step(&mut self, state: &dyn VersionsRead, feed: &Feed) -> Option<Plan> {
        let Wanted { selection, division, from, end } = self.wanted;
        if from >= end {
            return Some(Plan { pages: Arc::default(), next: from });
        }
        let mut looked_at = 0;
        // End of the update, if it is early.
        let mut early_end = None;
        let stopped = feed.each_candidate(state, self.cursor..end, |position, key| {
            let is_spent = looked_at == LOOKED_AT_MAX;
            if position.revision != self.revision && (is_spent || !self.full.is_empty()) {
                early_end = Some(Position { offset: 0, ..position });
                return ControlFlow::Break(());
            }
            if is_spent {
                return ControlFlow::Break(());
            }
            looked_at += 1;
            self.revision = position.revision;
            self.open_length += 1;
            let Some(Versions { after, before }) = feed.versions(state, selection, key, position) else {
                return ControlFlow::Continue(());
            };
            if division == Division::Answers && self.count == CHANGED_KEYS_MAX {
                early_end = Some(position);
                return ControlFlow::Break(());
            }
            self.count += 1;
            let size_of = |version: Version| ITEM_OVERHEAD + key.len() + version.size as usize;
            let size = size_of(after) + before.map_or(0, size_of);
            let added =
                self.add(Page { feed: feed.number, selection, from: position, end: position.next(), size });
            if added.is_break() {
                early_end = Some(Position { offset: 0, ..position });
            }
            added
        });
        let next = match (early_end, stopped) {
            (Some(early_end), _) => early_end,
            (None, Some(position)) => {
                self.cursor = position;
                return None;
            }
            (None, None) if end.offset == 0 => end,
            (None, None) => Position::after(end.revision),
        };
        let plan =
            Plan { pages: mem::take(&mut self.full).into_iter().chain(self.open.take()).collect(), next };
        if !plan.pages.is_empty() {
            feed.plans().insert((selection, division), Box::new((self.wanted, plan.clone())));
        }
        Some(plan)
    }

    /// Adds a change, given as a page of its own. Breaks if its revision belongs to the next update.
    fn add(&mut self, change: Page) -> ControlFlow<()> {
        if let Some(open) = &mut self.open {
            if open.size + change.size <= PAGE_SIZE_MAX && self.open_length <= LOOKED_AT_MAX {
                open.end = change.end;
                open.size += change.size;
                return ControlFlow::Continue(());
            }
            if open.from.revision < change.from.revision {
                // A revision is never divided between two updates.
                open.end = open.end.min(Position { offset: 0, ..change.from });
                return ControlFlow::Break(());
            }
        }
        self.full.extend(self.open.replace(change));
        self.open_length = 1;
        ControlFlow::Continue(())
    }
}

/// Returns the changes of a page, without their values.
pub(super) fn find(state: &dyn VersionsRead, feed: &Feed, page: &Page) -> Vec<Changed> {
    let mut found = Vec::new();
    feed.each_candidate(state, page.from..page.end, |position, row_key| {
        if let Some(Versions { after, before }) = feed.versions(state, page.selection, row_key, position) {
            found.push(Changed { row_key: Bytes::copy_from_slice(row_key), version: after, before });
        }
        ControlFlow::Continue(())
    });
    if plant::EVENTS_BY_KEY.is_planted() {
        found.sort_by(|one, other| one.row_key.cmp(&other.row_key));
    }
    found
}

/// Change whose values were not read yet.
pub(crate) struct Changed {
    pub(crate) row_key: Bytes,
    pub(crate) version: Version,
    /// Version before the change, if it was requested.
    before: Option<Version>,
}

impl Changed {
    pub(crate) fn key(&self) -> Bytes {
        // The first byte is the class of the row.
        self.row_key.slice(1..)
    }

    /// Drops the previous version if the change is at the `compacted` revision. A new watch can begin there, and must not
    /// see what came before. Only a watch that was open then still gets earlier changes for a moment, and those are whole.
    pub(crate) fn after_compaction(self, compacted: u64) -> Self {
        Self { before: self.before.filter(|_| self.version.revision != compacted), ..self }
    }

    /// Reads the values. The previous one is taken from `previous_left` bytes, and omitted if it has more.
    pub(crate) fn read(self, state: &dyn VersionsRead, previous_left: &mut usize) -> io::Result<Change> {
        let key = self.key();
        let item = |version, with_value| item(state, &Found::versioned(key.clone(), version), with_value);
        let present = if self.version.is_removal() { None } else { Some(item(self.version, true)?) };
        let previous = self.before.map(|before| {
            let left = previous_left.checked_sub(before.size as usize);
            *previous_left = left.unwrap_or(*previous_left);
            item(before, left.is_some())
        });
        Ok(Change { revision: self.version.revision, item: present, previous: previous.transpose()?, key })
    }
}
