//! The one decision about a node's life: found, join, resume, wait, refuse or leave (docs/internals/architecture.md).
//!
//! [`decide`] has no I/O and no memory. A node calls it again whenever it hears another one, for as long as it runs.

pub(crate) mod comparison;
mod empty;
pub(crate) mod facts;
mod heir;
mod member;
pub(crate) mod report;
mod restored;
#[cfg(test)]
mod tests;
mod upstart;
pub(crate) mod verdict;

use self::facts::Facts;
use self::verdict::Decision;
use crate::storage::identity::Transit;

/// Decides what a node does, from its folder, its settings, and what its peers say.
pub(crate) fn decide(facts: &Facts<'_>) -> Decision {
    match (facts.transit, facts.own.cluster) {
        (Some(Transit::Departed(departure)), _) => Decision::Leave(departure.clone()),
        (Some(Transit::Restored(restore)), _) => restored::decide(facts, restore),
        (_, Some(cluster)) => member::decide(facts, cluster),
        (_, None) => empty::decide(facts),
    }
}
