//! Fence of the source after a forced switch. That cluster may only have been cut off, or may be started again by mistake, and
//! would then take writes beside its successor.

use kv_server_machine::standby::{OldSite, Step};
use raft_node::offline::REVISION_STEP;

use super::work::{Stop, Work};
use crate::standby::replicator::Replicator;
use crate::standby::source::SourceError;

/// Makes one attempt.
pub(crate) async fn fence(replicator: &Replicator, site: OldSite) -> Result<(), Stop> {
    let relations = replicator.relations();
    let switched = relations.switched.ok_or(Stop::Superseded)?;
    let config = replicator.config()?.ok_or(Stop::Superseded)?;
    let work =
        Work { replicator, source: replicator.link(&config, Some(site.cluster))?, epoch: relations.epoch };

    // Only a cluster that has followed this one, and taken over again, has the revisions after the skipped ones.
    let revision = work.source.head().await?.revision;
    if revision < switched.revision.saturating_add(REVISION_STEP) {
        match work.source.set_fence(true, work.epoch).await {
            Ok(()) => tracing::warn!(
                revision,
                kept = switched.revision,
                "the source of the forced switch runs again, and is now fenced. Its later revisions are not here"
            ),
            // It has answered a moment ago, so an operator has lifted the fence, or it has become a standby.
            Err(SourceError::Refused(reason)) => {
                tracing::warn!(reason, "the source of the forced switch is not fenced")
            }
            Err(error) => return Err(error.into()),
        }
    }
    work.step(Step::OldSiteSettled).await
}
