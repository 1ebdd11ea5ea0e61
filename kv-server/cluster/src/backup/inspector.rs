//! Comparison of the target's listing with a node's own history: which of the backups are its ancestors.

use std::io;
use std::time::Duration;

use kv_backup::{
    Ancestors, Archive, Artifact, Beginning, Catalogue, Error, Origin, Position, Series, find_fork,
};
use kv_server_machine::KvMachine;
use raft_node::Node;
use raft_node::outcome::Consistency;
use raft_types::Descent;
use rpc_core::runtime::Runtime;

use super::changes::{contradicts, position_of};

/// Node with its target. Cheap to clone.
#[derive(Clone)]
pub(super) struct Inspector {
    pub(super) runtime: Runtime,
    pub(super) node: Node<KvMachine>,
    pub(super) archive: Archive,
}

/// Effort with which a series is compared with the node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scrutiny {
    /// The names of the pieces, which takes no download.
    Names,
    /// Also the last changes, for the forks that names cannot show.
    Contents,
    /// As `Contents`, but an earlier segment stands in for one that cannot be read.
    ReadableContents,
}

/// Series to which a cluster adds its backups.
pub(super) struct OwnSeries {
    /// Its newest pieces.
    pub(super) catalogue: Catalogue,
    /// It does not exist yet, because all series of this cluster have another history.
    pub(super) is_after_fork: bool,
}

impl Inspector {
    /// Finds the newest series that has only this cluster's history.
    pub(super) async fn own_series(&self, scrutiny: Scrutiny) -> Result<OwnSeries, Error> {
        let cluster = self.cluster()?;
        let all = self.archive.series_of(cluster).await?;
        for (age, series) in all.iter().rev().enumerate() {
            let catalogue = Catalogue::load_newest(&self.archive, *series).await?;
            // The cluster may have left an earlier series for a reason that it can no longer see.
            if !self.is_foreign(&catalogue, scrutiny).await? && (age == 0 || self.has_ancestor(&catalogue)) {
                return Ok(OwnSeries { catalogue, is_after_fork: false });
            }
        }
        let rollbacks = all.last().map_or(0, |newest| newest.rollbacks.saturating_add(1));
        Ok(OwnSeries {
            catalogue: Catalogue::empty(Series { cluster, rollbacks }),
            is_after_fork: !all.is_empty(),
        })
    }

    /// Returns the pieces of all series that are known to be ancestors of the present state.
    pub(super) async fn own_artifacts(&self) -> Result<Catalogue, Error> {
        let all = self.archive.series_of(self.cluster()?).await?;
        let mut own: Option<Catalogue> = None;
        for (age, series) in all.iter().rev().enumerate() {
            let mut catalogue = Catalogue::load(&self.archive, *series).await?;
            self.catch_up().await?;
            let ancestors = Ancestors::trace(&self.archive, &catalogue, self.node.lineage()).await?;
            catalogue.retain(|artifact| {
                artifact.tip.is_none_or(|tip| ancestors.descent_of(tip) == Descent::Ancestor)
            });

            // Pieces without a tip can only be judged together.
            let is_related = age == 0 || catalogue.artifacts().any(|artifact| artifact.tip.is_some());
            if !is_related || self.is_foreign(&catalogue, Scrutiny::ReadableContents).await? {
                continue;
            }
            match &mut own {
                Some(own) => own.merge(catalogue),
                None => own = Some(catalogue),
            }
        }
        own.ok_or_else(|| {
            let lack = if all.is_empty() {
                "no backups of this cluster"
            } else {
                "changes that this cluster has not made"
            };
            Error::Unreachable(format!("{} has {lack}", self.archive))
        })
    }

