//! Answers to sorted ranges.
//!
//! A pass over the range collects the next keys of the answer in a *window*, without their values unless those are
//! sorted. The window takes as much memory as the HTTP server has free. If the answer needs more, further passes follow, so
//! its size has no limit.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use kv_server_machine::txn::{Order, Range, SortBy};
use kv_server_machine::walk::{Effort, VALUE_COST, Visited};
use raft_node::machine::{Version, VersionsRead};
use rpc_core::runtime::BoxFuture;

use super::reading::{PAGE_SIZE, Reading};
use super::selection::{Allowance, Extent, Page, passes, size_in};
use super::view::View;
use crate::types::answers::{Reader, Reservation};
use crate::types::txn::{Listing, Pages, Ranged, Rest, TxnError};

/// Memory of a key in a window besides its bytes and its value, with the free space in the nodes of the map.
const ENTRY_OVERHEAD: usize = 2 * size_of::<(Rank, Entry)>();

/// Returns the answer to a sorted range. `revision` is only passed on.
pub(super) async fn list(
    reading: &mut Reading,
    allowance: &mut Allowance,
    view: View,
    range: &Range,
    order: Order,
    revision: u64,
) -> Result<Ranged, TxnError> {
    let reader = allowance.reader.clone();
    let mut sorter =
        Sorter { view, range: range.clone(), order, reader, after: None, window: Window::default() };
    let Tally { count, matched } = sorter.fill(reading, range.limit).await?;
    let more = matched.count > range.limit;
    let mut left = if more { sorter.measure(reading).await? } else { matched };
    let mut page = Page::default();
    let was_open = allowance.is_open();
    sorter.load(reading, &mut page, &mut left, |page, size| allowance.admit(page, size)).await?;
    if !was_open {
        // Only one of the lists in an answer keeps its window until its turn.
        sorter.window = Window::default();
    }
    let rest = Cursor { sorter, reading: reading.clone(), left }.into_rest();
    Ok(Ranged { revision, keys: page.before(rest), count, more })
}

/// Position in a sorted answer.
struct Sorter {
    view: View,
    range: Range,
    order: Order,
    reader: Reader,
    /// Last key that was loaded.
    after: Option<Rank>,
    /// Some of the keys that follow it directly.
    window: Window,
}

/// Result of a pass over a range.
#[derive(Default)]
struct Tally {
    /// Number of keys in the range.
    count: u64,
    /// Keys that take part in the sort.
    matched: Extent,
}

impl Sorter {
    /// Fills a new window with up to `count_max` keys.
    async fn fill(&mut self, reading: &mut Reading, count_max: u64) -> Result<Tally, TxnError> {
        self.window = Window::default();
        let mut tally = Tally::default();
        let visit = |rows: &dyn VersionsRead, key: Visited<'_>, effort: &mut Effort| {
            tally.count += 1;
            if tally.count > self.order.among || !passes(&self.range, key) {
                return Ok(ControlFlow::Continue(()));
            }
            tally.matched.add(size_in(&self.range, key));
            effort.spend(VALUE_COST / 4);
            let rank = Rank::of(rows, key, self.order, effort)?;
            if self.after.as_ref().is_none_or(|after| rank > *after) {
                let entry = Entry { version: *key.version, value: key.value.cloned() };
                self.window.offer(rank, entry, count_max, &self.reader);
            }
            Ok(ControlFlow::Continue(()))
        };
        let from = self.view.keys.from.clone();
        if self.order.by == SortBy::Value {
            reading.walk_values(&self.view, from, visit).await?;
        } else {
            reading.walk(&self.view, from, visit).await?;
        }
        Ok(tally)
    }

    /// Returns the extent of an answer that its limit cuts. The window must have its first keys.
    async fn measure(&mut self, reading: &mut Reading) -> Result<Extent, TxnError> {
        let mut extent = Extent::default();
        loop {
            for (rank, entry) in &self.window.entries {
                extent.add(size_in(&self.range, entry.visited(rank)));
            }
            if extent.count == self.range.limit {
                break;
            }
            self.after = Some(self.window.pop_last().ok_or(TxnError::RevisionLost)?);
            self.fill(reading, self.range.limit - extent.count).await?;
        }
        if self.after.take().is_some() {
            self.window = Window::default();
        }
        Ok(extent)
    }

    /// Loads keys into a page, until none is left or `admit` has no room for the size of the next one.
    async fn load(
        &mut self,
        reading: &mut Reading,
        page: &mut Page,
        left: &mut Extent,
        mut admit: impl FnMut(&mut Page, usize) -> bool,
    ) -> Result<(), TxnError> {
        while left.count > 0 {
            if self.window.entries.is_empty() {
                self.fill(reading, left.count).await?;
            }
            let (rank, entry) = self.window.entries.first_key_value().ok_or(TxnError::RevisionLost)?;
            let key = entry.visited(rank);
            let size = size_in(&self.range, key);
            if !admit(page, size) {
                break;
            }
            page.add(&self.range, key);
            left.remove(size);
            self.after = self.window.entries.pop_first().map(|(rank, _)| rank);
        }
        page.load(reading, self.view.revision).await
    }
}

