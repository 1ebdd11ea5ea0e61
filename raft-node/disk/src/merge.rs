//! Items of two layers as one sequence.

use std::cmp::Ordering;

use itertools::{EitherOrBoth, Itertools};

/// Returns the items of `lower` after the changes in `upper`, where `None` removes an item. Both are read on
/// demand, in ascending order of their keys.
pub fn merge<K: Ord, V, E>(
    upper: impl Iterator<Item = Result<(K, Option<V>), E>>,
    lower: impl Iterator<Item = Result<(K, V), E>>,
) -> impl Iterator<Item = Result<(K, V), E>> {
    let both = upper.merge_join_by(lower, |upper, lower| match (upper, lower) {
        (Ok((upper, _)), Ok((lower, _))) => upper.cmp(lower),
        (Err(_), _) => Ordering::Less,
        (_, Err(_)) => Ordering::Greater,
    });
    both.filter_map(|next| match next {
        EitherOrBoth::Left(change) | EitherOrBoth::Both(change, _) => {
            change.map(|(key, value)| Some((key, value?))).transpose()
        }
        EitherOrBoth::Right(item) => Some(item),
    })
}
