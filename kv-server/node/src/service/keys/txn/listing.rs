//! Answers to ranges in the order of their keys.
//!
//! A first pass over the index measures the keys, counts them unless an earlier list has (`counts`), and loads the first page.
//! The other pages are loaded when the client has taken those before them.

use std::ops::ControlFlow;

use bytes::Bytes;
use kv_client_protocol::api::Wanted;
use kv_server_machine::txn::{Range, is_one_key};
use kv_server_machine::walk::{Effort, Visited};
use raft_node::machine::VersionsRead;
use rpc_core::runtime::BoxFuture;

use super::reading::Reading;
use super::selection::{Allowance, Extent, Page, passes, size_in};
use super::view::View;
use crate::types::answers::Reservation;
use crate::types::txn::{Listing, Pages, Ranged, Rest, TxnError};

/// Number of pages between two that one member serves, up to which it need not count the rest of a list again.
const PAGES_SKIPPED_MAX: u64 = 16;
/// Number of keys that are assumed for each of them at least.
const PAGE_COUNT_MIN: u64 = 500;

/// Returns the answer to a range without an order. `revision` is only passed on.
pub(super) async fn list(
    reading: &mut Reading,
    allowance: &mut Allowance,
    view: View,
    range: &Range,
    revision: u64,
) -> Result<Ranged, TxnError> {
    let limit = if range.wanted == Wanted::Count { 0 } else { range.limit };
    // Without a limit, all keys are visited anyway.
    let is_part = limit < u64::MAX && view.changes.is_none() && !is_one_key(&view.keys);
    let mut known_count = None;
    if is_part {
        let gap_max = limit.max(PAGE_COUNT_MIN).saturating_mul(PAGES_SKIPPED_MAX);
        // Boxed so that the frequent requests are small.
        known_count = Box::pin(reading.recall_count(&view, gap_max)).await?;
    }
    let mut count = 0;
    let mut matched = 0;
    let mut page = Page::default();
    let mut rest_from = None;
    let mut left = Extent::default();
    let visit = |_: &dyn VersionsRead, key: Visited<'_>, _: &mut Effort| {
        if known_count.is_some() && (matched > range.limit || range.wanted == Wanted::Count) {
            return Ok(ControlFlow::Break(()));
        }
        count += 1;
        if range.wanted == Wanted::Count || !passes(range, key) {
            return Ok(ControlFlow::Continue(()));
        }
        matched += 1;
        if matched > range.limit {
            return Ok(ControlFlow::Continue(()));
        }
        let size = size_in(range, key);
        if rest_from.is_none() && allowance.admit(&mut page, size) {
            page.add(range, key);
        } else {
            rest_from.get_or_insert_with(|| Bytes::copy_from_slice(key.key));
            left.add(size);
        }
        Ok(ControlFlow::Continue(()))
    };
    reading.walk(&view, view.keys.from.clone(), visit).await?;
    let count = known_count.unwrap_or(count);
    if is_part {
        reading.remember_count(&view, count).await?;
    }

    page.load(reading, view.revision).await?;
    let rest = rest_from
        .map(|from| Cursor { reading: reading.clone(), view, range: range.clone(), from, left }.into_rest());
    Ok(Ranged { revision, keys: page.before(rest), count, more: matched > range.limit })
}

/// Position in an answer.
struct Cursor {
    reading: Reading,
    view: View,
    range: Range,
    /// First key that was not loaded.
    from: Bytes,
    /// Keys of the answer from there on.
    left: Extent,
}

impl Cursor {
    fn into_rest(self) -> Rest {
        Rest { size: self.left.size, pages: Box::new(self) }
    }

    async fn load(mut self, mut page: Page) -> Result<Listing, TxnError> {
        let visit = |_: &dyn VersionsRead, key: Visited<'_>, _: &mut Effort| {
            if !passes(&self.range, key) {
                return Ok(ControlFlow::Continue(()));
            }
            let size = size_in(&self.range, key);
            if self.left.count == 0 || !page.fits(size) {
                return Ok(ControlFlow::Break(()));
            }
            page.add(&self.range, key);
            self.left.remove(size);
            Ok(ControlFlow::Continue(()))
        };
        let next = self.reading.walk(&self.view, self.from.clone(), visit).await?;
        page.load(&self.reading, self.view.revision).await?;
        match next {
            _ if self.left.count == 0 => Ok(page.before(None)),
            Some(from) => Ok(page.before(Some(Self { from, ..self }.into_rest()))),
            // The size of the answer has been sent, so it must not end early.
            None => Err(TxnError::RevisionLost),
        }
    }
}

impl Pages for Cursor {
    fn page_size(&self) -> usize {
        self.left.page_size()
    }

    fn read(self: Box<Self>, reservation: Reservation) -> BoxFuture<Result<Listing, TxnError>> {
        Box::pin(self.load(Page::in_reservation(reservation)))
    }
}