/// Sorted answer after its first page.
struct Cursor {
    sorter: Sorter,
    reading: Reading,
    left: Extent,
}

impl Cursor {
    fn into_rest(self) -> Option<Rest> {
        (self.left.count > 0).then(|| Rest { size: self.left.size, pages: Box::new(self) })
    }
}

impl Pages for Cursor {
    fn page_size(&self) -> usize {
        self.left.page_size()
    }

    fn release(&mut self) {
        if self.sorter.window.reservation.is_some() {
            self.sorter.window = Window::default();
        }
    }

    fn read(mut self: Box<Self>, reservation: Reservation) -> BoxFuture<Result<Listing, TxnError>> {
        Box::pin(async move {
            let mut page = Page::in_reservation(reservation);
            let Self { sorter, reading, left } = &mut *self;
            sorter.load(reading, &mut page, left, |page, size| page.fits(size)).await?;
            Ok(page.before(self.into_rest()))
        })
    }
}

/// Position of a key in the answer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    property: Property,
    key: Bytes,
}

/// Property of a key, ordered as the answer is. All keys of an answer have the same variant.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Property {
    Number(u64),
    Ascending(Bytes),
    Descending(Reverse<Bytes>),
}

impl Rank {
    fn of(rows: &dyn VersionsRead, key: Visited<'_>, order: Order, effort: &mut Effort) -> io::Result<Self> {
        let number = |number: u64| Property::Number(if order.descending { !number } else { number });
        let bytes = |bytes| {
            if order.descending { Property::Descending(Reverse(bytes)) } else { Property::Ascending(bytes) }
        };
        let name = Bytes::copy_from_slice(key.key);
        let property = match order.by {
            SortBy::Key => bytes(name.clone()),
            SortBy::Version => number(key.version.number),
            SortBy::Created => number(key.version.created),
            SortBy::Modified => number(key.version.revision),
            SortBy::Value => bytes(key.read(rows, effort)?),
        };
        Ok(Self { property, key: name })
    }

    /// Returns the memory in bytes of the key in a window.
    fn memory_size(&self) -> usize {
        let property = match &self.property {
            Property::Number(_) => 0,
            Property::Ascending(bytes) | Property::Descending(Reverse(bytes)) => bytes.len(),
        };
        ENTRY_OVERHEAD + self.key.len() + property
    }
}

/// Key in a window, as [`Visited`] has it.
struct Entry {
    version: Version,
    value: Option<Bytes>,
}

impl Entry {
    fn visited<'a>(&'a self, rank: &'a Rank) -> Visited<'a> {
        Visited { key: &rank.key, version: &self.version, value: self.value.as_ref() }
    }
}

/// The least of the keys that were offered.
#[derive(Default)]
struct Window {
    entries: BTreeMap<Rank, Entry>,
    /// Least key that had no room. No greater one may enter, or the window would have a gap.
    bound: Option<Rank>,
    /// Memory of the entries in bytes.
    size: usize,
    /// Memory beyond the size of one page.
    reservation: Option<Reservation>,
}

impl Window {
    fn offer(&mut self, rank: Rank, entry: Entry, count_max: u64, reader: &Reader) {
        if self.bound.as_ref().is_some_and(|bound| rank > *bound) {
            return;
        }
        self.size += rank.memory_size();
        self.entries.insert(rank, entry);
        while self.entries.len() as u64 > count_max || self.entries.len() > 1 && !self.makes_room(reader) {
            self.bound = self.pop_last();
        }
    }

    fn pop_last(&mut self) -> Option<Rank> {
        let (rank, _) = self.entries.pop_last()?;
        self.size -= rank.memory_size();
        Some(rank)
    }

    /// Returns whether there is memory for all entries, and takes more if needed.
    fn makes_room(&mut self, reader: &Reader) -> bool {
        let missing =
            self.size.saturating_sub(PAGE_SIZE + self.reservation.as_ref().map_or(0, Reservation::size));
        if missing == 0 {
            return true;
        }
        let more = missing.max(PAGE_SIZE);
        match &mut self.reservation {
            Some(reservation) => {
                reservation.size() + more <= window_size_max(reader) && reservation.try_grow(more)
            }
            None => {
                self.reservation = reader.try_reserve(more);
                self.reservation.is_some()
            }
        }
    }
}

/// Returns the maximum memory of a window in bytes. It leaves the same connection memory for its pages, and a window is
/// measured and freed within one turn of the node.
fn window_size_max(reader: &Reader) -> usize {
    (reader.size_max() / 4).min(64 << 20)
}
