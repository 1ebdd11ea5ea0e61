//! Flag `--leased` of `import` and `export`.
//!
//! A lease cannot move with its key: its owner renews it in one cluster. A key that lost its lease stays forever, and
//! if it is a lock, so does the lock. So the user must choose.

use clap::ValueEnum;

use super::bulk::counted;
use super::formats::{Pair, quoted};

/// Treatment of keys that have a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Leased {
    /// Leave them out
    Skip,
    /// Take them without their lease, so that they never expire
    Permanent,
}

impl Leased {
    /// Leaves no pair with a lease. Returns the number of pairs that were removed.
    pub(crate) fn apply(self, pairs: &mut Vec<Pair>) -> usize {
        let count = pairs.len();
        match self {
            Self::Skip => pairs.retain(|pair| pair.lease.is_none()),
            Self::Permanent => {
                for pair in pairs.iter_mut() {
                    pair.lease = None;
                }
            }
        }
        count - pairs.len()
    }
}

/// Returns the sentence that asks for the flag, if any pair has a lease.
pub(crate) fn question(pairs: &[Pair]) -> Option<String> {
    let mut leased = pairs.iter().filter(|pair| pair.lease.is_some());
    let first = quoted(&leased.next()?.key);
    Some(format!(
        "a lease would be lost ({}, first {first}). Pass `--leased skip` to leave such keys out, or `--leased \
         permanent` to keep them forever; a lock would then never be released",
        counted(1 + leased.count(), "key")
    ))
}
