//! Keys that `import --delete` removes.

use bytes::Bytes;
use kv_client::Refusal;
use kv_client::api::{KeyRange, Wanted};

use crate::cli::common::context::Context;
use crate::cli::locks::lock::LAST_RUN_SUFFIX;
use crate::cli::transfer::change::Change;
use crate::cli::transfer::formats::Pair;
use crate::cli::transfer::{bulk, lookup};

/// Returns a delete for each key that has the prefix and is not among `pairs`, which must be in ascending order.
///
/// A key with a lease belongs to a running program, and is spared. So is the last run of a job, which would run twice in
/// its period, and a key that is written after it was listed here.
pub(super) async fn deletes(
    prefix: Bytes,
    pairs: &[Pair],
    context: &Context,
) -> Result<Vec<Change>, Refusal> {
    let bar = bulk::progress_bar("listing", None, context);
    let mut deletes = Vec::new();
    let mut next = Some(lookup::first_page(KeyRange::of_prefix(prefix), Wanted::Keys));
    while let Some(request) = next {
        let page = context.client.read(request.clone()).await?;
        next = request.next(&page);
        bar.inc(page.count);
        for item in page.items {
            let is_wanted = pairs.binary_search_by(|pair| pair.key.cmp(&item.key)).is_ok();
            if is_wanted || item.lease.is_some() || item.key.ends_with(LAST_RUN_SUFFIX) {
                continue;
            }
            // A key shares the memory of its page, which must not stay for it.
            let key = Bytes::copy_from_slice(&item.key);
            deletes.push(Change { if_modified: Some(item.modified), ..Change::delete(key) });
        }
    }
    Ok(deletes)
}
