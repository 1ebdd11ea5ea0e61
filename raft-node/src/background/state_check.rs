//! Comparison of this node's state with that of the other members.
//!
//! Each node records the hash of its state at the end of its latest rounds, and periodically requests the
//! hashes of the others. If a majority had a different state at the same index, this node has applied an
//! entry incorrectly, or its memory or disk is faulty. The node then stops, and marks its data as damaged so
//! that it is never served again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use rpc_core::endpoint::Lane;

use crate::lifecycle::{Lifecycle, Running};
use crate::mvcc::Mark;
use crate::network::{Target, method};
use crate::storage;

/// Compares the state with that of the other members every [`COMPARE_INTERVAL`], until the node stops.
pub(crate) async fn watch(lifecycle: Arc<Lifecycle>, running: Running) {
    while lifecycle.pause(COMPARE_INTERVAL).await {
        let others = running.others();
        let voters: BTreeSet<u64> = running.metrics.borrow_watched().membership_config.voter_ids().collect();
        let deadline = lifecycle.runtime.now() + COMPARE_TIMEOUT;
        let ask = |member: &Target| {
            let (running, member) = (running.clone(), member.clone());
            async move { running.network.call(&member, method::MARKS, Lane::Bulk, deadline, ()).await }
        };
        let answers = join_all(others.iter().map(ask)).await;
        let theirs: Vec<Theirs> = others
            .iter()
            .zip(answers)
            .filter_map(|(member, marks)| Some((voters.contains(&member.name.id), marks.ok()?)))
            .collect();
        let Some(Difference { index, is_outvoted }) =
            compare(&lifecycle.engine.marks(), &theirs, voters.len())
        else {
            continue;
        };
        if !is_outvoted {
            tracing::error!(index, "another member has another state: one of them is wrong");
            continue;
        }
        let refused = storage::refuse(&lifecycle.disk, index).await;
        if let Err(error) = refused {
            tracing::error!(%error, "the data could not be marked as damaged");
        }
        lifecycle.engine.damage().give_up(storage::other_state(index));
        return;
    }
}

/// State hashes of another member. The flag is set for voters.
type Theirs = (bool, Vec<Mark>);

/// Index at which the states of two nodes differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Difference {
    index: u64,
    /// A majority of the voters has the same other state. The states of learners do not count, and are only
    /// reported.
    is_outvoted: bool,
}

/// Returns the first index at which another member had a different state. An index at which this node is
/// outvoted takes precedence.
fn compare(own: &[Mark], theirs: &[Theirs], voter_count: usize) -> Option<Difference> {
    let own: BTreeMap<u64, u128> = own.iter().copied().collect();
    let mut other_states: BTreeMap<Mark, usize> = BTreeMap::new();
    for (is_voter, marks) in theirs {
        for (index, hash) in marks.iter().filter(|(index, hash)| own.get(index).is_some_and(|it| it != hash))
        {
            *other_states.entry((*index, *hash)).or_default() += usize::from(*is_voter);
        }
    }
    let differences = other_states
        .into_iter()
        .map(|((index, _), count)| Difference { index, is_outvoted: count > voter_count / 2 });
    differences.min_by_key(|difference| (!difference.is_outvoted, difference.index))
}

/// Time between two comparisons.
const COMPARE_INTERVAL: Duration = Duration::from_secs(10);
/// Time limit for the answers of the other members.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn difference(own: &[Mark], theirs: &[&[Mark]], voter_count: usize) -> Option<(u64, bool)> {
        let theirs: Vec<Theirs> = theirs.iter().map(|marks| (true, marks.to_vec())).collect();
        compare(own, &theirs, voter_count).map(|difference| (difference.index, difference.is_outvoted))
    }

    #[test]
    fn only_states_of_one_index_are_compared() {
        let own = [(5, 50), (8, 80)];
        assert_eq!(difference(&own, &[&[(5, 50), (6, 66)], &[(8, 80)]], 3), None);
        assert_eq!(difference(&own, &[], 3), None);
    }

    #[test]
    fn a_majority_decides_who_is_wrong() {
        let own = [(5, 50), (8, 80)];
        assert_eq!(difference(&own, &[&[(8, 81)], &[(8, 80)]], 3), Some((8, false)));
        assert_eq!(difference(&own, &[&[(8, 81)], &[(8, 81)]], 3), Some((8, true)));
        assert_eq!(
            difference(&own, &[&[(8, 81)], &[(8, 82)]], 3),
            Some((8, false)),
            "nobody knows who is right"
        );
        assert_eq!(difference(&own, &[&[(5, 51), (8, 81)], &[(8, 81)]], 3), Some((8, true)));
        assert_eq!(difference(&own, &[&[(8, 81)], &[(8, 81)]], 5), Some((8, false)));
        assert_eq!(difference(&own, &[&[(8, 81)]], 1), Some((8, true)));
        let learners = [(false, vec![(8, 81)]), (false, vec![(8, 81)]), (true, vec![(8, 80)])];
        let expected = Difference { index: 8, is_outvoted: false };
        assert_eq!(compare(&own, &learners, 3), Some(expected), "learners outvote nobody");
    }
}
