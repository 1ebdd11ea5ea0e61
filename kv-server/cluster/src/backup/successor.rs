//! Backups of a later cluster at the target. After a recovery, the old members can return while the recovered one starts
//! without its volume. Only the backups then show that this node must not take its old place among them.

use std::time::Duration;

use kv_backup::{Archive, Beginning, Catalogue, Error, Series, histories};
use raft_node::startup::Decision;
use rpc_core::runtime::Instant;

use super::Backups;

/// Result of the last search.
pub(super) struct Search {
    cluster: u128,
    at: Instant,
    successor: Option<Series>,
}

impl Backups {
    /// Returns why this empty node must not replace its lost self without an operator, if the backups show a reason.
    pub(crate) async fn objection_to_replacing(&self) -> Option<String> {
        let Decision::Join(join) = self.node.decision() else { return None };
        let lost = join.lost.filter(|_| join.may_be_unmounted)?;
        let cluster = join.home.cluster;

        let mut last = self.successor_search.lock().await;
        let now = self.runtime.now();
        if last.as_ref().is_none_or(|last| last.cluster != cluster || now - last.at >= SEARCH_INTERVAL) {
            let successor = self.search_successor(cluster).await;
            *last = Some(Search { cluster, at: self.runtime.now(), successor });
        }
        let successor = last.as_ref()?.successor?;
        Some(format!(
            "{} has backups of cluster {successor}, which has continued the data of the other members. This member may have \
             been a part of it, so check that its volume is mounted. If that cluster was only a trial, or is given up, move its \
             backups away, or run `kv-client member replace {lost}`",
            self.archive
        ))
    }

    /// A target that fails is no evidence, and must not keep a cluster from regaining a member.
    async fn search_successor(&self, cluster: u128) -> Option<Series> {
        let reason = match self.runtime.timeout(SEARCH_TIME_MAX, find(&self.archive, cluster)).await {
            Ok(Ok(found)) => return found,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer in time".to_owned(),
        };
        tracing::warn!(reason, "the backups could not be searched for a newer cluster");
        None
    }
}

/// Returns a series whose cluster was restored from `cluster`, and has run in its place.
async fn find(archive: &Archive, cluster: u128) -> Result<Option<Series>, Error> {
    for series in archive.series().await?.into_iter().filter(|series| series.cluster != cluster) {
        let found = histories(archive, Catalogue::load_newest(archive, series).await?).await?;
        let descends = |history: &&Catalogue| matches!(history.beginning, Some(Beginning::Restored { cluster: source, .. }) if source == Some(cluster));
        for history in found.iter().filter(descends) {
            if !has_run_beside(archive, cluster, history).await? {
                return Ok(Some(series));
            }
        }
    }
    Ok(None)
}

/// Returns whether `cluster` has uploaded changes while the restored one did, which makes that one a trial.
async fn has_run_beside(archive: &Archive, cluster: u128, restored: &Catalogue) -> Result<bool, Error> {
    let times = || restored.artifacts().map(|artifact| artifact.time_ms);
    let (Some(first_ms), Some(last_ms)) = (times().min(), times().max()) else { return Ok(false) };
    for series in archive.series_of(cluster).await? {
        let own = Catalogue::load(archive, series).await?;
        if own.artifacts().any(|artifact| (first_ms..=last_ms).contains(&artifact.time_ms)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Time for which the result of a search counts.
const SEARCH_INTERVAL: Duration = Duration::from_secs(20);
/// Time limit of a search.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);