    /// Returns whether the listed pieces have changes that this cluster has not made.
    pub(super) async fn is_foreign(&self, catalogue: &Catalogue, scrutiny: Scrutiny) -> Result<bool, Error> {
        // After this, the node has applied all that another one may have uploaded before the listing.
        self.catch_up().await?;
        let present = self.position().await;
        let lineage = self.node.lineage();
        let is_foreign = |artifact: &Artifact| {
            let is_ahead = artifact.end.index > present.index || artifact.end.revision > present.revision;
            is_ahead || artifact.tip.is_some_and(|tip| lineage.descent_of(tip) == Descent::Foreign)
        };
        if catalogue.artifacts().any(is_foreign) {
            return Ok(true);
        }
        if scrutiny == Scrutiny::Names {
            return Ok(false);
        }

        let newest_full = catalogue.fulls.last().map_or(0, |full| full.end.revision);
        if find_fork(&self.archive, catalogue, newest_full..=u64::MAX).await?.is_some() {
            return Ok(true);
        }
        let mut segments: Vec<&Artifact> =
            catalogue.segments.iter().filter(|it| it.has_revisions()).collect();
        segments.sort_by_key(|segment| segment.end);
        for segment in segments.into_iter().rev().take(UNREADABLE_MAX) {
            match segment.last_revision(&self.archive).await {
                Ok(Some(uploaded)) => return Ok(contradicts(&self.node, &uploaded)?),
                Ok(None) => break,
                Err(Error::Unreadable { .. }) if scrutiny == Scrutiny::ReadableContents => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    fn has_ancestor(&self, catalogue: &Catalogue) -> bool {
        let lineage = self.node.lineage();
        catalogue
            .artifacts()
            .filter_map(|artifact| artifact.tip)
            .any(|tip| lineage.descent_of(tip) == Descent::Ancestor)
    }

    /// Returns the origin of a piece that ends at a position which this node has applied.
    pub(super) fn origin(&self, end: Position) -> Origin {
        let beginning = self.node.ancestry().map(|ancestry| match ancestry.source {
            Some(source) => Beginning::Restored { cluster: source.cluster, revision: source.revision },
            None => Beginning::Founded,
        });
        Origin { lineage: self.node.lineage().until(end.index), beginning }
    }

    /// Waits until this node has applied all that is committed now.
    pub(super) async fn catch_up(&self) -> io::Result<()> {
        let deadline = self.runtime.now() + READ_TIMEOUT;
        let read = self.node.read_versions(Consistency::Linearizable, deadline, |_| Ok(())).await;
        read.map(drop).map_err(io::Error::other)
    }

    pub(super) async fn position(&self) -> Position {
        loop {
            if let Some(position) = position_of(&self.node) {
                return position;
            }
            self.runtime.sleep(SETTLE_PAUSE).await;
        }
    }

    pub(super) fn revision(&self) -> u64 {
        self.node.look(|_, applied| applied.revision)
    }

    fn cluster(&self) -> io::Result<u128> {
        self.node.cluster().ok_or_else(|| io::Error::other("the node has no cluster yet"))
    }
}

/// Returns the pause that bounds the traffic of listings, however many pieces an hour has.
pub(super) fn pause_after(catalogue: &Catalogue) -> Duration {
    let pause = LIST_PAUSE_MIN
        + Duration::from_millis(LIST_PAUSE_MS_PER_PIECE * catalogue.artifacts().count() as u64);
    pause.min(LIST_PAUSE_MAX)
}

pub(super) const LIST_PAUSE_MIN: Duration = Duration::from_secs(4);
const LIST_PAUSE_MAX: Duration = Duration::from_secs(60);
const LIST_PAUSE_MS_PER_PIECE: u64 = 50;
/// Time between two listings of a node whose cluster takes no writes.
pub(super) const QUIET_INTERVAL: Duration = Duration::from_secs(20);
/// Number of unreadable segments after which the comparison gives up.
const UNREADABLE_MAX: usize = 10;
/// Time limit for the confirmation that the node's state is current.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause while a large delete is being applied.
pub(super) const SETTLE_PAUSE: Duration = Duration::from_millis(20);
