//! Premature clusters: they have started at the address of a member of a takeover or a restore, without its data.
//!
//! The first member of a cluster that has grown lists only itself. If its volume is not mounted, or has an old copy, it
//! serves that before it hears of the others. Both sides use these functions, so they agree on which one stops.

use super::report::Report;
use crate::storage::ancestry::Predecessor;
use crate::storage::history::Relation;

/// Returns whether `node` must not serve beside `restored`, which still gathers its members.
pub(super) fn is_premature(node: &Report, restored: &Report) -> bool {
    let is_gathering = restored.info.is_restoring || restored.info.is_growing;
    if !is_gathering
        || node.info.is_restoring
        || node.cluster == restored.cluster
        || is_deliberate(node, restored)
    {
        return false;
    }
    let Some(importer) = restored.predecessor() else {
        // A restore may be a mistake, so it stops no cluster that has writes.
        let is_expected = restored.source().is_some() && restored.expects(node.place());
        // Empty members bootstrap a cluster with the restored one if its volume is missing before they are added.
        return is_expected && node.is_blank() && (node.is_sole_voter() || restored.info.is_growing);
    };

    // One forgotten folder of etcd must not stop several members that have writes.
    let is_minor = node.is_sole_voter() || !node.info.has_writes;
    is_minor && is_at_voter(node, importer) && (node.began_empty() || has_overlooked(node, restored))
}

/// Returns whether `restored` goes on as if `node` had an empty folder. Beside a premature cluster with more revisions than it has
/// itself, both wait for an operator.
pub(super) fn counts_as_empty(node: &Report, restored: &Report) -> bool {
    is_premature(node, restored) && (restored.compare(node).has_all() || is_emptier(node, restored))
}

/// Returns whether `restored` keeps running beside `node`, although the cluster of that node has a quorum.
pub(super) fn is_outlasted(node: &Report, restored: &Report) -> bool {
    let is_awaited = restored.predecessor().is_some_and(|importer| is_at_voter(node, importer));
    is_premature(node, restored) || is_awaited && is_emptier(node, restored)
}

/// Breaks the tie between diverged states. It gives up no write: only an operator sets the data of `node` aside.
fn is_emptier(node: &Report, restored: &Report) -> bool {
    node.began_empty() && restored.source().is_some_and(|source| node.info.revision < source.revision)
}

/// Returns whether the tokens say that these are two clusters. A missing one says nothing: members that join need none.
fn is_deliberate(node: &Report, restored: &Report) -> bool {
    matches!((&node.info.token, &restored.info.token), (Some(one), Some(other)) if one != other)
}

/// Returns whether `node` has taken over an earlier state of the same etcd, without knowing of `restored`. If it knew that
/// member, then a majority or an operator has let it go on.
fn has_overlooked(node: &Report, restored: &Report) -> bool {
    let (Some(early), Some(late)) = (node.predecessor(), restored.predecessor()) else { return false };
    let has_known =
        early.has_voter(late.member) || early.has_removed(late.member) || is_at_voter(restored, early);
    early.compare(late) == Relation::Older && !has_known
}

/// Returns whether `node` runs at the address of another voter that `importer` names.
fn is_at_voter(node: &Report, importer: &Predecessor) -> bool {
    importer.voters.iter().any(|(member, address)| *member != importer.member && node.place() == address)
}
