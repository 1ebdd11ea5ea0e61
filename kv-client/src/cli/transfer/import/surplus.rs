//! Keys that `import --delete` removes.

use bytes::Bytes;
use kv_client::Refusal;
use kv_client::api::{KeyRange, Wanted};

use crate::cli::common::context::Context;
use crate::cli::transfer::formats::{Pair, quoted};
use crate::cli::transfer::{bulk, lookup};

/// Keys of the cluster that have the prefix, and are not in the input.
#[derive(Debug, Default)]
pub(super) struct Surplus {
    pub(super) keys: Vec<Bytes>,
    /// First of them that has a lease. It may be somebody's lock.
    pub(super) first_leased: Option<Bytes>,
}

impl Surplus {
    /// Lists the prefix. `pairs` must be in ascending order.
    pub(super) async fn find(
        prefix: Bytes,
        pairs: &[Pair],
        skips_leased: bool,
        context: &Context,
    ) -> Result<Self, Refusal> {
        let bar = bulk::progress_bar("listing", None, context);
        let mut surplus = Self::default();
        let mut next = Some(lookup::first_page(KeyRange::of_prefix(prefix), Wanted::Keys));
        while let Some(request) = next {
            let page = context.client.read(request.clone()).await?;
            next = request.next(&page);
            bar.inc(page.count);
            for item in page.items {
                let is_wanted = pairs.binary_search_by(|pair| pair.key.cmp(&item.key)).is_ok();
                if is_wanted || (skips_leased && item.lease.is_some()) {
                    continue;
                }
                // A key shares the memory of its page, which must not stay for it.
                let key = Bytes::copy_from_slice(&item.key);
                if item.lease.is_some() {
                    surplus.first_leased.get_or_insert_with(|| key.clone());
                }
                surplus.keys.push(key);
            }
        }
        Ok(surplus)
    }
}

/// Returns a sentence if the prefix probably covers more keys than the user thinks.
pub(super) fn danger_of_prefix(prefix: &[u8]) -> Option<String> {
    match prefix.last() {
        None => Some(
            "without --prefix, --delete removes every key of the store that the input does not have; if you mean \
             that, add --force"
                .to_owned(),
        ),
        Some(last) if last.is_ascii_alphanumeric() => Some(format!(
            "--delete would also remove keys such as {}; end the prefix with `/`, or add --force",
            quoted([prefix, b"2/key"].concat())
        )),
        Some(_) => None,
    }
}
