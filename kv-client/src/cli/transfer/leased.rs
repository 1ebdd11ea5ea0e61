//! Flag `--leased` of `import` and `export`.
//!
//! A lease cannot move with its key: its owner renews it in one cluster. A key that lost its lease stays forever, so
//! the user must choose. The key of a lock is never taken without its lease, because nobody would release that lock.

use clap::ValueEnum;
use kv_client::api::is_lock_key;

use super::bulk::counted;
use super::formats::{Pair, quoted};

/// Treatment of keys that have a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Leased {
    /// Leave them out
    Skip,
    /// Take them without their lease, so that they never expire. The keys of locks are left out
    Permanent,
}

/// Returns whether a key is left out if its lease cannot come with it. `choice` is the value of the flag.
pub(crate) fn is_left_out(key: &[u8], lease: Option<u64>, choice: Option<Leased>) -> bool {
    is_lock_key(key, lease) || (lease.is_some() && choice == Some(Leased::Skip))
}

/// Returns the sentence that asks for the flag, if a pair other than a lock has a lease.
pub(crate) fn question(pairs: &[Pair]) -> Option<String> {
    let mut leased =
        pairs.iter().filter(|pair| pair.lease.is_some() && !is_left_out(&pair.key, pair.lease, None));
    let first = quoted(&leased.next()?.key);
    Some(format!(
        "a lease would be lost ({}, first {first}). Pass `--leased skip` to leave such keys out, or `--leased \
         permanent` to keep them forever",
        counted(1 + leased.count(), "key")
    ))
}
