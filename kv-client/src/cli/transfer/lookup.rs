//! Reads the present state of many keys whose names are known.

use bytes::Bytes;
use kv_client::Refusal;
use kv_client::api::{Consistency, Item, KeyRange, PAGE_KEYS_MAX, ReadRequest, Wanted};

use super::bulk;
use crate::cli::common::context::Context;

/// Returns the request for the first page of a range.
pub(super) fn first_page(keys: KeyRange, what: Wanted) -> ReadRequest {
    ReadRequest { keys, at: None, limit: PAGE_KEYS_MAX, what, consistency: Consistency::Linearizable }
}

/// Calls `note` for each of `wanted` in turn, with the state of its key. The keys must be in ascending order. `verb`
/// labels the progress bar.
pub(super) async fn each<T>(
    wanted: &[T],
    key_of: fn(&T) -> &Bytes,
    mut note: impl FnMut(&T, Option<&Item>),
    verb: &'static str,
    context: &Context,
) -> Result<(), Refusal> {
    let bar = bulk::progress_bar(verb, Some(wanted.len()), context);
    let end = wanted.last().and_then(|last| KeyRange::of_key(key_of(last).clone()).to);
    let mut rest = wanted;
    // Each page begins at a wanted key, so that a few keys do not read a large store.
    while let Some(first) = rest.first() {
        let keys = KeyRange { from: key_of(first).clone(), to: end.clone() };
        let page = context.client.read(first_page(keys, Wanted::Values)).await?;
        let is_covered = |one: &T| page.next.as_ref().is_none_or(|next| key_of(one) < next);
        let (covered, later) = rest.split_at(rest.partition_point(is_covered));
        for one in covered {
            let place = page.items.binary_search_by(|item| item.key.cmp(key_of(one)));
            note(one, place.ok().map(|place| &page.items[place]));
        }
        bar.inc(covered.len() as u64);
        rest = later;
    }
    Ok(())
}
