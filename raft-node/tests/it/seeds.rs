//! The number of seeds that a test tries.

use std::ops::Range;

/// Returns the first two of `seeds`, which keeps `cargo test` short. With `ALL_SEEDS=1`, as in `.ci/long`,
/// returns all.
pub(crate) fn chosen(seeds: Range<u64>) -> impl Iterator<Item = u64> {
    let count = if std::env::var_os("ALL_SEEDS").is_some() { usize::MAX } else { 2 };
    seeds.take(count)
}
