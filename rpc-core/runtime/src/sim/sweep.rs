//! Extent of the tests in this workspace.
//!
//! `cargo test` is not optimized, so it checks each behaviour with one seed and the smallest size that can fail.
//! `.ci/long seeds` optimizes the same tests, and sets `ALL_SEEDS` to run their full sweeps.

/// Returns `short`, or `full` if `ALL_SEEDS` is set.
pub fn pick<T>(short: T, full: T) -> T {
    if std::env::var_os("ALL_SEEDS").is_some() { full } else { short }
}

/// Returns the first of the seeds or cases, or all of them if `ALL_SEEDS` is set.
pub fn cases<T>(all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    all.into_iter().take(pick(1, usize::MAX))
}
