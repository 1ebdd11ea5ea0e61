//! Backups of earlier clusters at the target. Nodes that have all lost their data found an empty cluster, which is
//! healthy in every other respect.

use std::cmp::Reverse;
use std::io;
use std::time::Duration;

use kv_backup::{Archive, Catalogue};
use raft_node::Node;
use raft_node::offline::REVISION_STEP;

use super::Backups;
use super::changes::EMPTY_REVISION;
use crate::machine::{KvMachine, follow};

impl Backups {
    /// Keeps the earlier clusters in the status up to date, for ever.
    pub(super) async fn report_earlier_clusters(&self) {
        loop {
            let found = match self.node.cluster().filter(|_| is_founded_empty(&self.node)) {
                Some(cluster) => earlier_series(&self.archive, cluster).await,
                None => Ok(Vec::new()),
            };
            // The uploader reports a target that fails. The last finding stands meanwhile.
            if let Ok(series) = found
                && self.progress.set_earlier_clusters(&series)
                && let Some(first) = series.first()
            {
                tracing::warn!(
                    "this cluster began empty, but {} has backups of an earlier one: {}. If its data was lost, stop \
                     all nodes, move their data directories away, and type on each machine: `kv-server restore --config \
                     FILE --until latest --cluster {first}`. Otherwise move those backups away, or set another backup_to",
                    self.archive,
                    series.join(", ")
                );
            }
            self.runtime.sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Returns whether the cluster was neither restored, nor has its data from a source.
fn is_founded_empty(node: &Node<KvMachine>) -> bool {
    // A snapshot without a clock leaves no time of the restore, but each restore skips revisions.
    node.look(|rows, applied| {
        rows.restored_ms() == 0 && applied.revision < REVISION_STEP && follow::standby(rows).is_none()
    })
}

/// Returns the names of the series that began before those of `cluster`, and in which a key was written. The one with
/// the highest revision comes first.
async fn earlier_series(archive: &Archive, cluster: u128) -> io::Result<Vec<String>> {
    let all = archive.series().await?;
    if all.iter().all(|series| series.cluster == cluster) {
        return Ok(Vec::new());
    }

    let mut own_begin_ms = u64::MAX;
    let mut others = Vec::new();
    for series in all {
        let catalogue = Catalogue::load_newest(archive, series).await?;
        let Some(begin_ms) = catalogue.fulls.first().map(|full| full.time_ms) else { continue };
        let revision = catalogue.artifacts().map(|artifact| artifact.end.revision).max().unwrap_or_default();
        if series.cluster == cluster {
            own_begin_ms = own_begin_ms.min(begin_ms);
        } else if revision > EMPTY_REVISION {
            others.push((series, begin_ms, revision));
        }
    }

    // A later series is no sign of a loss. It may be a trial restore of this cluster.
    others.retain(|(_, begin_ms, _)| *begin_ms <= own_begin_ms);
    others.sort_by_key(|(.., revision)| Reverse(*revision));
    Ok(others.iter().map(|(series, ..)| series.to_string()).collect())
}

/// Time between two listings of the target.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);
